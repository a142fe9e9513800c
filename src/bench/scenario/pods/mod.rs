//! Real pods, started and removed: one at a time for how long that takes, then hundreds at once for what it costs.

mod cluster;
mod containerd;

use super::median;
use crate::cluster::{LocalOptions, own_usage};
use crate::report::{Machine, print};
use anyhow::Context;
use async_trait::async_trait;
use raftsman_cli::output::columns;
use serde::Serialize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// For anything that is measured.
const PATIENCE: Duration = Duration::from_secs(600);
/// What follows the last pod's start or end belongs to it: Events, status, files.
const AFTERMATH: Duration = Duration::from_secs(1);

/// Settings of `bench pods`.
#[derive(Debug, clap::Args)]
pub struct PodsOptions {
    #[command(flatten)]
    local: LocalOptions,
    /// Pods that are started at once; a node takes 110
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u16).range(1..=330))]
    pods: u16,
    /// Pods that are started alone; the middle one counts
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u16).range(1..))]
    alone: u16,
    /// Measure this containerd too, asked as a kubelet asks it; it needs ctr and runc
    #[arg(long, value_name = "PROGRAM")]
    containerd: Option<PathBuf>,
    /// Where the CNI plugins ptp, host-local and loopback are, for containerd
    #[arg(long, value_name = "DIR", default_value = "/usr/lib/cni")]
    cni: PathBuf,
    /// Directory for their state; everything made there is removed again
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all figures to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// What runs pods.
#[async_trait(?Send)]
trait Runner {
    /// Until so many run.
    async fn start(&mut self, count: u16) -> anyhow::Result<()>;

    /// Until all of them are gone.
    async fn remove(&mut self) -> anyhow::Result<()>;
}

#[derive(Debug, Serialize)]
struct Cost {
    seconds: f64,
    cpu_ms_per_pod: f64,
}

#[derive(Debug, Serialize)]
struct Figures {
    system: &'static str,
    alone_ms: f64,
    start: Cost,
    removal: Cost,
}

#[derive(Debug, Serialize)]
struct PodsReport {
    machine: Machine,
    pods: u16,
    rows: Vec<Figures>,
}

/// Measures and prints.
pub(crate) async fn pods(options: &PodsOptions) -> anyhow::Result<()> {
    let machine = Machine::here();
    let directory = tempfile::Builder::new().prefix("bench-pods-").tempdir_in(&options.dir)?;
    let ours = cluster::LocalCluster::up(&directory.path().join("raftsman"), &options.local).await?;
    let mut rows = vec![measure("raftsman", ours, options).await?];
    if let Some(program) = &options.containerd {
        let theirs =
            containerd::Containerd::start(program, &options.cni, directory.path(), &options.local.image()?).await?;
        rows.push(measure("containerd", theirs, options).await?);
    }
    let report = PodsReport { machine, pods: options.pods, rows };
    print(&table(&report), &report, options.json.as_deref())
}

async fn measure(system: &'static str, mut runner: impl Runner, options: &PodsOptions) -> anyhow::Result<Figures> {
    let mut alone = Vec::new();
    for _ in 0..options.alone {
        alone.push(timed(runner.start(1)).await?);
        timed(runner.remove()).await?;
    }
    let start = cost(options.pods, runner.start(options.pods)).await?;
    let removal = cost(options.pods, runner.remove()).await?;
    Ok(Figures { system, alone_ms: median(alone) * 1e3, start, removal })
}

async fn timed(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<f64> {
    let begun = Instant::now();
    let done = tokio::time::timeout(PATIENCE, work).await;
    done.with_context(|| format!("pods did not start or end within {} s", PATIENCE.as_secs()))??;
    Ok(begun.elapsed().as_secs_f64())
}

/// Of the whole machine but this process: pods are made by many short processes, and by the kernel's own threads.
async fn cost(pods: u16, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<Cost> {
    let others = || anyhow::Ok(busy()?.saturating_sub(own_usage().cpu));
    let before = others()?;
    let seconds = timed(work).await?;
    tokio::time::sleep(AFTERMATH).await;
    let cpu = others()?.saturating_sub(before);
    Ok(Cost { seconds, cpu_ms_per_pod: cpu.as_secs_f64() * 1e3 / f64::from(pods) })
}

/// How long the machine's processors have worked.
fn busy() -> anyhow::Result<Duration> {
    let ticks = busy_ticks(&std::fs::read_to_string("/proc/stat")?).context("/proc/stat is not understood")?;
    Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

fn busy_ticks(stat: &str) -> Option<u64> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_ascii_whitespace();
    let fields: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let [user, nice, system, _idle, _waiting, interrupts, soft, ..] = fields[..] else { return None };
    Some(user + nice + system + interrupts + soft)
}

fn table(report: &PodsReport) -> String {
    let mut rows =
        vec![["SYSTEM", "ONE POD ms", "ALL RUN s", "CPU ms/POD", "ALL GONE s", "CPU ms/POD"].map(str::to_owned)];
    rows.extend(report.rows.iter().map(|Figures { system, alone_ms, start, removal }| {
        let figures = [alone_ms, &start.seconds, &start.cpu_ms_per_pod, &removal.seconds, &removal.cpu_ms_per_pod];
        let [a, b, c, d, e] = figures.map(|figure| format!("{figure:.1}"));
        [(*system).to_owned(), a, b, c, d, e]
    }));
    format!(
        "{}\n{} pods at once; processor time of the whole machine, for raftsman with three masters and three nodes; {}\n",
        columns(&rows),
        report.pods,
        report.machine
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_processor_that_idles_or_waits_does_not_work() {
        assert_eq!(busy_ticks("cpu  1 2 4 1000 2000 8 16 4000 0 0\ncpu0 1 1 1 1 1 1 1\n"), Some(31));
        assert_eq!(busy_ticks("cpu  1 2\n"), None);
    }
}
