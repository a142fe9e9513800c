//! Phases that time what a user waits for: a new Deployment, also after an outage, `raftsman status` and the dashboard.

use super::cluster::Cluster;
use super::results::{Outage, Probe};
use super::workload::Deployment;
use crate::cluster::Process;
use anyhow::{Context, ensure};
use futures::future::try_join_all;
use http::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The resolution of a probe. Each poll lists a namespace that holds only probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(10);

const SUMMARY: &str = "application/json;as=Summary;g=raftsman.io;v=v1,application/json";
const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// Creates a Deployment of one pod, times it from `start` until the pod runs, and deletes it.
pub(super) async fn probe(cluster: &mut Cluster, start: Instant) -> anyhow::Result<Probe> {
    cluster.probes += 1;
    let deployment = Deployment::probe(cluster.probes);
    deployment.create(&cluster.api).await?;
    let written = start.elapsed().as_secs_f64();

    let mut bound = None;
    loop {
        let pod = deployment.any_pod(&cluster.api).await?;
        let now = start.elapsed().as_secs_f64();
        if pod["spec"]["nodeName"].is_string() {
            let bound = *bound.get_or_insert(now);
            if pod["status"]["phase"] == "Running" {
                deployment.delete(&cluster.api).await?;
                return Ok(Probe { written, bound, running: now });
            }
        }

        cluster.pause(PROBE_POLL_INTERVAL).await?;
    }
}

/// Kills the leader, probes through a follower, and starts the killed master again.
pub(super) async fn failover(cluster: &mut Cluster) -> anyhow::Result<Outage> {
    let leader = cluster.leader().await?;
    cluster.api.use_server(leader + 1).await?;
    let start = Instant::now();
    cluster.servers.processes[leader].kill();
    let probe = probe(cluster, start).await?;
    cluster.wait_for_streams(|streams| streams.synced.get(leader) == Some(&0)).await?;
    let nodes_synced = start.elapsed().as_secs_f64();
    cluster.servers.processes[leader].restart()?;
    cluster.servers.wait_until_ready(leader).await?;
    Ok(Outage { probe, nodes_synced })
}

/// Kills all masters, and probes from the moment at which they are started again.
pub(super) async fn restart(cluster: &mut Cluster) -> anyhow::Result<Outage> {
    cluster.servers.processes.iter_mut().for_each(Process::kill);
    cluster.servers.processes.iter_mut().for_each(Process::kill_and_wait);
    // From here on, every stream that the counters show is a new one.
    while cluster.streams().is_some_and(|streams| streams.synced.iter().any(|count| *count > 0)) {
        cluster.pause(PROBE_POLL_INTERVAL).await?;
    }

    let start = Instant::now();
    cluster.servers.processes.iter_mut().try_for_each(Process::restart)?;
    let probe = probe(cluster, start).await?;

    cluster.wait_for_streams(|_| true).await?;
    let nodes_synced = start.elapsed().as_secs_f64();
    for master in 0..cluster.servers.addresses.len() {
        cluster.servers.wait_until_ready(master).await?;
    }

    Ok(Outage { probe, nodes_synced })
}

/// The seconds that `raftsman status` takes.
pub(super) async fn status(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.arg("status").env("KUBECONFIG", cluster.servers.kubeconfig()).kill_on_drop(true);
    // The masters are on loopback.
    for proxy in ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"] {
        command.env_remove(proxy);
    }

    let start = Instant::now();
    let output = command.output().await.context("cannot run raftsman status")?;
    let seconds = start.elapsed().as_secs_f64();

    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    ensure!(output.status.success(), "raftsman status failed:\n{stdout}{stderr}");
    Ok(seconds)
}

/// The seconds that the requests of the dashboard's overview of a large cluster take, in the page's order and on a new
/// connection. `None` if the master has no summaries.
pub(super) async fn dashboard(cluster: &Cluster) -> anyhow::Result<Option<f64>> {
    let start = Instant::now();
    let client = cluster.servers.connect(0).await?;
    let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview" });
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    client.call(Method::POST, path, "application/json", review.to_string().into()).await?;

    let summaries = client.clone().accepting(SUMMARY);
    let discovery = client.accepting(DISCOVERY);
    let responses = try_join_all([
        summaries.get("/api/v1/pods?limit=200"),
        summaries.get("/api/v1/nodes"),
        discovery.get("/api"),
        discovery.get("/apis"),
    ])
    .await?;
    summaries.get("/api/v1/events?fieldSelector=type%3DWarning&limit=500").await?;
    let seconds = start.elapsed().as_secs_f64();

    let pods: Value = serde_json::from_slice(&responses[0])?;
    Ok((pods["kind"] == "PodSummary").then_some(seconds))
}
