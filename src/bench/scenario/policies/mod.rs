//! Network policies in a large cluster: how soon a change is in force on real nodes, and what it costs them.

mod objects;

use crate::cluster::{LocalHosts, LocalOptions};
use crate::load::Measured;
use crate::report::{Machine, print};
use anyhow::Context;
use futures::future::{join_all, try_join_all};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use raftsman_cli::connect::Cluster;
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
/// Applications that have a pod on each real node.
const RUNNING: u32 = 10;
/// Pods of a node that is only an object.
const PER_NODE: u32 = 100;
/// Requests under way.
const AT_ONCE: usize = 32;
/// Between two changes, so that nodes take each by itself.
const PACE: Duration = Duration::from_millis(30);
/// Between two connections that try a policy.
const KNOCK: Duration = Duration::from_millis(1);
/// A connection that has no answer by then is held back.
const SILENCE: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(120);

/// Settings of `bench policies`.
#[derive(Debug, clap::Args)]
pub struct PoliciesOptions {
    #[command(flatten)]
    local: LocalOptions,
    /// Applications, each with a policy
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(10..=10_000))]
    policies: u32,
    /// Pods on nodes that are only objects; thirty more really run
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    pods: u32,
    /// Changes of each kind
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(2..))]
    changes: u32,
    /// Directory for the cluster's state; everything made there is removed again
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all figures to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct PoliciesReport {
    machine: Machine,
    policies: u32,
    pods: u32,
    /// From the request that opens a policy until a packet passes on every node.
    in_force: Measured,
    node_cpu_ms_per_policy_change: f64,
    node_cpu_ms_per_pod_change: f64,
}

/// Measures and prints.
pub(crate) async fn policies(options: &PoliciesOptions) -> anyhow::Result<()> {
    let machine = Machine::here();
    let directory = tempfile::Builder::new().prefix("bench-policies-").tempdir_in(&options.dir)?;
    let (hosts, api) = LocalHosts::up(&directory.path().join("raftsman"), &options.local).await?;
    populate(&api, options).await?;
    let doors = try_join_all(NODES.map(|node| door(&api, node))).await?;
    let measured = timeout(PATIENCE + SILENCE * options.changes, in_force(&api, &doors, options.changes / 2)).await;
    let in_force = measured.context("a change of a policy did not come into force")??;
    let (policy, pod) = (format!("{POLICIES}/app-0"), format!("{PODS}/idle-0"));
    let relabel = |client| json!({ "metadata": { "labels": objects::labels(1, client) } });
    let report = PoliciesReport {
        machine,
        policies: options.policies,
        pods: options.pods,
        in_force,
        node_cpu_ms_per_policy_change: cost(&api, &hosts, options.changes, &policy, |open| objects::policy(0, open))
            .await?,
        node_cpu_ms_per_pod_change: cost(&api, &hosts, options.changes, &pod, relabel).await?,
    };
    print(&table(&report), &report, options.json.as_deref())
}

async fn create(api: &Cluster, path: &str, objects: impl Iterator<Item = Value>) -> anyhow::Result<()> {
    let made = objects.map(|object| async move { api.write(Method::POST, path, "application/json", &object).await });
    Ok(stream::iter(made).buffer_unordered(AT_ONCE).try_for_each(|_| async { Ok(()) }).await?)
}

async fn patch(api: &Cluster, path: &str, patch: &Value) -> anyhow::Result<()> {
    api.write(Method::PATCH, path, "application/merge-patch+json", patch).await?;
    Ok(())
}

/// Returns when the real pods run.
async fn populate(api: &Cluster, options: &PoliciesOptions) -> anyhow::Result<()> {
    create(api, "/api/v1/nodes", (0..options.pods.div_ceil(PER_NODE)).map(objects::idle_node)).await?;
    create(api, POLICIES, (0..options.policies).map(|app| objects::policy(app, false))).await?;
    let idle = |number: u32| {
        let labels = objects::labels(1 + number % (options.policies - 1), number % 2 == 1);
        objects::pod(&format!("idle-{number}"), &format!("idle-{}", number / PER_NODE), &labels)
    };
    create(api, PODS, (0..options.pods).map(idle)).await?;
    let run =
        |number| async move { patch(api, &format!("{PODS}/idle-{number}/status"), &objects::running(number)).await };
    stream::iter(0..options.pods).map(run).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    for node in NODES {
        let real = |app| objects::pod(&format!("{node}-{app}"), node, &objects::labels(app, false));
        create(api, PODS, (0..RUNNING).map(real)).await?;
    }
    create(api, "/api/v1/namespaces/default/services", std::iter::once(objects::service())).await?;
    let began = Instant::now();
    for name in NODES.iter().flat_map(|node| (0..RUNNING).map(move |app| format!("{node}-{app}"))) {
        while api.read(&format!("{PODS}/{name}")).await?["status"]["phase"] != "Running" {
            anyhow::ensure!(began.elapsed() < PATIENCE, "the pod {name} does not start");
            sleep(SILENCE).await;
        }
    }
    Ok(())
}

/// Where the first application is asked on a node.
async fn door(api: &Cluster, node: &str) -> anyhow::Result<SocketAddr> {
    let pod = api.read(&format!("{PODS}/{node}-0")).await?;
    let address = pod["status"]["hostIP"].as_str().with_context(|| format!("{node} has no address"))?;
    Ok(SocketAddr::new(address.parse()?, objects::NODE_PORT))
}

/// Nobody listens in the pod: a packet that the policy lets pass is refused, others get no answer.
async fn passes(door: SocketAddr) -> bool {
    timeout(SILENCE, TcpStream::connect(door)).await.is_ok()
}

async fn until_open(door: SocketAddr) {
    let (mut knocks, mut under_way) = (tokio::time::interval(KNOCK), FuturesUnordered::new());
    loop {
        tokio::select! {
            _ = knocks.tick() => under_way.push(passes(door)),
            Some(true) = under_way.next() => return,
        }
    }
}

/// Opens the first policy so many times, each after it was seen to be closed everywhere.
async fn in_force(api: &Cluster, doors: &[SocketAddr], times: u32) -> anyhow::Result<Measured> {
    let (path, began, mut latencies) = (format!("{POLICIES}/app-0"), Instant::now(), Vec::new());
    for _ in 0..times {
        while join_all(doors.iter().copied().map(passes)).await.contains(&true) {
            sleep(PACE).await;
        }
        let asked = Instant::now();
        let everywhere = async {
            join_all(doors.iter().copied().map(until_open)).await;
            anyhow::Ok(asked.elapsed())
        };
        let open = objects::policy(0, true);
        let ((), took) = tokio::try_join!(patch(api, &path, &open), everywhere)?;
        latencies.push(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
        patch(api, &path, &objects::policy(0, false)).await?;
    }
    Ok(Measured::of(latencies, 0, began.elapsed()))
}

/// Milliseconds of processor time that a node's agent takes from one change to the next, back and forth, whatever else it does.
async fn cost(
    api: &Cluster,
    hosts: &LocalHosts,
    changes: u32,
    path: &str,
    change: impl Fn(bool) -> Value,
) -> anyhow::Result<f64> {
    let used = || NODES.iter().map(|node| hosts.cpu(node)).sum::<anyhow::Result<Duration>>();
    let before = used()?;
    for number in 0..changes {
        patch(api, path, &change(number % 2 == 0)).await?;
        sleep(PACE).await;
    }
    Ok(used()?.saturating_sub(before).as_secs_f64() * 1e3 / f64::from(changes) / NODES.len() as f64)
}

fn table(report: &PoliciesReport) -> String {
    let PoliciesReport { machine, policies, pods, in_force, .. } = report;
    format!(
        "a changed policy is in force on all three nodes after {:.1} ms (p99: {:.1} ms)\n\
         processor time of a node: {:.2} ms for a change of a policy, {:.2} ms for a pod that becomes a peer or ceases to\n\n\
         {policies} policies, {pods} pods; {machine}\n",
        in_force.p50_ms, in_force.p99_ms, report.node_cpu_ms_per_policy_change, report.node_cpu_ms_per_pod_change
    )
}
