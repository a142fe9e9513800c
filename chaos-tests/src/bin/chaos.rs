//! `raftsman-chaos`: injects faults into a local cluster of real processes, with workloads, invariant checks and a
//! report.
//!
//! `RAFTSMAN` and `KUBECTL` override the binaries on the PATH.

use anyhow::{Context, Result, bail};
use clap::Parser;
use raftsman_chaos_tests::checks::{invariant_names, unexercised_invariants};
use raftsman_chaos_tests::cluster::Cluster;
use raftsman_chaos_tests::endurance::Endurance;
use raftsman_chaos_tests::lab::Lab;
use raftsman_chaos_tests::report::{RECORD_FILE, SavedRun, overall};
use raftsman_chaos_tests::results::{LOGS, keep_logs, remove_previous_results, write_report, write_schedule};
use raftsman_chaos_tests::runner::{Load, run_schedule};
use raftsman_chaos_tests::schedule::{Schedule, endurance_rounds, find, generate, scenarios};
use raftsman_chaos_tests::workloads::{LogSink, Workload};
use raftsman_chaos_tests::{environment, interrupt};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The scenario name that runs every scenario in turn.
const ALL: &str = "all";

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
    /// Run rounds of faults on one cluster for about this many minutes in total, and check the hosts for leaks
    #[arg(long, value_name = "MINUTES", value_parser = clap::value_parser!(u64).range(10..=1440))]
    #[arg(conflicts_with_all = ["minutes", "scenario", "replay", "print", "opensearch"])]
    endurance: Option<u64>,
    /// List the scenarios and exit
    #[arg(long)]
    list: bool,
    /// Print the schedule and exit
    #[arg(long)]
    print: bool,
    /// Run the schedule in this file instead of generating one from a seed
    #[arg(long, value_name = "FILE", conflicts_with_all = ["minutes", "scenario", "seed"])]
    replay: Option<PathBuf>,
    /// Summarize the runs under these directories in one table and exit
    #[arg(long, value_name = "DIR", num_args = 1..)]
    summary: Vec<PathBuf>,
    /// With --summary: fail unless every run passed and every invariant was exercised by some run
    #[arg(long, requires = "summary")]
    require_coverage: bool,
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
    /// Multiply the API clients' pauses by this factor, so that the workloads do not saturate a small machine.
    /// At most 5, because the checks count a pause as part of an outage
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=5))]
    pause_factor: u32,
    /// Add this to the time limits on recovery from a fault, which are set for the optimized build
    #[arg(long, value_name = "SECONDS", default_value_t = 0, conflicts_with = "endurance")]
    slack: u32,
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

        Ok(generate(scenario, self.seed(), (self.minutes * 60.0).round() as u64))
    }

    fn seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
    }

    fn images(&self) -> PathBuf {
        self.image_dir.clone().unwrap_or_else(environment::image_dir)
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
        command + &self.run_flags()
    }

    /// The flags that change the load or the checks, each after a space.
    fn run_flags(&self) -> String {
        let opensearch = self.opensearch.map(|address| format!(" --opensearch {address}"));
        let pauses = (self.pause_factor != 1).then(|| format!(" --pause-factor {}", self.pause_factor));
        let slack = (self.slack != 0).then(|| format!(" --slack {}", self.slack));

        [opensearch, pauses, slack].into_iter().flatten().collect()
    }
}

fn print_line(line: &str) {
    println!("{line}");
}

/// What each host gets of its own, so that a fault can change it.
struct PerHost {
    disks: bool,
    clocks: bool,
}

/// Starts a cluster. If that fails, the cluster is disposed of.
async fn start_cluster(options: &Options, PerHost { disks, clocks }: PerHost) -> Result<Arc<Lab>> {
    let binary = |variable: &str, default: &str| std::env::var_os(variable).unwrap_or_else(|| default.into()).into();
    let name = options.name.clone();
    let cluster = Cluster { name, raftsman: binary("RAFTSMAN", "raftsman"), kubectl: binary("KUBECTL", "kubectl") };
    let lab = Arc::new(Lab::new(cluster, clocks, options.out.join(LOGS))?);

    let up = Arc::clone(&lab);
    let images = options.images();
    if let Err(error) = tokio::task::spawn_blocking(move || up.up(&images, disks)).await? {
        if let Err(error) = dispose_of_cluster(options, lab).await {
            println!("failed to remove the cluster: {error:#}");
        }
        return Err(error.context("failed to start the cluster"));
    }

    Ok(lab)
}

/// Saves the hosts' logs, and removes the cluster unless it is to be kept.
async fn dispose_of_cluster(options: &Options, lab: Arc<Lab>) -> Result<()> {
    if let Err(error) = keep_logs(&lab.cluster, &options.out) {
        println!("failed to save the logs: {error:#}");
    }
    if options.keep {
        println!("keeping the cluster; remove it with `raftsman down --name {}`", lab.cluster.name);
        return Ok(());
    }
    tokio::task::spawn_blocking(move || lab.down()).await?
}

/// Runs one scenario. Returns whether all checks passed.
async fn run_scenario(options: &Options, stop: Arc<AtomicBool>) -> Result<bool> {
    let schedule = options.schedule()?;
    let rerun_command = options.replay_command(&schedule);
    remove_previous_results(&options.out)?;
    write_schedule(&options.out, &schedule)?;
    println!("{} faults in {} s; reproduce with: {rerun_command}", schedule.steps.len(), schedule.seconds);
    let sink = options.opensearch.map(|address| LogSink::new(address, &schedule)).transpose()?;
    let extra = Vec::from_iter(sink.map(|sink| Arc::new(sink) as Arc<dyn Workload>));
    let lab =
        start_cluster(options, PerHost { disks: schedule.breaks_disks(), clocks: schedule.moves_clocks() }).await?;
    let scratch = lab.cluster.dir().join("podlogs");
    let load = Load { extra, think_time_factor: options.pause_factor, request_pause_factor: options.pause_factor };
    let recorded = run_schedule(Arc::clone(&lab), &schedule, &scratch, load, stop, print_line).await;
    let checks = recorded.and_then(|mut record| {
        record.slack = Duration::from_secs(options.slack.into());

        // The report links to the cluster's logs only if the cluster stays.
        record.dashboard.take_if(|_| !options.keep);
        write_report(&options.out, &schedule, &record, Vec::new(), rerun_command, print_line)
    });
    let disposed = dispose_of_cluster(options, lab).await;
    let passed = checks?.iter().all(|check| check.outcome.is_ok());
    disposed.map(|()| passed)
}

/// Runs rounds of faults on one cluster for about `minutes` in total. Returns whether all checks passed.
async fn run_endurance(options: &Options, minutes: u64, stop: Arc<AtomicBool>) -> Result<bool> {
    let deadline = Instant::now() + Duration::from_secs(minutes * 60);
    let seed = options.seed();
    let rounds = endurance_rounds(seed, minutes);
    let rerun_command = format!("scripts/chaos.sh --endurance {minutes} --seed {seed}{}", options.run_flags());
    let out = options.out.as_path();

    remove_previous_results(out)?;
    std::fs::create_dir_all(out).with_context(|| out.display().to_string())?;
    println!("reproduce with: {rerun_command}");

    let lab = start_cluster(options, PerHost { disks: true, clocks: false }).await?;
    let run = Endurance {
        lab: &lab,
        rounds: &rounds,
        deadline,
        pause_factor: options.pause_factor,
        out,
        rerun_command: &rerun_command,
        stop: &stop,
        log: print_line,
    };

    let passed = run.run().await;
    let disposed = dispose_of_cluster(options, lab).await;
    passed.and_then(|passed| disposed.map(|()| passed))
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
    let mut runs = Vec::new();
    let mut pending = dirs.to_vec();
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

/// Names the invariants that no run exercised. A failed run fails this too, because a violation may be a missing measurement.
fn report_coverage(runs: &[SavedRun]) -> ExitCode {
    let verdicts: Vec<_> = runs.iter().flat_map(|run| &run.verdicts).cloned().collect();
    let unexercised = unexercised_invariants(&verdicts);
    let total = invariant_names().len();
    let failed_runs = runs.iter().filter(|run| !run.passed()).count();

    println!();
    for name in &unexercised {
        println!("NO DATA {name}");
    }
    println!(
        "{} of {total} invariants exercised, {failed_runs} of {} runs failed",
        total - unexercised.len(),
        runs.len()
    );

    if !unexercised.is_empty() {
        eprintln!(
            "raftsman-chaos: no run fully exercised the invariants marked NO DATA; add a run or a fault that does"
        );
    }
    if unexercised.is_empty() && failed_runs == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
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
        let runs = load_runs(&options.summary)?;
        println!("{}", overall(&runs));
        return Ok(if options.require_coverage { report_coverage(&runs) } else { ExitCode::SUCCESS });
    }

    if options.print {
        print!("{}", serde_yaml::to_string(&options.schedule()?).context("the schedule")?);
        return Ok(ExitCode::SUCCESS);
    }

    let stop = interrupt::install()?;

    let passed = match options.endurance {
        Some(minutes) => run_endurance(&options, minutes, stop).await,
        None if options.scenario == ALL => run_all_scenarios(&options, stop).await,
        None => run_scenario(&options, stop).await,
    };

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
    use raftsman_chaos_tests::results::REPORT;

    fn parse(line: &str) -> Result<Options, clap::Error> {
        Options::try_parse_from(["raftsman-chaos"].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn replay_rejects_options_that_it_would_ignore() {
        assert!(parse("--replay schedule.yaml").is_ok());
        for option in ["--seed 1", "--scenario power", "--minutes 5"] {
            assert!(parse(&format!("--replay schedule.yaml {option}")).is_err(), "{option}");
        }
    }

    #[test]
    fn rerun_command_repeats_the_options_that_affect_the_result() -> Result<()> {
        let line = "--scenario power --minutes 2 --seed 7 --pause-factor 3 --slack 4";
        let options = parse(line)?;

        assert_eq!(options.replay_command(&options.schedule()?), format!("scripts/chaos.sh {line}"));
        Ok(())
    }

    #[test]
    fn endurance_rejects_a_short_duration_and_options_that_it_would_ignore() {
        assert!(parse("--endurance 120 --seed 1").is_ok_and(|options| options.endurance == Some(120)));
        for line in ["--endurance 9", "--endurance 2h", "--endurance 60 --minutes 5", "--endurance 60 --scenario power"]
        {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[tokio::test]
    async fn failed_startup_removes_previous_results() -> Result<()> {
        let scratch = tempfile::tempdir()?;
        let file = |name: &str| scratch.path().join(name);
        std::fs::create_dir(file(LOGS))?;
        std::fs::create_dir(file("round-001"))?;
        for name in [REPORT, RECORD_FILE, "mine", "logs/m1", "round-001/record.json"] {
            std::fs::write(file(name), "all hold")?;
        }

        let out = scratch.path().display().to_string();
        // An invalid cluster name.
        let args = ["raftsman-chaos", "--scenario", "short", "--name", "a_b", "--out", &out];
        let result = run_scenario(&Options::parse_from(args), Arc::default()).await;

        assert!(result.is_err_and(|error| format!("{error:#}").contains("a_b")));
        assert!(!file(REPORT).exists() && !file(RECORD_FILE).exists() && !file(LOGS).join("m1").exists());
        assert!(file("mine").exists() && !file("round-001/record.json").exists());
        Ok(())
    }
}
