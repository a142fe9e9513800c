//! `bench jobs`: what everyday jobs cost, beside Kubernetes, and how that cost grows with the cluster.
//!
//! The [`catalog`] lists the jobs. Each runs twice on a [`Testbed`], at its usual size and at ten times that, and its
//! objects are removed after each run. Only one system runs at a time.

mod api;
mod catalog;
mod job;
mod memory;
mod meter;
mod objects;
mod report;
mod stub_server;
mod testbed;
mod trial;

use super::store::parse_seconds;
use crate::api::ApiSystem;
use crate::load::Until;
use crate::report::{Machine, print};
use anyhow::{Context, bail, ensure};
use job::{GROWTH_FACTOR, Job, Needs, Platform};
use meter::Cost;
use raftsman_util::error::error_chain;
use report::{JobRow, MemoryRow, Outcome, Report};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use testbed::Testbed;
use trial::Trial;

/// The limit for starting servers, and for one job at both sizes.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Options of `bench jobs`.
#[derive(Debug, clap::Args)]
pub struct JobsOptions {
    /// Directory on the disk to measure; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also measure Kubernetes, with etcd, kube-apiserver, kube-controller-manager, kube-scheduler and kubectl from this
    /// directory
    #[arg(long, value_name = "DIR")]
    kubernetes: Option<PathBuf>,
    /// The Helm binary, for the jobs that run it
    #[arg(long, value_name = "PROGRAM")]
    helm: Option<PathBuf>,
    /// Path of pause.tar, as built by scripts/images.sh, for the jobs that need real nodes and root
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// The raftsman binary to measure, such as another release [default: this one]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Run only these jobs or areas, such as role-binding,admission,memory
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// Repeat each job's operation for this many seconds
    #[arg(long, default_value_t = 0.5, value_parser = parse_seconds)]
    seconds: f64,
    /// Run this many operations of each job instead of a fixed duration
    #[arg(long, value_name = "N", conflicts_with = "seconds", value_parser = clap::value_parser!(u64).range(1..))]
    operations: Option<u64>,
    /// Use this as the usual size of every job [default: the job's own]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    size: Option<u16>,
}

impl JobsOptions {
    fn selects(&self, area: &str, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|selected| selected == area || selected == name)
    }

    fn check_names(&self) -> anyhow::Result<()> {
        let jobs = catalog::all().map(|(area, job)| [area, job.name]);
        let requests = memory::REQUESTS.iter().map(|request| [memory::AREA, request.name]);
        let mut names: Vec<&str> = jobs.chain(requests).flatten().collect();
        names.sort_unstable();
        names.dedup();

        match self.only.iter().find(|name| !names.contains(&name.as_str())) {
            Some(unknown) => bail!("unknown job or area {unknown:?}; available: {}", names.join(", ")),
            None => Ok(()),
        }
    }

    fn until(&self) -> Until {
        self.operations.map_or(Until::Time(Duration::from_secs_f64(self.seconds)), Until::Operations)
    }

    fn usual_size(&self, job: &Job) -> usize {
        self.size.map_or(job.size.usual(), usize::from)
    }

    fn kubectl(&self) -> Option<PathBuf> {
        self.kubernetes.as_ref().map(|binaries| binaries.join("kubectl")).filter(|kubectl| kubectl.exists())
    }

    /// Why the job cannot run on this system.
    fn obstacle(&self, job: &Job, system: &ApiSystem) -> Option<&'static str> {
        let is_peer = matches!(system, ApiSystem::Kubernetes(_));

        match job.needs {
            Needs::Masters | Needs::Nodes if is_peer => Some(report::NO_PEER),
            Needs::Nodes if self.image.is_none() => Some("needs real nodes: give --image, and run as root"),
            Needs::Nodes if !rustix::process::geteuid().is_root() => Some("needs real nodes: run as root"),
            Needs::Helm if self.helm.is_none() => Some("needs --helm"),
            Needs::Kubectl if self.kubectl().is_none() => Some("needs kubectl in the directory of --kubernetes"),
            Needs::Cli if is_peer && self.kubectl().is_none() => Some("needs kubectl in the directory of --kubernetes"),
            _ => None,
        }
    }
}

/// Runs the benchmark and prints the report. Fails afterwards if a job did.
pub(crate) async fn jobs(options: &JobsOptions) -> anyhow::Result<()> {
    options.check_names()?;
    for (flag, path) in [
        ("--kubernetes", &options.kubernetes),
        ("--helm", &options.helm),
        ("--image", &options.image),
        ("--program", &options.program),
    ] {
        if let Some(path) = path {
            ensure!(path.exists(), "{flag} {}: no such file or directory", path.display());
        }
    }

    let machine = Machine::current();
    let program = options.program.as_ref().map_or_else(std::env::current_exe, std::path::absolute)?;
    let version = version_of(&program)?;
    let systems = (ApiSystem::Raftsman(program), options.kubernetes.clone().map(ApiSystem::Kubernetes));

    let rows = measure_jobs(&systems.0, systems.1.as_ref(), options).await;
    let memory = measure_memory(&systems.0, systems.1.as_ref(), options).await;

    let report = Report::new(machine, version, rows, memory);
    print(&report.table(), &report, options.json.as_deref())?;

    let failed = report.failed();
    ensure!(failed.is_empty(), "these jobs failed: {}", failed.join(", "));
    Ok(())
}

fn version_of(program: &Path) -> anyhow::Result<String> {
    let output = std::process::Command::new(program).arg("--version").output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    ensure!(output.status.success(), "{} --version: {}", program.display(), output.status);

    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

async fn measure_jobs(ours: &ApiSystem, peer: Option<&ApiSystem>, options: &JobsOptions) -> Vec<JobRow> {
    let mut selected: Vec<_> = catalog::all().filter(|(area, job)| options.selects(area, job.name)).collect();
    // Each kind of cluster then starts once.
    selected.sort_by_key(|(_, job)| job.needs.platform());

    let our_outcomes = run_all(&selected, ours, options).await;
    let peer_outcomes = match peer {
        Some(peer) => run_all(&selected, peer, options).await,
        None => Vec::new(),
    };

    let mut peer_outcomes = peer_outcomes.into_iter();
    let rows = selected.into_iter().zip(our_outcomes);
    rows.map(|((area, job), ours)| JobRow::new(area, job, options.usual_size(job), ours, peer_outcomes.next()))
        .collect()
}

/// Returns one outcome for each job.
async fn run_all(jobs: &[(&str, &Job)], system: &ApiSystem, options: &JobsOptions) -> Vec<Outcome<[Cost; 2]>> {
    let mut outcomes = Vec::new();
    let mut testbed: Option<Testbed> = None;
    // Servers that do not start are tried only once.
    let mut start_failure: Option<(Platform, String)> = None;

    for (_, job) in jobs {
        if let Some(reason) = options.obstacle(job, system) {
            outcomes.push(Outcome::Skipped(reason.to_owned()));
            continue;
        }

        let platform = job.needs.platform();
        testbed.take_if(|testbed| testbed.platform != platform);
        start_failure.take_if(|(failed, _)| *failed != platform);

        if testbed.is_none() && start_failure.is_none() {
            match with_timeout(Testbed::start(system, platform, options)).await {
                Ok(started) => testbed = Some(started),
                Err(error) => start_failure = Some((platform, error_chain(error.as_ref()))),
            }
        }
        let Some(running) = &testbed else {
            let reason = start_failure.as_ref().map_or("", |(_, reason)| reason);
            outcomes.push(Outcome::Failed(format!("the cluster did not start: {reason}")));
            continue;
        };

        let outcome = attempt(system, job.name, run_both_sizes(job, running, options)).await;
        if matches!(outcome, Outcome::Failed(_)) {
            // It may have left objects that would distort the next job.
            testbed = None;
        }
        outcomes.push(outcome);
    }

    outcomes
}

async fn run_both_sizes(job: &Job, testbed: &Testbed, options: &JobsOptions) -> anyhow::Result<Outcome<[Cost; 2]>> {
    let run = async |size: usize| {
        let trial = Trial::new(testbed, options, size)?;
        let cost = (job.run)(&trial).await.with_context(|| format!("at size {size}"))?;

        testbed.api.remove_objects().await.context("cannot remove the job's objects")?;
        anyhow::Ok(cost)
    };

    let usual = options.usual_size(job);
    Ok(Outcome::Measured([run(usual).await?, run(usual * GROWTH_FACTOR).await?]))
}

async fn measure_memory(ours: &ApiSystem, peer: Option<&ApiSystem>, options: &JobsOptions) -> Vec<MemoryRow> {
    let mut rows = Vec::new();

    for request in memory::REQUESTS.iter().filter(|request| options.selects(memory::AREA, request.name)) {
        let measure = async |system| attempt(system, request.name, request.measure(system, &options.dir)).await;

        let our_outcome = measure(ours).await;
        let peer_outcome = match peer {
            Some(peer) => Some(measure(peer).await),
            None => None,
        };
        rows.push(MemoryRow::new(request, our_outcome, peer_outcome));
    }

    rows
}

/// Turns an error into an outcome, and reports progress.
async fn attempt<T>(
    system: &ApiSystem,
    name: &str,
    work: impl Future<Output = anyhow::Result<Outcome<T>>>,
) -> Outcome<T> {
    let start = Instant::now();
    let outcome = with_timeout(work).await.unwrap_or_else(|error| Outcome::Failed(error_chain(error.as_ref())));

    let note = outcome.note().unwrap_or_else(|| "done".to_owned());
    eprintln!("{}: {name} after {:.1} s: {note}", system.name(), start.elapsed().as_secs_f64());
    outcome
}

async fn with_timeout<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let result = tokio::time::timeout(TIMEOUT, Box::pin(work)).await;
    result.with_context(|| format!("not finished within {} s", TIMEOUT.as_secs()))?
}
