//! `bench fairness`: one user's read latency while another floods the API with lists.

use super::store::parse_seconds;
use crate::api::{ApiClient, ApiSystem, Servers, Verb, Workers};
use crate::load::{Measurement, Until};
use crate::report::{Machine, print};
use anyhow::Context;
use futures::future::try_join_all;
use http::Method;
use raftsman_util::error::error_chain;
use serde::Serialize;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

const PODS: &str = "/api/v1/namespaces/default/pods";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
/// Number of clients that create the pods.
const CREATE_CLIENTS: usize = 16;
/// Time between reads.
const READ_INTERVAL: Duration = Duration::from_millis(2);

/// Settings of `bench fairness`.
#[derive(Debug, clap::Args)]
pub struct FairnessOptions {
    /// Directory on the disk to measure; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 20.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Number of connections of the listing user
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Pods in each list
    #[arg(long, default_value_t = 1000)]
    pods: u64,
}

#[derive(Debug, Serialize)]
struct FairnessReport {
    machine: Machine,
    connections: usize,
    pods: u64,
    lists: u64,
    refused: u64,
    idle: Measurement,
    busy: Measurement,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn fairness(options: &FairnessOptions) -> anyhow::Result<()> {
    let machine = Machine::current();
    let servers = Arc::new(Servers::start(&ApiSystem::this_binary()?, &options.dir).await?);

    let mut creators = Workers::connect(&servers, CREATE_CLIENTS, 2048).await?;
    let each = Until::Operations(options.pods.div_ceil(CREATE_CLIENTS as u64));
    creators.run(&servers, Verb::Create, CREATE_CLIENTS, each).await?;

    let admin = servers.connect(0).await?;
    let binding = serde_json::json!({
        "metadata": { "name": "bench" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:authenticated" }],
    });
    admin.call(Method::POST, BINDINGS, "application/json", binding.to_string().into()).await?;
    let reader = servers.connect(0).await?.impersonating("reader");
    wait_until_authorized(&reader).await?;

    let time = Duration::from_secs_f64(options.seconds);
    let idle = measure_reads(&reader, time).await;

    let flood = ListFlood::start(servers.clone(), options.connections)?;
    // Wait for a steady state.
    tokio::time::sleep(time / 4).await;
    let busy = measure_reads(&reader, time).await;
    let counts = flood.stop();
    let lists = counts.succeeded.load(Relaxed);
    let refused = counts.refused.load(Relaxed);

    let report =
        FairnessReport { machine, connections: options.connections, pods: options.pods, lists, refused, idle, busy };
    print(&table(&report), &report, options.json.as_deref())
}

/// Waits for the default roles, which a new cluster creates in the background.
async fn wait_until_authorized(client: &ApiClient) -> anyhow::Result<()> {
    let deadline = Instant::now() + Duration::from_secs(30);
    while let Err(error) = client.get(&format!("{PODS}?limit=1")).await {
        anyhow::ensure!(
            Instant::now() < deadline,
            "timed out waiting for permission to read pods: {}",
            error_chain(error.as_ref())
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn measure_reads(client: &ApiClient, time: Duration) -> Measurement {
    let start = Instant::now();
    let mut latencies = Vec::new();
    let mut failures = 0;
    while start.elapsed() < time {
        let sent_at = Instant::now();
        match client.get(&format!("{PODS}/c0-0")).await {
            Ok(_) => latencies.push(u32::try_from(sent_at.elapsed().as_micros()).unwrap_or(u32::MAX)),
            Err(_) => failures += 1,
        }
        tokio::time::sleep(READ_INTERVAL).await;
    }

    Measurement::from_latencies(latencies, failures, start.elapsed())
}

/// Sends back-to-back lists on many connections. Runs on its own low-priority thread, as if on another machine, so that
/// the benchmark measures the servers rather than CPU contention.
struct ListFlood {
    thread: std::thread::JoinHandle<()>,
    stop: Arc<AtomicBool>,
    lists: Arc<ListCounts>,
}

#[derive(Default)]
struct ListCounts {
    succeeded: AtomicU64,
    refused: AtomicU64,
}

impl ListFlood {
    fn start(servers: Arc<Servers>, connections: usize) -> anyhow::Result<Self> {
        let stop = Arc::<AtomicBool>::default();
        let lists = Arc::<ListCounts>::default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

        let stopped = stop.clone();
        let counters = lists.clone();
        let work = move || {
            let _ = rustix::process::nice(19);
            let connect = (0..connections).map(|_| servers.connect(0));
            let Ok(clients) = runtime.block_on(try_join_all(connect)) else { return };

            let loops = clients.into_iter().map(|client| {
                let stopped = stopped.clone();
                let counters = counters.clone();
                async move {
                    let client = client.impersonating("greedy");
                    while !stopped.load(Relaxed) {
                        if client.get(PODS).await.is_ok() {
                            counters.succeeded.fetch_add(1, Relaxed);
                        } else {
                            counters.refused.fetch_add(1, Relaxed);
                            tokio::time::sleep(Duration::from_secs(1)).await;
                        }
                    }
                }
            });
            runtime.block_on(futures::future::join_all(loops));
        };

        let thread =
            std::thread::Builder::new().name("greedy".to_owned()).spawn(work).context("failed to spawn a thread")?;
        Ok(Self { thread, stop, lists })
    }

    fn stop(self) -> Arc<ListCounts> {
        self.stop.store(true, Relaxed);
        drop(self.thread.join());

        self.lists
    }
}

fn table(report: &FairnessReport) -> String {
    let mut text =
        format!("{:<42} {:>8} {:>9} {:>9} {:>9}\n", "ONE USER READS PODS", "READS", "P50 MS", "P99 MS", "FAILED");
    let lists = format!("while another lists {} on {} connections", report.pods, report.connections);
    for (name, measured) in [("alone", &report.idle), (lists.as_str(), &report.busy)] {
        let Measurement { operations, failures, p50_ms, p99_ms, .. } = measured;
        text.push_str(&format!("{name:<42} {operations:>8} {p50_ms:>9.2} {p99_ms:>9.2} {failures:>9}\n"));
    }
    let ratio = report.busy.p99_ms / report.idle.p99_ms.max(0.001);
    text.push_str(&format!("\np99: {ratio:.1} times as long; {} lists, {} refused\n", report.lists, report.refused));
    text.push_str(&format!("{}\n", report.machine));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_compares_both() {
        let measured = |ms: u32| Measurement::from_latencies(vec![ms * 1000], 0, Duration::from_secs(1));
        let idle = measured(2);
        let busy = measured(3);
        let machine = Machine::current();
        let report = FairnessReport { machine, connections: 64, pods: 10, lists: 5, refused: 0, idle, busy };
        assert!(table(&report).contains("p99: 1.5 times as long; 5 lists, 0 refused"));
    }
}
