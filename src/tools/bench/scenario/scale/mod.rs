//! `bench scale`: grows a cluster of simulated nodes with Deployments and Services, and measures it at each size.

mod chart;
mod cluster;
mod load;
mod options;
mod probe;
mod results;
mod workload;

pub use options::ScaleOptions;

use crate::api::ApiSystem;
use crate::report::{Machine, print};
use anyhow::{Context, anyhow, bail, ensure};
pub(super) use cluster::Cluster;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use options::Phase;
use raftsman_util::error::error_chain;
use results::{Report, Results, Size};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::time::{Duration, Instant};

/// File descriptors that a process needs besides the nodes' connections.
const SPARE_DESCRIPTORS: u64 = 512;

/// A phase gets `--timeout-seconds` for each this many pods that it creates.
const PODS_PER_TIMEOUT: u32 = 15_000;

/// Prints what has been measured if the benchmark is dropped before it has finished, as on a signal.
struct PartialReport<'a> {
    report: &'a mut Report,
    is_finished: bool,
}

impl PartialReport<'_> {
    fn finish(&mut self) {
        self.is_finished = true;
    }
}

impl Drop for PartialReport<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            eprintln!("stopped early; results so far:\n{}", results::tables(self.report));
        }
    }
}

/// One unit of work under the time limit, after which the results are saved.
#[derive(Debug, Clone, Copy)]
enum Step {
    Empty,
    Nodes,
    Grow(u32),
    Status,
    Dashboard,
    Failover,
    Restart,
    Churn,
    Fairness,
}

impl Step {
    /// The time limit in a cluster that has `pods`.
    fn timeout(self, options: &ScaleOptions, pods: u32) -> Duration {
        let created = match self {
            Self::Grow(target) => target.saturating_sub(pods),
            Self::Fairness => options.backlog,
            _ => 0,
        };
        Duration::from_secs(options.timeout_seconds) * created.div_ceil(PODS_PER_TIMEOUT).max(1)
    }

    fn title(self) -> String {
        match self {
            Self::Empty => "measuring at rest".into(),
            Self::Nodes => "starting the nodes".into(),
            Self::Grow(pods) => format!("growing to {pods} pods"),
            Self::Status => "running raftsman status".into(),
            Self::Dashboard => "loading the dashboard's overview".into(),
            Self::Failover => "killing the leader".into(),
            Self::Restart => "restarting all masters".into(),
            Self::Churn => "scaling, updating and deleting".into(),
            Self::Fairness => "probing behind a backlog".into(),
        }
    }
}

/// Kubernetes runs with one API server, controller manager and scheduler, so it has no failover to compare.
fn steps(options: &ScaleOptions, is_raftsman: bool) -> Vec<Step> {
    let mut steps = vec![Step::Empty, Step::Nodes];
    for pods in options.pods.iter().copied() {
        steps.push(Step::Grow(pods));
        if is_raftsman {
            steps.extend(options.has(Phase::Status).then_some(Step::Status));
            steps.extend(options.has(Phase::Dashboard).then_some(Step::Dashboard));
            if options.has(Phase::Failover) {
                steps.extend((0..options.kills).map(|_| Step::Failover));
            }
            steps.extend(options.restarts_at(pods).then_some(Step::Restart));
        }
    }

    steps.extend(options.has(Phase::Churn).then_some(Step::Churn));
    steps.extend(options.has(Phase::Fairness).then_some(Step::Fairness));
    steps
}

/// Runs the benchmark and prints the report, also if a phase fails.
pub(crate) async fn scale(options: &ScaleOptions) -> anyhow::Result<()> {
    options.validate()?;
    raise_descriptor_limit(options.nodes)?;

    let mut report = Report {
        machine: Machine::current(),
        nodes: options.nodes,
        without: options.without.clone(),
        systems: Vec::new(),
    };
    // Fails now, not after an hour, if a file cannot be written.
    save(&report, options)?;

    let mut held = None;
    for system in
        std::iter::once(ApiSystem::this_binary()?).chain(options.kubernetes.clone().map(ApiSystem::Kubernetes))
    {
        let name = system.name();
        match Cluster::start(&system, &options.dir, options.nodes, Duration::from_secs(options.rest_seconds)).await {
            Ok(mut cluster) => {
                let mut partial = PartialReport { report: &mut report, is_finished: false };
                measure(&mut cluster, options, partial.report).await?;
                partial.finish();
                held = options.hold.then_some(cluster);
            }
            Err(error) => {
                report.systems.push(Results {
                    system: name,
                    error: Some(error_chain(error.as_ref())),
                    ..Results::default()
                });
            }
        }
    }

    save(&report, options)?;
    print(&results::tables(&report), &report, options.json.as_deref())?;
    if let Some(cluster) = &held {
        eprintln!("holding the cluster until interrupted; {}", cluster.pids());
        std::future::pending::<()>().await;
    }

    for results in &report.systems {
        if let Some(error) = &results.error {
            bail!("{}: {error}", results.system);
        }
    }

    Ok(())
}

/// Runs the steps until one fails, and adds their results to the report.
async fn measure(cluster: &mut Cluster, options: &ScaleOptions, report: &mut Report) -> anyhow::Result<()> {
    let mut results = Results { system: cluster.servers.name, ..Results::default() };
    let index = report.systems.len();
    let start = Instant::now();
    for step in steps(options, cluster.is_raftsman) {
        eprintln!("{}: {:.0} s: {} ({})", results.system, start.elapsed().as_secs_f64(), step.title(), cluster.pids());

        let limit = step.timeout(options, results.sizes.last().map_or(0, |size| size.pods));
        let outcome = tokio::time::timeout(limit, run_step(step, cluster, options, &mut results)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(anyhow!("not finished within {limit:?} (--timeout-seconds)")));
        // A process that has exited is the more useful cause.
        results.error = cluster
            .check_running()
            .and(outcome)
            .err()
            .map(|error| format!("{}: {}", step.title(), error_chain(error.as_ref())));
        results.streams = cluster.streams();

        report.systems.truncate(index);
        report.systems.push(results.clone());
        save(report, options)?;
        if results.error.is_some() {
            break;
        }
    }

    Ok(())
}

fn run_step<'a>(
    step: Step,
    cluster: &'a mut Cluster,
    options: &'a ScaleOptions,
    results: &'a mut Results,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    let pods = results.sizes.last().map_or(0, |size| size.pods);
    let work = async move {
        match step {
            Step::Empty => {
                load::create_namespace(cluster, workload::PROBE_NAMESPACE).await?;
                cluster.pause(cluster.rest_period).await?;
                results.empty = Some(cluster.rest().await?);
            }
            Step::Nodes => {
                cluster.start_nodes(&options.without).await?;
                cluster.pause(cluster.rest_period).await?;

                let rest = cluster.rest().await?;
                cluster.idle_cores = rest.total_cpu_percent / 100.0;
                results.nodes_only = Some(rest);
            }
            Step::Grow(target) => {
                // Not the previous size's memory: masters may have been restarted since.
                let resident = cluster.servers.resident_bytes();
                let term = cluster.term().await?;
                let growth = load::grow(cluster, pods..target).await?;

                let rest = cluster.rest().await?;
                let (leader, follower) = cluster.memory_growth(&resident).await?;
                let elections = cluster.term().await?.zip(term).map(|(now, before)| now - before);

                let kb_per_pod = |bytes: f64| bytes / 1e3 / f64::from(target - pods);
                results.sizes.push(Size {
                    pods: target,
                    growth,
                    rest,
                    leader_kb_per_pod: kb_per_pod(leader),
                    follower_kb_per_pod: follower.map(kb_per_pod),
                    elections,
                    status_seconds: None,
                    dashboard_seconds: None,
                    failover: None,
                    kills: Vec::new(),
                    restart: None,
                });
            }
            Step::Status => current_size(results)?.status_seconds = Some(probe::status(cluster).await?),
            Step::Dashboard => current_size(results)?.dashboard_seconds = probe::dashboard(cluster).await?,
            Step::Failover => current_size(results)?.record_kill(probe::failover(cluster).await?),
            Step::Restart => current_size(results)?.restart = Some(probe::restart(cluster).await?),
            Step::Churn => load::churn(cluster, pods, &mut results.churn).await?,
            Step::Fairness => results.fairness = Some(load::fairness(cluster, options.backlog).await?),
        }

        if matches!(step, Step::Failover | Step::Restart) {
            cluster.rebalance().await?;
        }

        anyhow::Ok(())
    };

    work.boxed_local()
}

fn current_size(results: &mut Results) -> anyhow::Result<&mut Size> {
    results.sizes.last_mut().context("no pods have been created")
}

fn save(report: &Report, options: &ScaleOptions) -> anyhow::Result<()> {
    if let Some(path) = &options.json {
        std::fs::write(path, serde_json::to_vec_pretty(report)?)
            .with_context(|| format!("--json {}", path.display()))?;
    }
    if let Some(path) = &options.chart {
        std::fs::write(path, chart::svg(report)).with_context(|| format!("--chart {}", path.display()))?;
    }
    Ok(())
}

/// Child processes inherit the limit. Each node holds up to two connections, and all may end at one master.
fn raise_descriptor_limit(nodes: u32) -> anyhow::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let needed = 2 * u64::from(nodes) + SPARE_DESCRIPTORS;
    ensure!(
        maximum.is_none_or(|maximum| maximum >= needed),
        "{nodes} nodes need {needed} open files per process; raise the hard limit (ulimit -Hn)"
    );
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).context("cannot raise the limit of open files")
}
