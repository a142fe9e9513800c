//! `bench pods`: starts and removes real pods, one at a time to measure latency, then hundreds at once to measure CPU
//! cost.

mod cluster;
mod containerd;

use super::median;
use crate::cluster::{LocalOptions, own_usage};
use crate::report::{Machine, print};
use anyhow::Context;
use async_trait::async_trait;
use raftsman_client::output::columns;
use serde::Serialize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const OPERATION_TIMEOUT: Duration = Duration::from_secs(600);
/// Work that trails the last pod's start or removal (Events, status, files) counts towards its cost.
const SETTLE_DELAY: Duration = Duration::from_secs(1);

/// Options of `bench pods`.
#[derive(Debug, clap::Args)]
pub struct PodsOptions {
    #[command(flatten)]
    local: LocalOptions,
    /// Number of pods to start at once; each node holds 110
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u16).range(1..=330))]
    pods: u16,
    /// Number of pods to start one at a time; the median is reported
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u16).range(1..))]
    alone: u16,
    /// Also measure this containerd binary, using the CRI calls of a kubelet; requires ctr and runc
    #[arg(long, value_name = "PROGRAM")]
    containerd: Option<PathBuf>,
    /// Directory with the CNI plugins ptp, host-local and loopback, for containerd
    #[arg(long, value_name = "DIR", default_value = "/usr/lib/cni")]
    cni: PathBuf,
    /// Directory for temporary state, which is removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// A system under test that runs pods.
#[async_trait(?Send)]
trait PodRunner {
    /// Starts `count` pods and waits until they run.
    async fn start(&mut self, count: u16) -> anyhow::Result<()>;

    /// Removes all pods and waits until they are gone.
    async fn remove(&mut self) -> anyhow::Result<()>;
}

#[derive(Debug, Serialize)]
struct Cost {
    seconds: f64,
    cpu_ms_per_pod: f64,
}

#[derive(Debug, Serialize)]
struct PodsResult {
    system: &'static str,
    alone_ms: f64,
    start: Cost,
    removal: Cost,
}

#[derive(Debug, Serialize)]
struct PodsReport {
    machine: Machine,
    pods: u16,
    rows: Vec<PodsResult>,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn pods(options: &PodsOptions) -> anyhow::Result<()> {
    let machine = Machine::current();
    let directory = tempfile::Builder::new().prefix("bench-pods-").tempdir_in(&options.dir)?;
    let ours = cluster::LocalCluster::up(&directory.path().join("raftsman"), &options.local).await?;
    let mut rows = vec![measure("raftsman", ours, options).await?];
    if let Some(program) = &options.containerd {
        let other =
            containerd::Containerd::start(program, &options.cni, directory.path(), &options.local.image()?).await?;
        rows.push(measure("containerd", other, options).await?);
    }
    let report = PodsReport { machine, pods: options.pods, rows };
    print(&table(&report), &report, options.json.as_deref())
}

async fn measure(
    system: &'static str,
    mut runner: impl PodRunner,
    options: &PodsOptions,
) -> anyhow::Result<PodsResult> {
    let mut latencies = Vec::new();
    for _ in 0..options.alone {
        latencies.push(timed(runner.start(1)).await?);
        timed(runner.remove()).await?;
    }

    let start = measure_cost(options.pods, runner.start(options.pods)).await?;
    let removal = measure_cost(options.pods, runner.remove()).await?;
    Ok(PodsResult { system, alone_ms: median(latencies) * 1e3, start, removal })
}

async fn timed(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<f64> {
    let start = Instant::now();
    let done = tokio::time::timeout(OPERATION_TIMEOUT, work).await;
    done.with_context(|| format!("pods did not start or stop within {} s", OPERATION_TIMEOUT.as_secs()))??;
    Ok(start.elapsed().as_secs_f64())
}

/// Counts the CPU time of the whole machine except this process, because pods are created by many short-lived processes
/// and by kernel threads.
async fn measure_cost(pods: u16, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<Cost> {
    let other_cpu_time = || anyhow::Ok(machine_cpu_time()?.saturating_sub(own_usage().cpu));
    let before = other_cpu_time()?;
    let seconds = timed(work).await?;
    tokio::time::sleep(SETTLE_DELAY).await;
    let cpu = other_cpu_time()?.saturating_sub(before);
    Ok(Cost { seconds, cpu_ms_per_pod: cpu.as_secs_f64() * 1e3 / f64::from(pods) })
}

/// Busy time, summed over all CPUs.
fn machine_cpu_time() -> anyhow::Result<Duration> {
    let ticks = busy_ticks(&std::fs::read_to_string("/proc/stat")?).context("failed to parse /proc/stat")?;
    Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

fn busy_ticks(stat: &str) -> Option<u64> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_ascii_whitespace();
    let fields: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let [user, nice, system, _idle, _iowait, interrupts, soft, ..] = fields[..] else { return None };
    Some(user + nice + system + interrupts + soft)
}

fn table(report: &PodsReport) -> String {
    let mut rows =
        vec![["SYSTEM", "ONE POD ms", "ALL RUN s", "CPU ms/POD", "ALL GONE s", "CPU ms/POD"].map(str::to_owned)];
    rows.extend(report.rows.iter().map(|PodsResult { system, alone_ms, start, removal }| {
        let values = [alone_ms, &start.seconds, &start.cpu_ms_per_pod, &removal.seconds, &removal.cpu_ms_per_pod];
        let [a, b, c, d, e] = values.map(|value| format!("{value:.1}"));
        [(*system).to_owned(), a, b, c, d, e]
    }));

    format!(
        "{}\n{} pods at once; CPU time of the whole machine, for raftsman with three masters and three nodes; {}\n",
        columns(&rows),
        report.pods,
        report.machine
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_and_iowait_are_not_busy_time() {
        assert_eq!(busy_ticks("cpu  1 2 4 1000 2000 8 16 4000 0 0\ncpu0 1 1 1 1 1 1 1\n"), Some(31));
        assert_eq!(busy_ticks("cpu  1 2\n"), None);
    }
}
