//! `bench failover`: kills the leader repeatedly and measures the time until writes resume.

use super::{CommonOptions, pair, raftsman_first};
use crate::cluster::Cluster;
use crate::report::{Machine, print};
use serde::Serialize;
use std::time::{Duration, Instant};

/// A write that takes longer is abandoned and retried.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the writer waits after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(2);

/// How long the cluster runs undisturbed before a kill; many heartbeat intervals.
const SETTLE_PERIOD: Duration = Duration::from_millis(500);

/// Settings of `bench failover`.
#[derive(Debug, clap::Args)]
pub struct FailoverOptions {
    #[command(flatten)]
    common: CommonOptions,
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 50)]
    kills: usize,
    /// Value size in bytes
    #[arg(long, default_value_t = 2048)]
    size: usize,
    /// Fail if raftsman's 99th percentile exceeds this many milliseconds
    #[arg(long, value_name = "MS")]
    limit_ms: Option<f64>,
}

/// Times from the kill to the next acknowledged write through another member, in milliseconds.
#[derive(Debug, Serialize)]
struct FailoverResult {
    system: &'static str,
    kills: usize,
    p50_ms: f64,
    p99_ms: f64,
    worst_ms: f64,
    all_ms: Vec<f64>,
}

#[derive(Debug, Serialize)]
struct FailoverReport {
    machine: Machine,
    figures: Vec<FailoverResult>,
    /// raftsman's p50 and p99 divided by the other system's.
    ratios: Option<(f64, f64)>,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn failover(options: &FailoverOptions) -> anyhow::Result<()> {
    let machine = Machine::current();
    let mut clusters = Vec::new();
    for system in options.common.systems() {
        clusters.push((Cluster::start(system, &options.common.dir).await?, Vec::new()));
    }

    for number in 1..=options.kills.max(1) {
        // Interleave the systems so that both see the same machine load, and alternate the order.
        clusters.reverse();
        for (cluster, all) in &mut clusters {
            let elapsed = measure_failover(cluster, number, options.size).await?;
            eprintln!("{} {number}: {elapsed:?}", cluster.system.name());
            all.push(elapsed.as_secs_f64() * 1000.0);
        }
    }

    let results: Vec<FailoverResult> =
        raftsman_first(clusters).into_iter().map(|(cluster, all)| summary(cluster.system.name(), all)).collect();
    let mut text = String::new();
    for row in &results {
        text.push_str(&format!(
            "{}: kill -9 of the leader to the next acknowledged write, {} kills: p50 {:.0} ms, p99 {:.0} ms, worst {:.0} ms\n",
            row.system, row.kills, row.p50_ms, row.p99_ms, row.worst_ms
        ));
    }
    let ratios = pair(&results).map(|(ours, other)| (ours.p50_ms / other.p50_ms, ours.p99_ms / other.p99_ms));
    if let Some((p50, p99)) = ratios {
        text.push_str(&format!("raftsman / etcd: p50 {p50:.2}, p99 {p99:.2}\n"));
    }

    let p99 = results.first().map_or(0.0, |ours| ours.p99_ms);
    print(&text, &FailoverReport { machine, figures: results, ratios }, options.common.json.as_deref())?;
    if let Some(limit) = options.limit_ms {
        anyhow::ensure!(p99 <= limit, "p99 of {p99:.0} ms exceeds the limit of {limit:.0} ms");
    }
    Ok(())
}

async fn measure_failover(cluster: &mut Cluster, number: usize, size: usize) -> anyhow::Result<Duration> {
    let leader = cluster.wait_for_leader().await?;
    let survivor = cluster.follower().await?;
    let client = cluster.connect(survivor).await?;

    let content = crate::load::value(size, number as u64);
    client.put("before", content.clone()).await?;
    tokio::time::sleep(SETTLE_PERIOD).await;

    let started = Instant::now();
    cluster.kill(leader);
    loop {
        let write = client.put("after", content.clone());
        if let Ok(Ok(_)) = tokio::time::timeout(WRITE_TIMEOUT, write).await {
            break;
        }
        anyhow::ensure!(started.elapsed() < 6 * WRITE_TIMEOUT, "no write succeeded after the leader was killed");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let elapsed = started.elapsed();

    cluster.start_member(leader)?;
    cluster.wait_until_serving(leader).await?;
    Ok(elapsed)
}

fn summary(system: &'static str, all_ms: Vec<f64>) -> FailoverResult {
    let mut sorted = all_ms.clone();
    sorted.sort_by(f64::total_cmp);
    let percentile = |quantile: f64| {
        let rank = (quantile * sorted.len() as f64).ceil() as usize;
        sorted.get(rank.saturating_sub(1)).copied().unwrap_or(0.0)
    };

    FailoverResult {
        system,
        kills: all_ms.len(),
        p50_ms: percentile(0.5),
        p99_ms: percentile(0.99),
        worst_ms: percentile(1.0),
        all_ms,
    }
}
