//! Waits for hosts to become ready, and fails early if one of their processes exits.

use crate::command::adopt;
use crate::command::progress::Progress;
use crate::host::{HostProcess, last_lines};
use crate::net::Namespaces;
use crate::plan::{LocalCluster, LocalHost};
use anyhow::bail;
use raftsman_cli::status::ACCEPT_SUMMARY;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_config::{Ports, Role};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An API client from the cluster's own kubeconfig.
pub async fn client(cluster: &LocalCluster) -> anyhow::Result<Cluster> {
    // No proxy can reach the bridge on this machine.
    Cluster::open(&Target { kubeconfig: Some(cluster.kubeconfig()), bypass_proxy: true, ..Target::default() }).await
}

/// Waits until every master reports ready.
pub async fn masters(
    cluster: &LocalCluster,
    api: &Cluster,
    namespaces: &Namespaces,
    timeout: Duration,
    progress: &Progress,
) -> anyhow::Result<()> {
    let start = Instant::now();
    let hosts: Vec<&LocalHost> = cluster.hosts_with_role(Role::Master).collect();

    loop {
        let mut waiting = Vec::new();
        let responses =
            futures::future::join_all((0..hosts.len()).map(|index| api.masters().get_from(index, "/readyz"))).await;
        for (host, response) in hosts.iter().zip(responses) {
            match response {
                Ok((200, _)) => {}
                Ok((code, body)) => {
                    waiting.push(format!("{} ({code} {})", host.name, first_line(&String::from_utf8_lossy(&body))));
                }
                Err(reason) => waiting.push(format!("{} ({reason})", host.name)),
            }
        }

        if waiting.is_empty() {
            return Ok(());
        }

        progress.update(&waiting.join(", "));
        check_and_sleep(cluster, &hosts, namespaces, start, timeout, "masters", &waiting).await?;
    }
}

/// Waits until every Node is Ready.
pub async fn nodes(
    cluster: &LocalCluster,
    api: &Cluster,
    namespaces: &Namespaces,
    timeout: Duration,
    progress: &Progress,
) -> anyhow::Result<()> {
    nodes_matching(cluster, api, namespaces, timeout, progress, is_ready).await
}

/// Waits until `condition` holds for the summary of every Node.
pub async fn nodes_matching(
    cluster: &LocalCluster,
    api: &Cluster,
    namespaces: &Namespaces,
    timeout: Duration,
    progress: &Progress,
    condition: fn(&Value) -> bool,
) -> anyhow::Result<()> {
    poll_nodes(cluster, api, namespaces, timeout, progress, ACCEPT_SUMMARY, condition).await
}

/// Waits until every node of a restored cluster has itself reported that it is ready.
pub async fn restored_nodes(
    cluster: &LocalCluster,
    api: &Cluster,
    namespaces: &Namespaces,
    timeout: Duration,
    progress: &Progress,
) -> anyhow::Result<()> {
    poll_nodes(cluster, api, namespaces, timeout, progress, "application/json", adopt::has_reported).await
}

async fn poll_nodes(
    cluster: &LocalCluster,
    api: &Cluster,
    namespaces: &Namespaces,
    timeout: Duration,
    progress: &Progress,
    accept: &str,
    condition: fn(&Value) -> bool,
) -> anyhow::Result<()> {
    let start = Instant::now();
    let hosts: Vec<&LocalHost> = cluster.nodes().collect();

    loop {
        let mut waiting: Vec<String> = Vec::new();
        match api.get("/api/v1/nodes", accept).await {
            Ok(list) => {
                let ready: BTreeSet<&str> = items(&list).filter(|node| condition(node)).filter_map(name).collect();
                waiting.extend(hosts.iter().filter(|host| !ready.contains(host.name.as_str())).map(|h| h.name.clone()));
            }
            Err(error) => waiting.push(format!("failed to list nodes: {error}")),
        }

        if waiting.is_empty() {
            return Ok(());
        }

        progress.update(&waiting.join(", "));
        check_and_sleep(cluster, &hosts, namespaces, start, timeout, "nodes", &waiting).await?;
    }
}

/// Waits until a node's agent accepts connections. The Node's condition is no indicator: it stays Ready across a
/// restart.
pub async fn agent(
    cluster: &LocalCluster,
    host: &LocalHost,
    namespaces: &Namespaces,
    timeout: Duration,
) -> anyhow::Result<()> {
    let start = Instant::now();
    let address = (host.address, Ports::default().node);

    while !matches!(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
        check_and_sleep(cluster, &[host], namespaces, start, timeout, "nodes", std::slice::from_ref(&host.name))
            .await?;
    }
    Ok(())
}

async fn check_and_sleep(
    cluster: &LocalCluster,
    hosts: &[&LocalHost],
    namespaces: &Namespaces,
    start: Instant,
    timeout: Duration,
    role: &str,
    waiting: &[String],
) -> anyhow::Result<()> {
    for host in hosts {
        let process = HostProcess::new(cluster, host, namespaces)?;
        if process.pid().is_none() {
            bail!("host {} exited: {}", host.name, last_lines(&process.log_path(), 3));
        }
    }

    if start.elapsed() > timeout {
        bail!(
            "{role} not ready after {} s: {}; their logs are {}/HOST/log",
            timeout.as_secs(),
            waiting.join(", "),
            cluster.dir.display()
        );
    }

    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(())
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

pub fn name(object: &Value) -> Option<&str> {
    object["metadata"]["name"].as_str()
}

/// Whether the `Ready` condition is true.
pub fn is_ready(object: &Value) -> bool {
    let conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn first_line(text: &str) -> String {
    text.lines().find(|line| !line.starts_with("[+]")).unwrap_or_default().to_owned()
}
