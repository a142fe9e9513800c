//! `bench policies`: measures how soon a NetworkPolicy change is enforced on real nodes of a large cluster, and the CPU
//! time it costs them.

mod objects;

use crate::cluster::{LocalHosts, LocalOptions};
use crate::load::Measurement;
use crate::report::{Machine, print};
use anyhow::Context;
use futures::future::{join_all, try_join_all};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use objects::Exposure;
use raftsman_client::connect::Cluster;
use serde::Serialize;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const PODS: &str = "/api/v1/namespaces/default/pods";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// Number of applications that have a pod on each real node.
const RUNNING_APPS: u32 = 10;
/// An idle node exists only as an API object.
const PODS_PER_IDLE_NODE: u32 = 100;
const MAX_CONCURRENT_REQUESTS: usize = 32;
/// Spaces changes out so that nodes apply each one separately.
const CHANGE_INTERVAL: Duration = Duration::from_millis(30);
const PROBE_INTERVAL: Duration = Duration::from_millis(1);
/// A connection that gets no response within this time counts as blocked.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Options of `bench policies`.
#[derive(Debug, clap::Args)]
pub struct PoliciesOptions {
    #[command(flatten)]
    local: LocalOptions,
    /// Number of applications, each with its own policy
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(10..=10_000))]
    policies: u32,
    /// Number of pods on simulated nodes; thirty more run on real nodes
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    pods: u32,
    /// Number of changes of each kind
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(2..))]
    changes: u32,
    /// Directory for the cluster's state, which is removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct PoliciesReport {
    machine: Machine,
    policies: u32,
    pods: u32,
    /// Latency from the request that opens a policy until a packet passes on every node.
    in_force: Measurement,
    node_cpu_ms_per_policy_change: f64,
    node_cpu_ms_per_pod_change: f64,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn policies(options: &PoliciesOptions) -> anyhow::Result<()> {
    let machine = Machine::current();
    let directory = tempfile::Builder::new().prefix("bench-policies-").tempdir_in(&options.dir)?;
    let (hosts, api) = LocalHosts::up(&directory.path().join("raftsman"), &options.local).await?;
    populate(&api, options).await?;

    let addresses = try_join_all(NODES.map(|node| node_port_address(&api, node))).await?;
    let measured = timeout(
        WAIT_TIMEOUT + PROBE_TIMEOUT * options.changes,
        measure_enforcement_latency(&api, &addresses, options.changes / 2),
    )
    .await;
    let in_force = measured.context("timed out waiting for a policy change to be enforced")??;

    let policy = format!("{POLICIES}/app-0");
    let pod = format!("{PODS}/idle-0");
    let relabel = |client| json!({ "metadata": { "labels": objects::labels(1, client) } });
    let report = PoliciesReport {
        machine,
        policies: options.policies,
        pods: options.pods,
        in_force,
        node_cpu_ms_per_policy_change: measure_cpu_cost(&api, &hosts, options.changes, &policy, |open| {
            objects::policy(0, if open { Exposure::Open } else { Exposure::Closed })
        })
        .await?,
        node_cpu_ms_per_pod_change: measure_cpu_cost(&api, &hosts, options.changes, &pod, relabel).await?,
    };

    print(&table(&report), &report, options.json.as_deref())
}

async fn create(api: &Cluster, path: &str, objects: impl Iterator<Item = Value>) -> anyhow::Result<()> {
    let requests =
        objects.map(|object| async move { api.write(Method::POST, path, "application/json", &object).await });
    Ok(stream::iter(requests).buffer_unordered(MAX_CONCURRENT_REQUESTS).try_for_each(|_| async { Ok(()) }).await?)
}

async fn patch(api: &Cluster, path: &str, patch: &Value) -> anyhow::Result<()> {
    api.write(Method::PATCH, path, "application/merge-patch+json", patch).await?;
    Ok(())
}

/// Creates all objects and waits until the real pods run.
async fn populate(api: &Cluster, options: &PoliciesOptions) -> anyhow::Result<()> {
    create(api, "/api/v1/nodes", (0..options.pods.div_ceil(PODS_PER_IDLE_NODE)).map(objects::idle_node)).await?;
    create(api, POLICIES, (0..options.policies).map(|app| objects::policy(app, Exposure::Closed))).await?;

    let idle = |number: u32| {
        let labels = objects::labels(1 + number % (options.policies - 1), number % 2 == 1);
        objects::pod(&format!("idle-{number}"), &format!("idle-{}", number / PODS_PER_IDLE_NODE), &labels)
    };
    create(api, PODS, (0..options.pods).map(idle)).await?;

    let run = |number| async move {
        patch(api, &format!("{PODS}/idle-{number}/status"), &objects::running_status(number)).await
    };
    stream::iter(0..options.pods).map(run).buffer_unordered(MAX_CONCURRENT_REQUESTS).try_collect::<()>().await?;

    for node in NODES {
        let is_client = false;
        let real = |app| objects::pod(&format!("{node}-{app}"), node, &objects::labels(app, is_client));
        create(api, PODS, (0..RUNNING_APPS).map(real)).await?;
    }
    create(api, "/api/v1/namespaces/default/services", std::iter::once(objects::service())).await?;

    let start = Instant::now();
    for name in NODES.iter().flat_map(|node| (0..RUNNING_APPS).map(move |app| format!("{node}-{app}"))) {
        while api.read(&format!("{PODS}/{name}")).await?["status"]["phase"] != "Running" {
            anyhow::ensure!(start.elapsed() < WAIT_TIMEOUT, "timed out waiting for pod {name} to start");
            sleep(PROBE_TIMEOUT).await;
        }
    }

    Ok(())
}

/// The NodePort address of the first application on `node`.
async fn node_port_address(api: &Cluster, node: &str) -> anyhow::Result<SocketAddr> {
    let pod = api.read(&format!("{PODS}/{node}-0")).await?;
    let address = pod["status"]["hostIP"].as_str().with_context(|| format!("{node} has no address"))?;
    Ok(SocketAddr::new(address.parse()?, objects::NODE_PORT))
}

/// Nothing listens in the pod, so an allowed connection is refused and a blocked one times out.
async fn is_allowed(address: SocketAddr) -> bool {
    timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await.is_ok()
}

async fn wait_until_allowed(address: SocketAddr) {
    let mut ticker = tokio::time::interval(PROBE_INTERVAL);
    let mut probes = FuturesUnordered::new();
    loop {
        tokio::select! {
            _ = ticker.tick() => probes.push(is_allowed(address)),
            Some(true) = probes.next() => return,
        }
    }
}

/// Opens the first policy `times` times, each time after observing it closed on all nodes.
async fn measure_enforcement_latency(
    api: &Cluster,
    addresses: &[SocketAddr],
    times: u32,
) -> anyhow::Result<Measurement> {
    let path = format!("{POLICIES}/app-0");
    let start = Instant::now();
    let mut latencies = Vec::new();
    for _ in 0..times {
        while join_all(addresses.iter().copied().map(is_allowed)).await.contains(&true) {
            sleep(CHANGE_INTERVAL).await;
        }

        let requested_at = Instant::now();
        let everywhere = async {
            join_all(addresses.iter().copied().map(wait_until_allowed)).await;
            anyhow::Ok(requested_at.elapsed())
        };
        let open = objects::policy(0, Exposure::Open);
        let ((), took) = tokio::try_join!(patch(api, &path, &open), everywhere)?;
        latencies.push(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));

        patch(api, &path, &objects::policy(0, Exposure::Closed)).await?;
    }

    Ok(Measurement::from_latencies(latencies, 0, start.elapsed()))
}

/// CPU milliseconds that a node agent uses per change, including its background work. The change is toggled back and
/// forth.
async fn measure_cpu_cost(
    api: &Cluster,
    hosts: &LocalHosts,
    changes: u32,
    path: &str,
    change: impl Fn(bool) -> Value,
) -> anyhow::Result<f64> {
    let cpu_time = || NODES.iter().map(|node| hosts.cpu_time(node)).sum::<anyhow::Result<Duration>>();

    let before = cpu_time()?;
    for number in 0..changes {
        patch(api, path, &change(number % 2 == 0)).await?;
        sleep(CHANGE_INTERVAL).await;
    }

    Ok(cpu_time()?.saturating_sub(before).as_secs_f64() * 1e3 / f64::from(changes) / NODES.len() as f64)
}

fn table(report: &PoliciesReport) -> String {
    let PoliciesReport { machine, policies, pods, in_force, .. } = report;
    format!(
        "a policy change is enforced on all three nodes after {:.1} ms (p99: {:.1} ms)\nCPU time per node: {:.2} ms per policy change, {:.2} ms per pod that becomes or stops being a peer\n\n{policies} policies, {pods} pods; {machine}\n",
        in_force.p50_ms, in_force.p99_ms, report.node_cpu_ms_per_policy_change, report.node_cpu_ms_per_pod_change
    )
}
