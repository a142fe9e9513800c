//! Ships the numbered lines to a running OpenSearch, through a relay that fails periodically. To the hosts, that is a
//! sink that is killed in mid-request and comes back with its data.

use super::numbered_lines::{NAME, NAMESPACE, parse_lines};
use super::{Context, Workload};
use crate::checks::require_shipped;
use crate::cluster::Cluster;
use crate::record::LogSearch;
use crate::schedule::{FaultSpec, Schedule};
use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use raftsman_local::command::cluster_dir;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const UP_PERIOD: Duration = Duration::from_secs(20);
const DOWN_PERIOD: Duration = Duration::from_secs(8);
/// Longer than the hosts' longest retry delay.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Must come after the numbered lines' workload, which records the lines to wait for.
pub struct LogSink {
    opensearch: SocketAddr,
    is_up: watch::Sender<bool>,
}

impl LogSink {
    /// # Errors
    /// The schedule has a fault that regenerates the hosts' configuration, and so would remove the sink.
    pub fn new(opensearch: SocketAddr, schedule: &Schedule) -> Result<Self> {
        let changes_hosts = schedule.steps.iter().any(|step| {
            matches!(step.fault, FaultSpec::AddMaster | FaultSpec::AddNode | FaultSpec::ReplaceMaster { .. })
        });
        ensure!(
            !changes_hosts && !schedule.loses_writes(),
            "--opensearch: this schedule adds, replaces or restores hosts; use another, such as --scenario nodes"
        );
        Ok(Self { opensearch, is_up: watch::channel(true).0 })
    }
}

/// Forwards connections while `is_up`, and closes all of them otherwise. Ends with the workload.
async fn relay(listener: TcpListener, opensearch: SocketAddr, is_up: watch::Receiver<bool>) {
    let mut lifetime = is_up.clone();
    let accept = async {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut is_up = is_up.clone();
            tokio::spawn(async move {
                let forward = async {
                    let mut server = TcpStream::connect(opensearch).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                };
                tokio::select! {
                    biased;
                    _ = is_up.wait_for(|is_up| !*is_up) => {}
                    _ = forward => {}
                }
            });
        }
    };

    tokio::select! {
        () = accept => {}
        _ = lifetime.wait_for(|_| false) => {}
    }
}

/// Adds the sink to every host, and restarts them.
fn configure(cluster: &Cluster, address: SocketAddr) -> Result<()> {
    let url = format!("http://{address}");
    let sink = json!({ "name": "chaos", "type": "opensearch", "url": url, "namespaces": [NAMESPACE] });
    for host in cluster.masters().into_iter().chain(cluster.nodes()) {
        let path = cluster.dir().join(host).join("config.yaml");
        let config = std::fs::read_to_string(&path)?;
        std::fs::write(&path, format!("{config}logs: {}\n", json!({ "sinks": [sink] })))?;
    }
    cluster.host("restart", "--all")
}

/// Reads all numbered lines. Those of earlier runs belong to other container instances, and do no harm.
fn read_lines(cluster: &Cluster, opensearch: SocketAddr) -> Result<BTreeMap<String, Vec<u64>>> {
    let query = format!("q=workloadName:{NAME}&_source=message&sort=_doc&size=5000");
    let mut url = format!("http://{opensearch}/raftsman-logs-*/_search?scroll=10s&{query}");
    let mut messages = String::new();

    loop {
        let page: Value = serde_json::from_str(&cluster.http(&url)?)?;
        let hits = page["hits"]["hits"].as_array().context("OpenSearch responded without hits")?;
        if hits.is_empty() {
            return Ok(parse_lines(&messages));
        }

        messages.extend(hits.iter().filter_map(|hit| hit["_source"]["message"].as_str()).flat_map(|text| [text, "\n"]));
        let scroll = page["_scroll_id"].as_str().context("OpenSearch responded without a scroll ID")?;
        url = format!("http://{opensearch}/_search/scroll?scroll=10s&scroll_id={}", scroll.replace('=', "%3D"));
    }
}

#[async_trait]
impl Workload for LogSink {
    fn name(&self) -> &'static str {
        "log shipping to OpenSearch"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        let plan = cluster_dir::read(&c.cluster.dir())?.context("the cluster has no plan")?;
        let listener = TcpListener::bind((plan.gateway(), 0)).await.context("failed to listen on the bridge")?;
        let cluster = c.cluster.clone();
        let opensearch = self.opensearch;
        let address = listener.local_addr()?;
        tokio::spawn(relay(listener, opensearch, self.is_up.subscribe()));
        let prepare = move || cluster.http(&format!("http://{opensearch}/")).and_then(|_| configure(&cluster, address));
        tokio::task::spawn_blocking(prepare).await?
    }

    async fn run(&self, c: &Context) -> Result<()> {
        while !c.is_stopped() {
            c.pause(UP_PERIOD).await;
            self.is_up.send_replace(false);
            c.pause(DOWN_PERIOD).await;
            self.is_up.send_replace(true);
        }
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let is_complete = |shipped: &LogSearch| require_shipped(&c.record.lock(), shipped).is_ok();
        let shipped =
            c.sample_until(DELIVERY_TIMEOUT, POLL_INTERVAL, || search(c, self.opensearch), is_complete).await?;

        c.record.lock().shipped_lines = Some(shipped);
        Ok(())
    }
}

async fn search(c: &Context, opensearch: SocketAddr) -> Result<LogSearch> {
    let cluster = c.cluster.clone();
    let at = c.now();

    let result = tokio::task::spawn_blocking(move || read_lines(&cluster, opensearch)).await?;
    let error = result.as_ref().err().map(|error| format!("{error:#}"));

    Ok(LogSearch { at, ended: c.now(), fault: None, found: result.unwrap_or_default(), error })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn the_relay_closes_connections_while_it_is_down() -> Result<()> {
        let front = TcpListener::bind("127.0.0.1:0").await?;
        let back = TcpListener::bind("127.0.0.1:0").await?;
        let address = front.local_addr()?;
        let (is_up, receiver) = watch::channel(true);
        let task = tokio::spawn(relay(front, back.local_addr()?, receiver));

        for _ in 0..2 {
            is_up.send_replace(true);
            let mut client = TcpStream::connect(address).await?;
            let (mut server, _) = back.accept().await?;
            server.write_u8(7).await?;
            assert_eq!(client.read_u8().await?, 7);

            is_up.send_replace(false);
            assert!(client.read_u8().await.is_err());
            assert!(TcpStream::connect(address).await?.read_u8().await.is_err());
        }

        drop(is_up);
        Ok(task.await?)
    }
}
