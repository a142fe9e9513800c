//! `bench store`: measures writes, reads and watches under load.

use super::CommonOptions;
use crate::cluster::Cluster;
use crate::load::{FanOut, KEYS_PER_CLIENT, Load, Measurement, Operation, Until, fan_out, run_key_load};
use crate::report::{DEFAULT_GOALS, Goal, Machine, Report, Restart, Row, Workload, print, table};
use raftsman_config::ReadMode;
use std::time::{Duration, Instant};

/// Number of watchers in the fan-out workload.
const WATCHERS: usize = 100;
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Options of `bench store`.
#[derive(Debug, clap::Args)]
pub struct StoreOptions {
    #[command(flatten)]
    common: CommonOptions,
    /// Number of rounds; the report shows medians over them
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Duration of each measurement in seconds, preceded by a warm-up of a quarter of that
    #[arg(long, default_value_t = 4.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Run this many operations per client instead of for a fixed time
    #[arg(long, value_name = "N", conflicts_with = "seconds")]
    operations: Option<u64>,
    /// Size of each value in bytes
    #[arg(long, default_value_t = 2048)]
    size: usize,
    /// Run only these workloads, such as write-64-leader,read-64-follower
    #[arg(long, value_delimiter = ',', value_name = "WORK")]
    only: Vec<String>,
    /// Report whether these ratios to etcd are met, and by what margin; without a value, use the store's built-in goals
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "WORK=RATIO",
        num_args = 0..,
        require_equals = true,
        default_missing_value = DEFAULT_GOALS,
        requires = "etcd"
    )]
    goals: Vec<Goal>,
    /// Serve raftsman's reads under the leader's lease, as `timing.reads: lease` does
    #[arg(long)]
    lease_reads: bool,
    /// Show the members' CPU time by thread
    #[arg(long)]
    threads: bool,
}

/// Parses a positive duration in seconds.
pub(super) fn parse_seconds(text: &str) -> Result<f64, String> {
    let value: f64 = text.parse().map_err(|_| format!("{text:?} is not a number"))?;
    if (0.01..=3600.0).contains(&value) { Ok(value) } else { Err("must be between 0.01 and 3600 seconds".into()) }
}

/// The workloads of one round.
fn all_workloads() -> Vec<Workload> {
    let work = |operation, clients, through| Workload { operation, clients, through };
    let mut workloads = Vec::new();
    for through in ["leader", "follower"] {
        workloads.extend([1, 64, 256].map(|clients| work("write", clients, through)));
    }
    workloads.push(work("compare-and-write", 64, "leader"));
    workloads.extend(["leader", "follower"].map(|through| work("read", 64, through)));
    workloads.push(work("watch", WATCHERS, "follower"));
    workloads
}

/// Runs the benchmark and prints the report.
pub(crate) async fn store(options: &StoreOptions) -> anyhow::Result<()> {
    let workloads = select_workloads(&options.only)?;
    let goal_names: Vec<String> = options.goals.iter().map(|goal| goal.work().to_owned()).collect();
    select_workloads(&goal_names)?;

    let reads = if options.lease_reads { ReadMode::Lease } else { ReadMode::Quorum };
    let machine = Machine::current();
    let mut rows = Vec::new();
    let mut restarts = Vec::new();
    let mut elections = 0;
    for round in 1..=options.rounds.max(1) {
        let mut clusters = Vec::new();
        for system in options.common.systems() {
            clusters.push(Cluster::start_with_reads(system, &options.common.dir, reads).await?);
        }
        // Alternate the order, so that neither system always goes first.
        if round % 2 == 0 {
            clusters.reverse();
        }

        let before = current_term(&mut clusters).await?;
        for work in &workloads {
            for cluster in &mut clusters {
                let measured = measure(cluster, work, options).await?;
                let system = cluster.system.name();
                eprintln!("round {round}: {} {system} {:.0} per second", work.name(), measured.per_second);
                rows.push(Row { system, work: work.clone(), round, measured });
            }
        }
        elections += current_term(&mut clusters).await? - before;

        for cluster in &mut clusters {
            restarts.push(measure_restart(cluster).await?);
        }
    }

    let report = Report::new(machine, options.size, elections, rows, restarts, &options.goals);
    print(&table(&report, options.threads), &report, options.common.json.as_deref())
}

fn select_workloads(only: &[String]) -> anyhow::Result<Vec<Workload>> {
    let all = all_workloads();
    let names: Vec<String> = all.iter().map(Workload::name).collect();
    if let Some(unknown) = only.iter().find(|name| !names.contains(name)) {
        anyhow::bail!("unknown workload {unknown:?}; available: {}", names.join(", "));
    }
    Ok(all.into_iter().filter(|work| only.is_empty() || only.contains(&work.name())).collect())
}

/// Measures how long a restarted follower takes to load the data of a round.
async fn measure_restart(cluster: &mut Cluster) -> anyhow::Result<Restart> {
    let leader = cluster.wait_for_leader().await?;
    let member = cluster.follower().await?;
    let snapshots = cluster.status(leader).await.unwrap_or_default().snapshots();
    cluster.kill(member);
    let started = Instant::now();
    cluster.start_member(member)?;
    cluster.wait_until_serving(member).await?;
    let seconds = started.elapsed().as_secs_f64();
    Ok(Restart { system: cluster.system.name(), seconds, snapshots })
}

/// The Raft term of the raftsman cluster, which increases with every election.
async fn current_term(clusters: &mut [Cluster]) -> anyhow::Result<u64> {
    let mut term = 0;
    for cluster in clusters.iter_mut().filter(|cluster| cluster.system.name() == "raftsman") {
        let leader = cluster.wait_for_leader().await?;
        term += cluster.status(leader).await.map_or(0, |status| status.term);
    }
    Ok(term)
}

async fn measure(cluster: &mut Cluster, work: &Workload, options: &StoreOptions) -> anyhow::Result<Measurement> {
    let leader = cluster.wait_for_leader().await?;
    let follower = cluster.follower().await?;
    let member = if work.through == "leader" { leader } else { follower };

    let until = match options.operations {
        Some(operations) => Until::Operations(operations),
        None => Until::Time(Duration::from_secs_f64(options.seconds)),
    };
    let operation = match work.operation {
        "write" => Operation::Put,
        "compare-and-write" => Operation::CompareAndPut,
        "read" => Operation::Get,
        _ => {
            let writes = options.operations.unwrap_or((options.seconds / WRITE_INTERVAL.as_secs_f64()) as u64).max(1);
            let load = FanOut { watchers: work.clients, writes, interval: WRITE_INTERVAL, size: options.size.max(64) };
            return fan_out(cluster, member, leader, load).await;
        }
    };

    let load = Load { operation, clients: work.clients, until, size: options.size };
    if operation == Operation::Get {
        // Write the keys first, so that they exist whichever workloads ran before.
        let all = Until::Operations(options.operations.unwrap_or(KEYS_PER_CLIENT).min(KEYS_PER_CLIENT));
        run_key_load(cluster, leader, Load { operation: Operation::Put, until: all, ..load }).await?;
    }

    run_key_load(cluster, member, load).await
}
