//! `raftsman-chaos`: injects faults into a local cluster of real processes, with workloads, invariant checks and a
//! report.
//!
//! `RAFTSMAN` and `KUBECTL` override the binaries on the PATH.

use anyhow::{Context, Result, bail};
use clap::Parser;
use raftsman_chaos_tests::checks::check_all;
use raftsman_chaos_tests::cluster::Cluster;
use raftsman_chaos_tests::lab::Lab;
use raftsman_chaos_tests::record::RunRecord;
use raftsman_chaos_tests::report::{
    RECORD_FILE, ReportModel, SavedRun, failed_requests_log, overall, page, pod_states_log, summary,
};
use raftsman_chaos_tests::runner::run_schedule;
use raftsman_chaos_tests::schedule::{Schedule, find, generate, scenarios};
use raftsman_chaos_tests::workloads::LogSink;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// The scenario name that runs every scenario in turn.
const ALL: &str = "all";
/// The HTML report, in a run's output directory.
const REPORT: &str = "report.html";
/// The directory for host logs.
const LOGS: &str = "logs";
const FAILED_REQUESTS: &str = "failed-requests.tsv";
const POD_STATES: &str = "pod-states.tsv";

/// Run chaos tests against a local cluster and report the results.
#[derive(Parser, Clone)]
#[command(name = "raftsman-chaos")]
struct Options {
    /// Duration of fault injection, in minutes
    #[arg(long, default_value_t = 3.0)]
    minutes: f64,
    /// Seed for generating the schedule [default: a new one every time]
    #[arg(long)]
    seed: Option<u64>,
    /// Scenario to run (see --list); all: run each scenario in turn, each for --minutes
    #[arg(long, default_value = "mixed")]
    scenario: String,
    /// List the scenarios and exit
    #[arg(long)]
    list: bool,
    /// Print the schedule and exit
    #[arg(long)]
    print: bool,
    /// Run the schedule in this file instead of generating one from a seed
    #[arg(long, value_name = "FILE")]
    replay: Option<PathBuf>,
    /// Summarize the runs under these directories in one table and exit
    #[arg(long, value_name = "DIR", num_args = 1..)]
    summary: Vec<PathBuf>,
    /// Output directory for report.html, record.json, schedule.yaml, failed-requests.tsv, pod-states.tsv and the logs
    #[arg(long, value_name = "DIR", default_value = "/tmp/raftsman-chaos")]
    out: PathBuf,
    /// Name of the local cluster
    #[arg(long, default_value = "chaos")]
    name: String,
    /// Directory that contains the container images
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_IMAGES")]
    image_dir: Option<PathBuf>,
    /// Also ship logs to the OpenSearch at this address (plain HTTP), interrupt that periodically, and check what arrives
    #[arg(long, value_name = "IP:PORT")]
    opensearch: Option<SocketAddr>,
    /// Keep the cluster after the run; the report then links to its logs
    #[arg(long)]
    keep: bool,
}

impl Options {
    fn schedule(&self) -> Result<Schedule> {
        if let Some(file) = &self.replay {
            let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
            let mut schedule: Schedule = serde_yaml::from_str(&text).with_context(|| file.display().to_string())?;
            schedule.steps.sort_by_key(|step| step.at_ms);
            return Ok(schedule);
        }
        let Some(scenario) = find(&self.scenario) else {
            let names: Vec<&str> = scenarios().iter().map(|scenario| scenario.name).collect();
            bail!("unknown scenario {:?}; available: {}, and {ALL}", self.scenario, names.join(", "));
        };
        if !(0.2..=24.0 * 60.0).contains(&self.minutes) {
            bail!("--minutes {}: must be between 0.2 and 1440", self.minutes);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(generate(scenario, self.seed.unwrap_or(now.as_secs()), (self.minutes * 60.0).round() as u64))
    }

    fn images(&self) -> PathBuf {
        let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/root".into()));
        self.image_dir.clone().unwrap_or_else(|| home().join(".cache/raftsman/images"))
    }

    /// The command that reproduces this run.
    fn replay_command(&self, schedule: &Schedule) -> String {
        let command = match (&self.replay, schedule.seed) {
            (None, Some(seed)) => {
                // Two decimal places are enough to recover the exact number of seconds.
                let minutes = (schedule.seconds as f64 / 0.6).round() / 100.0;
                format!("scripts/chaos.sh --scenario {} --minutes {minutes} --seed {seed}", schedule.scenario)
            }
            (Some(file), _) => format!("scripts/chaos.sh --replay {}", file.display()),
            (None, None) => format!("scripts/chaos.sh --replay {}", self.out.join("schedule.yaml").display()),
        };
        command + &self.opensearch.map(|address| format!(" --opensearch {address}")).unwrap_or_default()
    }
}

fn print_line(line: &str) {
    println!("{line}");
}

/// A signal ends the run early; faults are still healed and the cluster removed.
fn on_signals(stop: &Arc<AtomicBool>) -> Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let (mut signals, stop) = (signal(kind)?, Arc::clone(stop));
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                println!("interrupted: healing all faults before exiting");
                stop.store(true, Ordering::Relaxed);
            }
        });
    }
    Ok(())
}

/// Removes an earlier run's results, so that they are not mistaken for this run's if it produces none.
fn remove_previous_results(out: &Path) -> Result<()> {
    for name in [REPORT, RECORD_FILE, FAILED_REQUESTS, POD_STATES] {
        let file = out.join(name);
        match std::fs::remove_file(&file) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error).context(file.display().to_string()),
            _ => {}
        }
    }
    let logs = out.join(LOGS);
    match std::fs::remove_dir_all(&logs) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error).context(logs.display().to_string()),
        _ => Ok(()),
    }
}

fn keep_logs(cluster: &Cluster, out: &Path) -> Result<()> {
    let logs = out.join(LOGS);
    std::fs::create_dir_all(&logs)?;
    for host in std::fs::read_dir(cluster.dir())?.flatten() {
        let log = host.path().join("log");
        if log.is_file() {
            std::fs::copy(&log, logs.join(host.file_name()))?;
        }
    }
    Ok(())
}

async fn run(options: &Options, schedule: &Schedule, stop: Arc<AtomicBool>) -> Result<bool> {
    let binary = |variable: &str, default: &str| std::env::var_os(variable).unwrap_or_else(|| default.into()).into();
    let sink = options.opensearch.map(|address| LogSink::new(address, schedule)).transpose()?;
    let name = options.name.clone();
    let cluster = Cluster { name, raftsman: binary("RAFTSMAN", "raftsman"), kubectl: binary("KUBECTL", "kubectl") };
    let (images, disks, clocks) = (options.images(), schedule.breaks_disks(), schedule.moves_clocks());
    let lab = Arc::new(Lab::new(cluster.clone(), clocks, options.out.join(LOGS))?);
    let up = Arc::clone(&lab);
    let started = tokio::task::spawn_blocking(move || up.up(&images, disks)).await?;
    let scratch = cluster.dir().join("podlogs");
    let recorded = match started {
        Ok(()) => run_schedule(Arc::clone(&lab), schedule, &scratch, sink, stop, print_line).await,
        Err(error) => Err(error.context("failed to start the cluster")),
    };
    if let Err(error) = keep_logs(&cluster, &options.out) {
        println!("failed to save the logs: {error:#}");
    }
    let outcome = recorded.and_then(|mut record| {
        // The report links to the cluster's logs only if the cluster stays.
        record.dashboard.take_if(|_| !options.keep);
        write_report(options, schedule, &record)
    });
    if options.keep {
        println!("keeping the cluster; remove it with `raftsman down --name {}`", cluster.name);
        return outcome;
    }
    let down = tokio::task::spawn_blocking(move || lab.down()).await?;
    outcome.and_then(|passed| down.map(|()| passed))
}

fn write_report(options: &Options, schedule: &Schedule, record: &RunRecord) -> Result<bool> {
    let results = check_all(record);
    let model = ReportModel::new(record, schedule, &results, options.replay_command(schedule));
    let report = options.out.join(REPORT);
    std::fs::write(&report, page(&model))?;
    std::fs::write(options.out.join(RECORD_FILE), serde_json::to_string_pretty(&SavedRun::from_model(&model))?)?;
    println!("\n{}\nreport: {}", summary(&model), report.display());
    std::fs::write(options.out.join(POD_STATES), pod_states_log(record))?;
    std::fs::write(options.out.join(FAILED_REQUESTS), failed_requests_log(record))?;
    Ok(model.passed())
}

/// Runs one scenario. Returns whether all checks passed.
async fn run_scenario(options: &Options, stop: Arc<AtomicBool>) -> Result<bool> {
    let schedule = options.schedule()?;
    let text = serde_yaml::to_string(&schedule).context("the schedule")?;
    std::fs::create_dir_all(&options.out).with_context(|| options.out.display().to_string())?;
    remove_previous_results(&options.out)?;
    std::fs::write(options.out.join("schedule.yaml"), text)?;
    println!(
        "{} faults in {} s; reproduce with: {}",
        schedule.steps.len(),
        schedule.seconds,
        options.replay_command(&schedule)
    );
    run(options, &schedule, stop).await
}

/// Runs every scenario once. Returns whether all checks passed.
async fn run_all_scenarios(options: &Options, stop: Arc<AtomicBool>) -> Result<bool> {
    if options.keep {
        bail!("--keep requires a single scenario, because each scenario starts its own cluster");
    }
    let mut passed = true;
    // Remove all old results up front, so that the final table has no stale runs even if this one is interrupted.
    scenarios().iter().try_for_each(|scenario| remove_previous_results(&options.out.join(scenario.name)))?;
    for scenario in scenarios() {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        println!("\n== {}: {}", scenario.name, scenario.about);
        let scenario_options =
            Options { scenario: scenario.name.to_owned(), out: options.out.join(scenario.name), ..options.clone() };
        // Continue with the other scenarios if one cannot be run.
        passed &= run_scenario(&scenario_options, Arc::clone(&stop)).await.unwrap_or_else(|error| {
            eprintln!("{}: {error:#}", scenario.name);
            false
        });
    }
    println!("\n{}", overall(&load_runs(std::slice::from_ref(&options.out))?));
    Ok(passed)
}

/// Loads the saved runs under these directories, recursively.
fn load_runs(dirs: &[PathBuf]) -> Result<Vec<SavedRun>> {
    let (mut runs, mut pending) = (Vec::new(), dirs.to_vec());
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(&dir).with_context(|| dir.display().to_string())?.flatten() {
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push(path);
            } else if entry.file_name() == RECORD_FILE {
                let text = std::fs::read_to_string(&path)?;
                runs.push(serde_json::from_str(&text).with_context(|| path.display().to_string())?);
            }
        }
    }
    if runs.is_empty() {
        bail!("no {RECORD_FILE} found in these directories; raftsman-chaos writes one to its --out directory");
    }
    Ok(runs)
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let options = Options::parse();
    if options.list {
        for scenario in scenarios() {
            println!("{:<14} {}", scenario.name, scenario.about);
        }
        return Ok(ExitCode::SUCCESS);
    }
    if !options.summary.is_empty() {
        println!("{}", overall(&load_runs(&options.summary)?));
        return Ok(ExitCode::SUCCESS);
    }
    if options.print {
        print!("{}", serde_yaml::to_string(&options.schedule()?).context("the schedule")?);
        return Ok(ExitCode::SUCCESS);
    }
    let stop = Arc::new(AtomicBool::new(false));
    on_signals(&stop)?;
    let all = options.scenario == ALL && options.replay.is_none();
    let passed = if all { run_all_scenarios(&options, stop).await } else { run_scenario(&options, stop).await };
    match passed {
        Ok(true) => Ok(ExitCode::SUCCESS),
        Ok(false) => Ok(ExitCode::FAILURE),
        Err(error) => {
            eprintln!("raftsman-chaos: {error:#}");
            Ok(ExitCode::from(3))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_startup_removes_previous_results() -> Result<()> {
        let scratch = tempfile::tempdir()?;
        let file = |name: &str| scratch.path().join(name);
        std::fs::create_dir(file(LOGS))?;
        for name in [REPORT, RECORD_FILE, "mine", "logs/m1"] {
            std::fs::write(file(name), "all hold")?;
        }
        let out = scratch.path().display().to_string();
        // An invalid cluster name.
        let args = ["raftsman-chaos", "--scenario", "short", "--name", "a_b", "--out", &out];
        let result = run_scenario(&Options::parse_from(args), Arc::default()).await;
        assert!(result.is_err_and(|error| format!("{error:#}").contains("a_b")));
        assert!(!file(REPORT).exists() && !file(RECORD_FILE).exists() && !file(LOGS).join("m1").exists());
        assert!(file("mine").exists());
        Ok(())
    }
}
