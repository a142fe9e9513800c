//! Collects a bundle through one master. Requests bypass failover, which gives up when the masters have no quorum.

use super::SupportBundleOptions;
use super::archive::Bundle;
use crate::status::{Masters, Problems, Report};
use anyhow::{bail, ensure};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::{Method, Request};
use kube::Client;
use kube::client::Body;
use raftsman_api::problems::Scope;
use raftsman_client::connect::{Cluster, NoResponse};
use raftsman_support::{HostReport, Scrubber};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const SUPPORT_PATH: &str = "/raftsman/v1/support";
/// Longer than a master waits for a host.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a master with a quorum may take to respond, once one without has.
const QUORUM_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const CONCURRENT_HOSTS: usize = 16;

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("{message}")]
    Status { code: u16, message: String },
    #[error(transparent)]
    NoResponse(NoResponse),
    #[error("not collected in time; see --timeout and --hosts")]
    TimedOut,
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error("invalid response: {0}")]
    InvalidResponse(#[source] serde_json::Error),
}

#[derive(Deserialize)]
struct HostList {
    master: String,
    hosts: Vec<String>,
}

#[derive(Clone, Copy)]
struct Master<'a> {
    client: &'a Client,
    deadline: Instant,
}

impl Master<'_> {
    async fn request(self, method: Method, path: &str) -> Result<Vec<u8>, RequestError> {
        let request = Request::builder().method(method).uri(path).body(Body::empty())?;

        let exchange = async {
            let response = self.client.send(request).await?;
            Ok::<_, kube::Error>((response.status(), response.into_body().collect_bytes().await?))
        };
        let response = timeout_at(self.deadline.min(Instant::now() + REQUEST_TIMEOUT), exchange).await;
        let response = response.map_err(|_| RequestError::TimedOut)?;
        let (code, body) = response.map_err(|error| RequestError::NoResponse(NoResponse::from_error(&error)))?;

        if code.is_success() {
            return Ok(body.to_vec());
        }

        let status: Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = status["message"].as_str().map_or_else(|| code.to_string(), str::to_owned);
        Err(RequestError::Status { code: code.as_u16(), message })
    }

    async fn part<T: DeserializeOwned>(self, part: &str) -> Result<T, RequestError> {
        let body = self.request(Method::POST, &format!("{SUPPORT_PATH}/{part}")).await?;
        serde_json::from_slice(&body).map_err(RequestError::InvalidResponse)
    }
}

pub(super) async fn collect(options: &SupportBundleOptions, bundle: &mut Bundle) -> anyhow::Result<()> {
    let cluster = Cluster::open(&options.target).await?;
    let Some(deadline) = Instant::now().checked_add(options.timeout) else { bail!("--timeout is too large") };
    let ChosenMaster { master, list, has_quorum } = choose_master(&cluster, deadline).await?;
    for name in &options.hosts {
        ensure!(list.hosts.contains(name), "--hosts: there is no host {name:?}; `raftsman status` lists the hosts");
    }
    if !has_quorum {
        bundle.note_problem(&format!("{} is not ready, so the cluster state from it may be out of date", list.master));
    }

    let (status, problems, state, metrics) = tokio::join!(
        timeout_at(deadline, Masters::fetch(&cluster)),
        timeout_at(deadline, Problems::fetch(&cluster)),
        master.part::<Value>("cluster"),
        master.request(Method::GET, "/metrics"),
    );
    match status {
        Ok(Ok(masters)) => {
            // The cause of a workload's problem can quote a container's output.
            let mut problems = problems.unwrap_or_default();
            problems
                .entries
                .iter_mut()
                .filter(|entry| entry.scope == Scope::Workload)
                .for_each(|entry| entry.cause.clear());

            let report = Report { masters, problems, ..Report::default() };
            bundle.add("status.txt", &Scrubber::default().scrub(&report.text()))?;
        }
        Ok(Err(error)) => bundle.note_problem(&format!("status: {error}")),
        Err(_) => bundle.note_problem(&format!("status: {}", RequestError::TimedOut)),
    }
    match state {
        Ok(state) => {
            for name in ["nodes", "pods", "events"] {
                bundle.add(&format!("cluster/{name}.json"), &format!("{:#}\n", state[name]))?;
            }
        }
        Err(error) => bundle.note_problem(&format!("cluster state: {error}")),
    }
    match metrics {
        Ok(text) => {
            let text = format!("# /metrics of {}\n{}", list.master, String::from_utf8_lossy(&text));
            bundle.add("cluster/metrics.txt", &text)?;
        }
        Err(error) => bundle.note_problem(&format!("metrics: {error}")),
    }

    let selected = list.hosts.iter().filter(|name| options.hosts.is_empty() || options.hosts.contains(*name));
    let fetch = |name: &String| {
        let name = name.clone();
        async move { (master.part::<HostReport>(&format!("hosts/{name}")).await, name) }
    };
    let mut reports = futures::stream::iter(selected.map(fetch)).buffer_unordered(CONCURRENT_HOSTS);
    while let Some((report, name)) = reports.next().await {
        match report {
            Ok(report) => bundle.add_host(&name, &report)?,
            Err(error) => bundle.note_problem(&format!("host {name} is missing: {error}")),
        }
    }
    Ok(())
}

/// A master that serves bundles.
struct ChosenMaster<'a> {
    master: Master<'a>,
    list: HostList,
    has_quorum: bool,
}

/// Prefers a master that has a quorum, because one that is cut off may reach few hosts.
async fn choose_master(cluster: &Cluster, deadline: Instant) -> anyhow::Result<ChosenMaster<'_>> {
    let masters = cluster.masters();
    let clients = (0..masters.count()).filter_map(|index| Some((index, masters.client(index)?)));
    let mut pending: FuturesUnordered<_> = clients
        .map(|(index, client)| async move {
            let master = Master { client, deadline };
            let (list, ready) = tokio::join!(master.part::<HostList>("hosts"), master.request(Method::GET, "/readyz"));
            (index, list.map(|list| ChosenMaster { master, list, has_quorum: ready.is_ok() }))
        })
        .collect();

    let mut fallback = None;
    let mut tried = Vec::new();
    let mut wait_until = deadline + QUORUM_RESPONSE_TIMEOUT;
    let mut is_denied = false;
    while let Ok(Some((index, result))) = timeout_at(wait_until, pending.next()).await {
        let reason = match result {
            Ok(chosen) if chosen.has_quorum => return Ok(chosen),
            Ok(without_quorum) => {
                fallback = Some(without_quorum);
                wait_until = Instant::now() + QUORUM_RESPONSE_TIMEOUT;
                continue;
            }
            Err(RequestError::TimedOut) => "no response".to_owned(),
            Err(error) => {
                is_denied |= matches!(error, RequestError::Status { code: 401 | 403, .. });
                error.to_string()
            }
        };
        tried.push(format!("  {}: {reason}\n", masters.name(index)));
    }

    let remedy = if is_denied {
        "A support bundle needs the permissions of cluster-admin."
    } else {
        "Run `raftsman support-bundle --local` on each host instead."
    };
    fallback.ok_or_else(|| anyhow::anyhow!("no master provides a support bundle:\n{}{remedy}", tried.concat()))
}
