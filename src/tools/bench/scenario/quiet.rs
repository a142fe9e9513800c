//! `bench quiet`: checks that CPU contention causes no elections.

use super::{CommonOptions, pair, raftsman_first};
use crate::cluster::Cluster;
use crate::report::{Machine, print};
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Time between writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// How long one cluster is observed before switching to the other.
const TURN_DURATION: Duration = Duration::from_secs(60);

/// Settings of `bench quiet`.
#[derive(Debug, clap::Args)]
pub struct QuietOptions {
    #[command(flatten)]
    common: CommonOptions,
    /// Duration in minutes
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Busy threads per CPU
    #[arg(long, default_value_t = 1)]
    busy: usize,
}

#[derive(Debug, Serialize)]
struct QuietResult {
    system: &'static str,
    seconds: f64,
    busy_threads: usize,
    elections: u64,
    writes: u64,
    failures: u64,
    slowest_ms: f64,
}

#[derive(Debug, Serialize)]
struct QuietReport {
    machine: Machine,
    figures: Vec<QuietResult>,
}

/// Threads that spin until dropped.
struct CpuLoad {
    stop: Arc<AtomicBool>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

impl CpuLoad {
    fn start(count: usize) -> std::io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let spawn_thread = |number: usize| {
            let stop = stop.clone();
            std::thread::Builder::new().name(format!("busy-{number}")).spawn(move || {
                let mut value = number as u64;
                while !stop.load(Ordering::Relaxed) {
                    for _ in 0..10_000 {
                        value = std::hint::black_box(value.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
                    }
                }
            })
        };

        let threads = (0..count).map(spawn_thread).collect::<Result<_, _>>()?;
        Ok(Self { stop, threads })
    }
}

impl Drop for CpuLoad {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

/// The measurements of one cluster.
#[derive(Default)]
struct Observation {
    seconds: f64,
    /// The initial term, so that elections while the other cluster is observed count too.
    term: Option<u64>,
    elections: u64,
    writes: u64,
    failures: u64,
    slowest: Duration,
}

/// Runs the benchmark and prints the report. Fails if raftsman held an election.
pub(crate) async fn quiet(options: &QuietOptions) -> anyhow::Result<()> {
    let machine = Machine::current();
    let busy_threads = machine.cpus * options.busy;
    let time = Duration::from_secs_f64(options.minutes.clamp(0.01, 600.0) * 60.0);

    let mut clusters = Vec::new();
    for system in options.common.systems() {
        clusters.push((Cluster::start(system, &options.common.dir).await?, Observation::default()));
    }

    let busy = CpuLoad::start(busy_threads)?;
    // Alternate between the clusters, so that both see the same machine load.
    let turns = (time.as_secs_f64() / TURN_DURATION.as_secs_f64()).ceil().max(1.0);
    for _ in 0..turns as u64 {
        for (cluster, observation) in &mut clusters {
            observe(cluster, observation, time.div_f64(turns)).await?;
        }
    }
    drop(busy);

    let results = raftsman_first(clusters).into_iter().map(|(cluster, observation)| QuietResult {
        system: cluster.system.name(),
        seconds: observation.seconds,
        busy_threads,
        elections: observation.elections,
        writes: observation.writes,
        failures: observation.failures,
        slowest_ms: observation.slowest.as_secs_f64() * 1000.0,
    });
    let results: Vec<QuietResult> = results.collect();

    let line = |row: &QuietResult| {
        format!(
            "{}: {} elections in {:.0} s with {} busy threads on {} CPUs; {} writes, {} failed, slowest {:.0} ms\n",
            row.system,
            row.elections,
            row.seconds,
            row.busy_threads,
            machine.cpus,
            row.writes,
            row.failures,
            row.slowest_ms
        )
    };
    let text: String = results.iter().map(line).collect();

    let ours = results.iter().filter(|row| row.system == "raftsman").map(|row| row.elections).sum::<u64>();
    let ratio = pair(&results).map(|(ours, other)| ours.slowest_ms / other.slowest_ms);
    let ratio = ratio.map(|ratio| format!("raftsman / etcd: slowest write {ratio:.2}\n")).unwrap_or_default();
    print(&(text + &ratio), &QuietReport { machine, figures: results }, options.common.json.as_deref())?;

    anyhow::ensure!(ours == 0, "{ours} elections were caused by CPU load alone");
    Ok(())
}

/// Writes to one cluster for `time`, and counts its elections.
async fn observe(cluster: &mut Cluster, observation: &mut Observation, time: Duration) -> anyhow::Result<()> {
    let leader = cluster.wait_for_leader().await?;
    let client = cluster.connect(leader).await?;
    let now = client.status().await?.term;
    let term = *observation.term.get_or_insert(now);

    let started = Instant::now();
    let mut ticks = tokio::time::interval(WRITE_INTERVAL);
    while started.elapsed() < time {
        ticks.tick().await;
        let start = Instant::now();
        match client.put("quiet", crate::load::value(2048, observation.writes)).await {
            Ok(_) => observation.writes += 1,
            Err(_) => observation.failures += 1,
        }
        observation.slowest = observation.slowest.max(start.elapsed());
    }

    let leader = cluster.wait_for_leader().await?;
    observation.elections = cluster.status(leader).await.map_or(0, |status| status.term).saturating_sub(term);
    observation.seconds += started.elapsed().as_secs_f64();
    Ok(())
}
