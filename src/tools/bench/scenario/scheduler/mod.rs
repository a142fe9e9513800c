//! `bench scheduler`: measures the time from when pods become schedulable until the last binding is committed.

mod in_memory;

use crate::api::{ApiSystem, Population, Servers};
use crate::report::{Machine, print};
use anyhow::Context;
use raftsman_client::output::columns;
use serde::Serialize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Timeout for scheduling all pods.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(600);
/// Each poll makes the masters scan all pods.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Options of `bench scheduler`.
#[derive(Debug, clap::Args)]
pub struct SchedulerOptions {
    /// Directory on the disk to measure; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Number of simulated nodes, spread over three zones
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(3..=20_000))]
    nodes: u32,
    /// Number of pods of each kind
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=200_000))]
    pods: u32,
}

/// The scheduling constraints of the benchmark's pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PodProfile {
    /// Resource requests only.
    Plain,
    /// Pod anti-affinity and an even spread over zones, in groups of 50 pods.
    Apart,
}

#[derive(Debug, Serialize)]
struct SchedulerResult {
    pods: PodProfile,
    count: u32,
    seconds: f64,
    per_second: f64,
    /// CPU time of all masters.
    masters_us_per_pod: f64,
    /// The share of that CPU time spent on scheduling decisions, measured separately. The rest is the API server and
    /// the store.
    scheduler_us_per_pod: f64,
}

#[derive(Debug, Serialize)]
struct SchedulerReport {
    machine: Machine,
    nodes: u32,
    rows: Vec<SchedulerResult>,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn scheduler(options: &SchedulerOptions) -> anyhow::Result<()> {
    let machine = Machine::current();
    let servers = Servers::start(&ApiSystem::this_binary()?, &options.dir).await?;
    let population = Population::connect(&servers).await?;
    population.create_nodes(options.nodes).await?;
    let mut rows = Vec::new();
    for profile in [PodProfile::Plain, PodProfile::Apart] {
        population.create_pods(profile, options.pods).await?;
        rows.push(measure_scheduling(&servers, &population, profile, options).await?);
    }
    let report = SchedulerReport { machine, nodes: options.nodes, rows };
    print(&table(&report), &report, options.json.as_deref())
}

/// Makes the pods schedulable and waits until all are bound.
async fn measure_scheduling(
    servers: &Servers,
    population: &Population,
    profile: PodProfile,
    options: &SchedulerOptions,
) -> anyhow::Result<SchedulerResult> {
    let nodes = options.nodes;
    let count = options.pods;

    let before = servers.usage();
    let start = Instant::now();
    population.release(profile).await?;
    while let Some(waiting) = population.unscheduled_pod().await? {
        anyhow::ensure!(
            start.elapsed() < SCHEDULING_TIMEOUT,
            "pods are still unscheduled after {SCHEDULING_TIMEOUT:?}, such as {waiting}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let seconds = start.elapsed().as_secs_f64();
    let cpu = servers.usage().cpu.checked_sub(before.cpu).context("CPU time ran backwards")?;
    let pod_count = f64::from(count);
    let per_second = pod_count / seconds;
    let masters_us_per_pod = cpu.as_secs_f64() * 1e6 / pod_count;

    let decision_time =
        tokio::task::spawn_blocking(move || in_memory::decision_time_per_pod(nodes, profile, count)).await??;
    let scheduler_us_per_pod = decision_time.as_secs_f64() * 1e6;

    Ok(SchedulerResult { pods: profile, count, seconds, per_second, masters_us_per_pod, scheduler_us_per_pod })
}

fn table(report: &SchedulerReport) -> String {
    let mut rows =
        vec![["PODS", "COUNT", "SECONDS", "PER SECOND", "MASTERS µS/POD", "SCHEDULER µS/POD"].map(str::to_owned)];
    rows.extend(report.rows.iter().map(|row| {
        let name = format!("{:?}", row.pods).to_lowercase();
        let seconds = format!("{:.2}", row.seconds);
        let rate = format!("{:.0}", row.per_second);
        let [masters, scheduler] = [row.masters_us_per_pod, row.scheduler_us_per_pod].map(|each| format!("{each:.0}"));
        [name, row.count.to_string(), seconds, rate, masters, scheduler]
    }));
    format!("{}\n{} nodes; {}, fsync on\n", columns(&rows), report.nodes, report.machine)
}
