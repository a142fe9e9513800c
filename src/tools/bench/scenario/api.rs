//! `bench api`: the Kubernetes API under load.

use super::store::parse_seconds;
use crate::api::{ApiSystem, Servers, Verb, Workers, watchers};
use crate::load::{Measurement, Until};
use crate::report::{Machine, Ratios, Row, Workload, comparison, medians, print, ratios, rows_table};
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;

/// Number of clients for most workloads; lists are long, so they use fewer.
const CLIENTS: usize = 64;
const LIST_CLIENTS: usize = 4;
/// Number of watchers, and the time between the watched writes.
const WATCHERS: usize = 100;
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Settings of `bench api`.
#[derive(Debug, clap::Args)]
pub struct ApiOptions {
    /// Directory on the disk to measure; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also measure Kubernetes, interleaved, with the kube-apiserver and etcd binaries in this directory
    #[arg(long, value_name = "DIR")]
    kubernetes: Option<PathBuf>,
    /// Number of rounds; medians are reported
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Duration of each measurement in seconds, after a warm-up of a quarter of that
    #[arg(long, default_value_t = 4.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Run this many operations per client instead of a fixed duration
    #[arg(long, value_name = "N", conflicts_with = "seconds")]
    operations: Option<u64>,
    /// Pod size in bytes
    #[arg(long, default_value_t = 2048)]
    size: usize,
    /// Report memory usage with this many pods; 0 disables it
    #[arg(long, default_value_t = 10_000)]
    pods: u64,
    /// Run only these workloads, such as create-64-any; the pods that they need are still created
    #[arg(long, value_delimiter = ',', value_name = "WORK")]
    only: Vec<String>,
    /// Show the servers' CPU time by thread
    #[arg(long)]
    threads: bool,
}

/// Memory usage with `pods` pods.
#[derive(Debug, Clone, Serialize)]
struct Memory {
    system: &'static str,
    pods: u64,
    /// Resident memory of each process, in bytes.
    resident: Vec<u64>,
}

#[derive(Debug, Serialize)]
struct ApiReport {
    machine: Machine,
    pod_bytes: usize,
    rows: Vec<Row>,
    medians: Vec<Row>,
    ratios: Vec<Ratios>,
    memory: Vec<Memory>,
}

/// The workloads of one round. Creation comes first, because the others need pods.
fn workloads() -> [(Workload, Option<Verb>); 5] {
    let work = |operation, clients| Workload { operation, clients, through: "any" };
    [
        (work("create", CLIENTS), Some(Verb::Create)),
        (work("get", CLIENTS), Some(Verb::Get)),
        (work("patch", CLIENTS), Some(Verb::Patch)),
        (work("list", LIST_CLIENTS), Some(Verb::List)),
        (work("watch", WATCHERS), None),
    ]
}

/// Runs the benchmark and prints the report.
pub(crate) async fn api(options: &ApiOptions) -> anyhow::Result<()> {
    let names: Vec<String> = workloads().iter().map(|(work, _)| work.name()).collect();
    if let Some(unknown) = options.only.iter().find(|name| !names.contains(name)) {
        anyhow::bail!("unknown workload {unknown:?}; available: {}", names.join(", "));
    }

    let machine = Machine::current();
    let mut systems = vec![ApiSystem::this_binary()?];
    systems.extend(options.kubernetes.clone().map(ApiSystem::Kubernetes));

    let mut rows = Vec::new();
    let mut memory = Vec::new();
    for round in 1..=options.rounds.max(1) {
        // Measure one system at a time, because each saturates the CPUs, and alternate the order.
        for system in &systems {
            measure(system, round, options, &mut rows, &mut memory).await?;
        }
        systems.reverse();
    }

    let medians = medians(&rows);
    let ratios = ratios(&medians);
    let report = ApiReport { machine, pod_bytes: options.size, rows, medians, ratios, memory };
    print(&table(&report, options.threads), &report, options.json.as_deref())
}

async fn measure(
    system: &ApiSystem,
    round: usize,
    options: &ApiOptions,
    rows: &mut Vec<Row>,
    memory: &mut Vec<Memory>,
) -> anyhow::Result<()> {
    let servers = Servers::start(system, &options.dir).await?;
    let until = options.operations.map_or(Until::Time(Duration::from_secs_f64(options.seconds)), Until::Operations);
    let mut clients = Workers::connect(&servers, CLIENTS, options.size).await?;

    for (work, verb) in workloads() {
        let is_selected = options.only.is_empty() || options.only.contains(&work.name());
        let measured = match verb {
            Some(Verb::Create) if !is_selected => {
                clients.run(&servers, Verb::Create, CLIENTS, Until::Operations(10)).await?;
                continue;
            }
            _ if !is_selected => continue,
            Some(verb) => clients.run(&servers, verb, work.clients, until).await?,
            None => fan_out(&servers, options).await?,
        };

        eprintln!("round {round}: {} {} {:.0} per second", work.name(), servers.name, measured.per_second);
        rows.push(Row { system: servers.name, work, round, measured });
    }

    if options.pods > 0 {
        let missing = options.pods.saturating_sub(clients.created()).div_ceil(CLIENTS as u64);
        clients.run(&servers, Verb::Create, CLIENTS, Until::Operations(missing)).await?;
        memory.push(Memory { system: servers.name, pods: clients.created(), resident: servers.resident_bytes() });
    }

    Ok(())
}

async fn fan_out(servers: &Servers, options: &ApiOptions) -> anyhow::Result<Measurement> {
    let writes = options.operations.unwrap_or((options.seconds / WRITE_INTERVAL.as_secs_f64()) as u64).max(1);
    watchers(servers, WATCHERS, writes, WRITE_INTERVAL, options.size).await
}

fn table(report: &ApiReport, threads: bool) -> String {
    let mut text = rows_table(&report.medians, threads);
    if !report.ratios.is_empty() {
        text.push('\n');
        text.push_str(&comparison(&report.ratios, "KUBERNETES"));
    }

    text.push('\n');
    for Memory { system, pods, resident } in &report.memory {
        let each: Vec<String> = resident.iter().map(|bytes| format!("{:.0} MB", *bytes as f64 / 1e6)).collect();
        text.push_str(&format!("{system}: {pods} pods; memory of each process: {}\n", each.join(", ")));
    }

    text.push_str(&format!("\n{}; pods of {} bytes, fsync on\n", report.machine, report.pod_bytes));
    text
}
