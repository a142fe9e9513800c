//! Writes the result of a run: the terminal summary, the HTML report, JUnit and JSON.

use super::coverage::{Coverage, check_requested};
use super::options::TestOptions;
use super::trial::TrialResult;
use crate::measure::CheckResult;
use crate::record::FaultSpan;
use crate::report::{ReportModel, junit, page, summary};
use crate::schedule::Schedule;
use anyhow::Context;
use serde_json::{Value, json};
use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

/// The exit status if nothing failed, but a fault that the user asked for never ran.
const EXIT_INCOMPLETE: u8 = 3;

pub struct Results<'a> {
    /// The subcommand.
    pub command: &'static str,
    /// `None` if a scenario listed the faults.
    pub seed: Option<u64>,
    pub result: TrialResult,
    pub coverage: Coverage,
    /// The requested faults that never ran, each with the reason.
    pub missed: Vec<String>,
    pub trials: usize,
    /// The scenario file that was written.
    pub scenario: Option<&'a Path>,
}

impl Results<'_> {
    pub fn publish(&self, options: &TestOptions) -> anyhow::Result<ExitCode> {
        let result = &self.result;
        let mut checks = [result.checks.clone(), result.run_checks.clone(), self.coverage.checks()].concat();
        checks.extend(check_requested(&self.missed));

        let schedule = Schedule { scenario: self.command.to_owned(), seed: self.seed, seconds: 0, steps: Vec::new() };
        let mut model =
            ReportModel::new(&result.record, &schedule, &checks, rerun_command(std::env::args(), self.seed));
        model.outages = &result.outages;
        model.lost_writes = result.lost_writes.iter().map(|write| Duration::from_secs_f64(write.at_seconds)).collect();

        let write = |file: &Path, text: String| std::fs::write(file, text).with_context(|| file.display().to_string());
        write(&options.report, page(&model))?;
        if let Some(file) = &options.junit {
            write(file, junit(&model))?;
        }
        if let Some(file) = &options.json {
            write(file, format!("{:#}\n", self.json(&model)))?;
        }

        raftsman_client::outln!("\n{}\nreport: {}", summary(&model), options.report.display());
        if let Some(file) = self.scenario {
            let faults: Vec<&str> = result.record.faults.iter().map(FaultSpan::name).collect();
            raftsman_client::outln!("replay: {}", replay_command(std::env::args(), file, &faults));
        }

        Ok(match model.passed() {
            true => ExitCode::SUCCESS,
            false if self.missed.is_empty() || result.is_broken() => ExitCode::FAILURE,
            false => ExitCode::from(EXIT_INCOMPLETE),
        })
    }

    fn json(&self, model: &ReportModel<'_>) -> Value {
        let check = |check: &CheckResult| {
            let (Ok(detail) | Err(detail)) = &check.outcome;
            json!({ "name": check.name, "passed": check.outcome.is_ok(), "detail": detail })
        };
        let fault = |span: &FaultSpan| {
            json!({
                "fault": span.name(),
                "description": span.description,
                "startSeconds": span.started.as_secs_f64(),
                "endSeconds": span.healed.map(|healed| healed.as_secs_f64()),
                "skipped": span.skipped,
                "error": span.error,
            })
        };

        json!({
            "passed": model.passed(),
            "seed": self.seed,
            "checks": model.checks.iter().map(check).collect::<Value>(),
            "faults": model.record.faults.iter().map(fault).collect::<Value>(),
            "outages": model.outages,
            "lostWrites": self.result.lost_writes,
            "coverage": self.coverage,
            "trials": self.trials,
            "scenario": self.scenario.map(Path::to_string_lossy),
        })
    }
}

pub fn check_files(options: &TestOptions) -> anyhow::Result<()> {
    let files =
        [("--report", Some(&options.report)), ("--json", options.json.as_ref()), ("--junit", options.junit.as_ref())];
    for (flag, file) in files {
        if let Some(file) = file {
            check_writable(file).context(flag)?;
        }
    }
    Ok(())
}

/// Fails before the first fault if the report could not be written after the last. Changes no existing file.
pub fn check_writable(report: &Path) -> anyhow::Result<()> {
    let opened = match OpenOptions::new().write(true).create_new(true).open(report) {
        Ok(_) => std::fs::remove_file(report),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => OpenOptions::new().write(true).open(report).map(drop),
        Err(error) => Err(error),
    };
    opened.with_context(|| format!("{}: cannot write this file; name another", report.display()))
}

/// The command line that runs a saved scenario, with the flags that its faults need and a scenario cannot hold.
fn replay_command(mut args: impl Iterator<Item = String>, scenario: &Path, faults: &[&str]) -> String {
    let is_needed = |flag: &str| match flag {
        "--zone" => faults.contains(&"zone-loss"),
        "--member" => faults.contains(&"cluster-loss") || faults.contains(&"cluster-cut"),
        _ => matches!(flag, "--name" | "--dir" | "--kubeconfig" | "--via"),
    };

    let program = args.next().unwrap_or_default();
    let mut command = vec![program, "chaos".to_owned(), "run".to_owned(), scenario.display().to_string()];
    while let Some(arg) = args.next() {
        if is_needed(&arg) {
            command.push(arg);
            command.extend(args.next());
        } else if arg.split_once('=').is_some_and(|(flag, _)| is_needed(flag)) {
            command.push(arg);
        }
    }

    rerun_command(command.into_iter(), None)
}

/// The shell-quoted command line that repeats this run.
fn rerun_command(args: impl Iterator<Item = String>, seed: Option<u64>) -> String {
    let plain =
        |arg: &str| arg.chars().all(|character| character.is_ascii_alphanumeric() || "-_./:=,@%+".contains(character));
    let quoted = |arg: String| {
        if plain(&arg) && !arg.is_empty() { arg } else { format!("'{}'", arg.replace('\'', r"'\''")) }
    };
    let mut command: Vec<String> = args.map(quoted).collect();
    let has_seed = command.iter().any(|arg| arg == "--seed" || arg.starts_with("--seed="));
    command.extend(seed.filter(|_| !has_seed).map(|seed| format!("--seed {seed}")));
    command.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_is_checked_without_changing_anything() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let new = dir.path().join("new.html");
        let old = dir.path().join("old.html");
        std::fs::write(&old, "earlier run")?;
        check_writable(&new)?;
        check_writable(&old)?;
        assert!(!new.exists());
        assert_eq!(std::fs::read_to_string(old)?, "earlier run");
        assert!(check_writable(dir.path()).is_err() && check_writable(&new.join("report.html")).is_err());
        Ok(())
    }

    #[test]
    fn a_replay_reaches_the_same_cluster() {
        let args =
            "raftsman|chaos|--name=b|explore|--via|ssh {name}|--for|1m|--zone|a=n1".split('|').map(str::to_owned);
        assert_eq!(
            replay_command(args, Path::new("a b.yaml"), &["node-loss"]),
            "raftsman chaos run 'a b.yaml' --name=b --via 'ssh {name}'"
        );
    }

    #[test]
    fn rerun_command_is_quoted_and_includes_seed() {
        let rerun = |line: &[&str]| rerun_command(line.iter().map(|arg| (*arg).to_owned()), Some(7));
        assert_eq!(
            rerun(&["raftsman", "chaos", "run", "--probe", "http://a/?b=1&c=it's"]),
            r"raftsman chaos run --probe 'http://a/?b=1&c=it'\''s' --seed 7"
        );
        assert_eq!(rerun(&["raftsman", "--seed=3"]), "raftsman --seed=3");
    }
}
