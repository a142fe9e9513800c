//! `bench recovery`: measures how long a member takes to recover from a restart or a wiped disk.

use super::{CommonOptions, median, pair, raftsman_first};
use crate::cluster::{Cluster, DiskUsage, System};
use crate::load::{BackgroundWriters, Measurement, fill};
use crate::report::{Machine, print};
use serde::Serialize;
use std::time::{Duration, Instant};

/// Number of restarts over which the median is taken.
const RESTARTS: usize = 3;

/// How long the load runs undisturbed before a member is wiped.
const BASELINE_PERIOD: Duration = Duration::from_secs(5);

/// Base timeout for a member to recover. One second is added per `MIN_OBJECTS_PER_SECOND` objects.
const BASE_RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_OBJECTS_PER_SECOND: u64 = 1_000;

/// Options of `bench recovery`.
#[derive(Debug, clap::Args)]
pub struct RecoveryOptions {
    #[command(flatten)]
    common: CommonOptions,
    /// Number of objects to store in the cluster
    #[arg(long, default_value_t = 100_000)]
    objects: u64,
    /// Size of each object in bytes
    #[arg(long, default_value_t = 2048)]
    size: usize,
    /// Number of clients that write to the leader while a wiped member recovers
    #[arg(long, value_name = "N", default_value_t = 0)]
    load: usize,
}

/// Results for one system. Recovery times run until the member serves linearizable reads.
#[derive(Debug, Serialize)]
struct RecoveryResult {
    system: &'static str,
    objects: u64,
    fill_seconds: f64,
    disk_bytes: u64,
    /// Median over `RESTARTS` restarts.
    restart_seconds: f64,
    /// Number of snapshots that the leader took during the fill, and their mean duration. Not available for etcd.
    snapshots: Option<(f64, f64)>,
    /// Recovery time of a member whose disk was wiped. `None` for etcd, where the member must be removed and re-added
    /// by hand.
    wiped_seconds: Option<f64>,
    /// Writes on the leader before the wipe, and from the wipe until the member served again.
    load: Option<(Measurement, Measurement)>,
}

#[derive(Debug, Serialize)]
struct RecoveryReport {
    machine: Machine,
    figures: Vec<RecoveryResult>,
    /// raftsman's fill time and restart time, each divided by etcd's.
    ratios: Option<(f64, f64)>,
}

/// Raw measurements of one cluster.
#[derive(Default)]
struct Samples {
    fill: f64,
    disk: u64,
    restarts: Vec<f64>,
    snapshots: Option<(f64, f64)>,
    wiped: Option<f64>,
    load: Option<(Measurement, Measurement)>,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn recovery(options: &RecoveryOptions) -> anyhow::Result<()> {
    let machine = Machine::current();
    let mut clusters = Vec::new();
    for system in options.common.systems() {
        clusters.push((Cluster::start(system, &options.common.dir).await?, Samples::default()));
    }

    // Alternate between the systems at each step, so that both see the same machine conditions.
    for (cluster, samples) in &mut clusters {
        measure_fill(cluster, samples, options).await?;
    }

    for _ in 0..RESTARTS {
        clusters.reverse();
        for (cluster, samples) in &mut clusters {
            measure_restart(cluster, samples, options).await?;
        }
    }

    for (cluster, samples) in &mut clusters {
        if cluster.system == System::Raftsman {
            measure_wipe(cluster, samples, options).await?;
        }
    }

    let results = raftsman_first(clusters).into_iter().map(|(cluster, samples)| RecoveryResult {
        system: cluster.system.name(),
        objects: options.objects,
        fill_seconds: samples.fill,
        disk_bytes: samples.disk,
        restart_seconds: median(samples.restarts),
        snapshots: samples.snapshots,
        wiped_seconds: samples.wiped,
        load: samples.load,
    });
    let results: Vec<RecoveryResult> = results.collect();

    let mut text: String = results.iter().map(|row| format_result(row, options)).collect();
    let ratios = pair(&results)
        .map(|(ours, other)| (ours.fill_seconds / other.fill_seconds, ours.restart_seconds / other.restart_seconds));
    if let Some((fill, restart)) = ratios {
        text.push_str(&format!("raftsman / etcd: writing {fill:.2}, restart {restart:.2}\n"));
    }

    let failures = failures(&results);
    print(&text, &RecoveryReport { machine, figures: results, ratios }, options.common.json.as_deref())?;
    anyhow::ensure!(failures == 0, "{failures} writes failed while a member was recovering");
    Ok(())
}

/// Total number of failed writes under load.
fn failures(results: &[RecoveryResult]) -> u64 {
    let loads = results.iter().filter_map(|row| row.load.as_ref());
    loads.map(|(before, during)| before.failures + during.failures).sum()
}

fn format_result(row: &RecoveryResult, options: &RecoveryOptions) -> String {
    let wiped = row.wiped_seconds.map_or_else(String::new, |wiped| format!(", recovery after wipe {wiped:.2} s"));
    let snapshots = row.snapshots.map_or_else(String::new, |(n, took)| format!(", {n} snapshots of {took:.3} s"));
    let mut text = format!(
        "{}: {} objects of {} bytes: written in {:.1} s, {} MiB on disk, restart {:.2} s{wiped}{snapshots}\n",
        row.system,
        row.objects,
        options.size,
        row.fill_seconds,
        row.disk_bytes >> 20,
        row.restart_seconds
    );

    if let Some((before, during)) = &row.load {
        for (when, load) in [("before", before), ("during recovery", during)] {
            text.push_str(&format!(
                "  {} writers {when}: {:.0} writes per second, p50 {:.1} ms, p99 {:.1} ms, {} failed\n",
                options.load, load.per_second, load.p50_ms, load.p99_ms, load.failures
            ));
        }
    }

    text
}

fn recovery_timeout(options: &RecoveryOptions) -> Duration {
    BASE_RECOVERY_TIMEOUT + Duration::from_secs(options.objects / MIN_OBJECTS_PER_SECOND)
}

async fn measure_fill(cluster: &mut Cluster, samples: &mut Samples, options: &RecoveryOptions) -> anyhow::Result<()> {
    let leader = cluster.wait_for_leader().await?;
    let client = cluster.connect(leader).await?;
    let started = Instant::now();
    fill(&client, options.objects, options.size).await?;
    samples.fill = started.elapsed().as_secs_f64();
    let status = cluster.status(leader).await.unwrap_or_default();
    samples.snapshots = status.snapshots();
    let member = cluster.follower().await?;
    cluster.wait_until_serving_within(member, recovery_timeout(options)).await
}

async fn measure_restart(
    cluster: &mut Cluster,
    samples: &mut Samples,
    options: &RecoveryOptions,
) -> anyhow::Result<()> {
    let member = cluster.follower().await?;
    cluster.kill(member);
    let DiskUsage(bytes) = cluster.disk(member);
    samples.disk = bytes;

    let started = Instant::now();
    cluster.start_member(member)?;
    cluster.wait_until_serving_within(member, recovery_timeout(options)).await?;
    samples.restarts.push(started.elapsed().as_secs_f64());

    Ok(())
}

async fn measure_wipe(cluster: &mut Cluster, samples: &mut Samples, options: &RecoveryOptions) -> anyhow::Result<()> {
    let leader = cluster.wait_for_leader().await?;
    let member = cluster.follower().await?;

    let mut load = None;
    if options.load > 0 {
        let writers = BackgroundWriters::start(cluster, leader, options.load, options.size).await?;
        tokio::time::sleep(BASELINE_PERIOD / 4).await;
        drop(writers.take());
        tokio::time::sleep(BASELINE_PERIOD).await;
        load = Some((writers.take(), writers));
    }

    cluster.kill(member);
    cluster.wipe(member)?;

    let started = Instant::now();
    cluster.start_member(member)?;
    cluster.wait_until_serving_within(member, recovery_timeout(options)).await?;
    samples.wiped = Some(started.elapsed().as_secs_f64());

    if let Some((before, writers)) = load {
        samples.load = Some((before, writers.take()));
        writers.stop().await;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_reports_failures_under_load() {
        let load = |failures: u64, p99_ms: f64| Measurement { failures, p99_ms, ..Measurement::default() };
        let row = |system: &'static str, load: Option<(Measurement, Measurement)>| RecoveryResult {
            system,
            objects: 1,
            fill_seconds: 1.0,
            disk_bytes: 1,
            restart_seconds: 1.0,
            snapshots: None,
            wiped_seconds: Some(1.0),
            load,
        };

        let ours = row("raftsman", Some((load(1, 3.0), load(2, 41.5))));
        let common = CommonOptions { dir: "/".into(), json: None, etcd: None };
        let text = format_result(&ours, &RecoveryOptions { common, objects: 1, size: 1, load: 8 });
        assert!(text.contains("8 writers during recovery") && text.contains("p99 41.5 ms, 2 failed"), "{text}");

        assert_eq!(failures(&[ours, row("etcd", None)]), 3);
        assert_eq!(failures(&[row("raftsman", None)]), 0);
    }
}
