//! Phases that create, change and delete the load's pods.

use super::cluster::{Cluster, POLL_INTERVAL};
use super::probe::probe;
use super::results::{Fairness, Work};
use super::workload::{BACKLOG_NAMESPACE, Deployment, REPLICAS};
use futures::future::try_join_all;
use serde_json::json;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Number of concurrent writes.
const BATCH_SIZE: usize = 10;
/// Growth pauses while this many Deployments are not rolled out.
const MAX_PENDING_DEPLOYMENTS: usize = 100;
const MAX_CHURNED_DEPLOYMENTS: u32 = 100;
/// Pods that churn adds to a Deployment.
const ADDED_REPLICAS: u32 = REPLICAS / 2;
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Measures the time and the control plane's CPU time of an operation.
struct Meter {
    start: Instant,
    cpu: Duration,
}

impl Meter {
    fn start(cluster: &Cluster) -> Self {
        Self { start: Instant::now(), cpu: cluster.servers.usage().cpu }
    }

    async fn finish(self, cluster: &mut Cluster, operation: &'static str, pods: u32) -> anyhow::Result<Work> {
        let seconds = self.start.elapsed().as_secs_f64();
        // Events and EndpointSlices are written after a Deployment is available.
        cluster.pause(cluster.rest_period).await?;
        let cpu = cluster.servers.usage().cpu.saturating_sub(self.cpu).as_secs_f64();
        let net_cpu = (cpu - cluster.idle_cores * self.start.elapsed().as_secs_f64()).max(0.0);
        let [cpu_ms_per_pod, net_cpu_ms_per_pod] = [cpu, net_cpu].map(|cpu| cpu * 1e3 / f64::from(pods));
        Ok(Work { operation, pods, seconds, cpu_ms_per_pod, net_cpu_ms_per_pod })
    }
}

/// Creates a namespace, and waits until pods can be created in it.
pub(super) async fn create_namespace(cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
    cluster.api.create("/api/v1/namespaces", &namespace).await?;
    let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default");
    while cluster.api.get(&account).await?.is_null() {
        cluster.pause(POLL_INTERVAL).await?;
    }
    Ok(())
}

/// Polls one Deployment at a time, so that waiting costs the same at every size.
async fn wait_for_rollout(cluster: &mut Cluster, deployments: &[Deployment]) -> anyhow::Result<()> {
    for deployment in deployments {
        while !deployment.is_rolled_out(&cluster.api).await? {
            cluster.pause(POLL_INTERVAL).await?;
        }
    }
    Ok(())
}

/// Creates the Deployments that take the cluster from `pods.start` to `pods.end` pods, and waits until all run.
pub(super) async fn grow(cluster: &mut Cluster, pods: Range<u32>) -> anyhow::Result<Work> {
    let deployments: Vec<Deployment> = (pods.start / REPLICAS..pods.end / REPLICAS).map(Deployment::of_load).collect();
    for group in deployments.chunk_by(|a, b| a.namespace == b.namespace) {
        create_namespace(cluster, &group[0].namespace).await?;
    }

    let meter = Meter::start(cluster);
    let mut created = 0_usize;
    let mut rolled_out = 0_usize;
    let mut last_progress = Instant::now();
    for batch in deployments.chunks(BATCH_SIZE) {
        try_join_all(batch.iter().map(|deployment| deployment.create(&cluster.api))).await?;
        created += batch.len();

        let due = created.saturating_sub(MAX_PENDING_DEPLOYMENTS);
        wait_for_rollout(cluster, &deployments[rolled_out..due]).await?;
        rolled_out = due;

        if last_progress.elapsed() >= PROGRESS_INTERVAL {
            last_progress = Instant::now();
            let running = pods.start as usize + rolled_out * REPLICAS as usize;
            let memory: Vec<u64> = cluster.servers.resident_bytes().iter().map(|bytes| bytes / 1_000_000).collect();
            let streams = cluster.streams().map(|streams| format!("; {streams}")).unwrap_or_default();
            eprintln!("  {running} pods run; resident MB {memory:?}{streams}");
        }
    }

    wait_for_rollout(cluster, &deployments[rolled_out..]).await?;
    meter.finish(cluster, "create", pods.end - pods.start).await
}

/// Scales up, updates and deletes a tenth of the Deployments of a cluster with this many pods.
pub(super) async fn churn(cluster: &mut Cluster, pods: u32, results: &mut Vec<Work>) -> anyhow::Result<()> {
    let total = pods / REPLICAS;
    let count = total.div_ceil(10).min(MAX_CHURNED_DEPLOYMENTS);
    let deployments: Vec<Deployment> = (0..count).map(Deployment::of_load).collect();

    let replicas = REPLICAS + ADDED_REPLICAS;
    let steps = [
        ("scale", ADDED_REPLICAS, json!({ "spec": { "replicas": replicas } })),
        ("update", replicas, json!({ "spec": { "template": { "metadata": { "labels": { "version": "2" } } } } })),
    ];
    for (operation, changed, patch) in steps {
        let meter = Meter::start(cluster);
        for batch in deployments.chunks(BATCH_SIZE) {
            let paths: Vec<String> = batch.iter().map(Deployment::path).collect();
            try_join_all(paths.iter().map(|path| cluster.api.patch(path, "merge-patch+json", &patch))).await?;
        }
        wait_for_rollout(cluster, &deployments).await?;
        results.push(meter.finish(cluster, operation, count * changed).await?);
    }

    let meter = Meter::start(cluster);
    for batch in deployments.chunks(BATCH_SIZE) {
        try_join_all(batch.iter().map(|deployment| deployment.delete(&cluster.api))).await?;
    }
    for deployment in &deployments {
        while !deployment.any_pod(&cluster.api).await?.is_null() {
            cluster.pause(POLL_INTERVAL).await?;
        }
    }

    results.push(meter.finish(cluster, "delete", count * replicas).await?);
    Ok(())
}

/// Requests `backlog` pods in one namespace at once. Until all run, times one small Deployment after another in a
/// second namespace, so that the probes meet the backlog in every queue that it passes.
pub(super) async fn fairness(cluster: &mut Cluster, backlog: u32) -> anyhow::Result<Fairness> {
    create_namespace(cluster, BACKLOG_NAMESPACE).await?;
    let deployments = Deployment::backlog(backlog);

    let start = Instant::now();
    // Large batches, or the controllers would keep up with the client.
    for batch in deployments.chunks(10 * BATCH_SIZE) {
        try_join_all(batch.iter().map(|deployment| deployment.create(&cluster.api))).await?;
    }

    let mut probes = vec![probe(cluster, Instant::now()).await?.running];
    for deployment in &deployments {
        while !deployment.is_rolled_out(&cluster.api).await? {
            probes.push(probe(cluster, Instant::now()).await?.running);
            cluster.pause(PROBE_INTERVAL).await?;
        }
    }

    Ok(Fairness { backlog, backlog_seconds: start.elapsed().as_secs_f64(), probes })
}
