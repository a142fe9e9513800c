//! `raftsman chaos explore`: runs trials until one fails, shrinks it, and writes it as a scenario.

use super::bystanders;
use super::coverage::Coverage;
use super::finding;
use super::hosts::HostAccess;
use super::kinds::FaultKind;
use super::maintenance;
use super::options::ExploreOptions;
use super::progress::say;
use super::results::{Results, check_files, check_writable};
use super::scenario::{Limits, Scenario};
use super::search::{Search, reductions};
use super::session::{Session, dry_run};
use super::step::Step;
use super::testbed::Testbed;
use super::trial::{self, Aim, RECOVERY_TIMEOUT, TrialResult};
use crate::measure::{CheckResult, NOT_EXERCISED};
use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use raftsman_local::command::ClusterFlags;
use raftsman_util::error::error_chain;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const DEFAULT_LASTING: Duration = Duration::from_secs(12);
const OUTAGE_MARGIN: Duration = Duration::from_secs(4);

pub(super) async fn run(flags: &ClusterFlags, options: &ExploreOptions) -> anyhow::Result<ExitCode> {
    let test = &options.test;
    let scenario = Scenario { faults: Vec::new(), ..test.scenario()? };
    ensure!(scenario.has_targets(), "explore needs targets; pass -f, -n, -l or --workload");
    check_options(options)?;

    let testbed = Testbed::open(flags, test, &test.fault).await?;
    let kinds = if test.fault.is_empty() { default_kinds(&testbed) } else { test.fault.clone() };
    if test.dry_run {
        return dry_run(testbed, &scenario, &Step::one_of_each(&kinds)).await.map(|()| ExitCode::SUCCESS);
    }

    if !test.yes {
        bystanders::confirm(&testbed, &scenario, &Step::one_of_each(&kinds)).await?;
    }

    let lasting = options.lasting.unwrap_or(default_lasting(&scenario.limits));
    let session = Session::start(testbed, scenario, &kinds).await?;
    let search =
        Search::new(&kinds, &session.targets, lasting).with_dependencies(session.dependencies.iter().flatten());

    let seed = test.choose_seed();
    let log = TrialLog { coverage: session.coverage(), ..TrialLog::default() };
    let mut explorer = Explorer { session: &session, options, log, aborted: None };
    let (mut result, failing) = match explorer.search(&search, seed).await {
        Ok(outcome) => outcome,
        Err(error) => {
            let Some(mut result) = explorer.aborted.take() else { return Err(error) };
            result.run_checks.push(CheckResult {
                name: "the search was completed".to_owned(),
                outcome: Err(error_chain(error.as_ref())),
            });
            (result, None)
        }
    };

    let mut saved = None;
    if let Some(mut faults) = failing {
        let note = match explorer.shrink(&mut faults, &mut result).await {
            Ok(()) => format!("the smallest schedule found to fail: {}", describe(&faults)),
            Err(error) => format!(
                "shrinking stopped early: {}. A trial failed during {}, which need not be the cause",
                error_chain(error.as_ref()),
                describe(&faults)
            ),
        };
        explorer.log.note(note);

        let faults = finding::with_roles(&faults, &result.faults, &session.targets);
        Scenario { faults, ..session.scenario.clone() }.write(&options.save).context("--save")?;
        saved = Some(options.save.as_path());
    }

    let TrialLog { notes, trials, coverage, missed, .. } = explorer.log;
    result.record.notes = notes;

    Results { command: "explore", seed: Some(seed), result, coverage, missed, trials, scenario: saved }.publish(test)
}

fn check_options(options: &ExploreOptions) -> anyhow::Result<()> {
    check_files(&options.test)?;
    check_writable(&options.save).context("--save")?;
    if let (Some(input), Ok(output)) = (&options.test.file, options.save.canonicalize()) {
        ensure!(input.canonicalize().ok() != Some(output), "--save would overwrite the scenario; name another file");
    }

    ensure!(options.lasting != Some(Duration::ZERO), "--lasting: must be longer than 0s");
    Ok(())
}

/// A fault must outlast the allowed outage, or an application that merely waits for its end would pass. A request that
/// hangs fails only if it also times out before that end.
fn default_lasting(limits: &Limits) -> Duration {
    let allowed_outage = limits.outage.unwrap_or_default().0;

    DEFAULT_LASTING.max(allowed_outage + limits.request_timeout() + OUTAGE_MARGIN)
}

/// The faults of pods and nodes. Those that can destroy data must be requested outside a local cluster.
fn default_kinds(testbed: &Testbed) -> Vec<FaultKind> {
    let is_local = matches!(testbed.access, HostAccess::Local(_));
    let is_default = |kind: &FaultKind| kind.is_aimed() && testbed.supports(*kind) && (is_local || !kind.needs_disk());
    FaultKind::value_variants().iter().copied().filter(is_default).collect()
}

fn describe(steps: &[Step]) -> String {
    let describe_step = |step: &Step| match (&step.target, &step.peer) {
        (Some(target), Some(peer)) => format!("{} of {target} from {peer}", step.fault.flag_name()),
        (Some(target), None) => format!("{} of {target}", step.fault.flag_name()),
        (None, _) => step.fault.flag_name(),
    };
    steps.iter().map(describe_step).collect::<Vec<_>>().join(" + ")
}

#[derive(Default)]
struct TrialLog {
    trials: usize,
    notes: Vec<String>,
    hit_targets: bool,
    coverage: Coverage,
    /// The requested faults that a search without a finding never ran.
    missed: Vec<String>,
    /// The names of the faults that were injected.
    injected: BTreeSet<String>,
    /// Why a fault was last skipped or refused, by its name.
    refusals: BTreeMap<String, String>,
}

impl TrialLog {
    fn note(&mut self, note: String) {
        say(&note);
        self.notes.push(note);
    }

    fn add(&mut self, steps: &[Step], result: &TrialResult) {
        self.trials += 1;
        for fault in &result.faults {
            self.hit_targets |= !fault.pods.is_empty();
            self.coverage.add(fault);
        }

        let mut verdict = "passed".to_owned();
        for span in &result.record.faults {
            if let Some(reason) = span.error.as_ref().or(span.skipped.as_ref()) {
                verdict = format!("incomplete: {reason}");
                self.refusals.insert(span.name().to_owned(), reason.clone());
            } else {
                self.injected.insert(span.name().to_owned());
            }
        }
        if let Some(check) = result.failed_checks().next() {
            verdict = format!("BROKEN: {}", check.name);
        }

        self.note(format!("trial {}, {}: {verdict}", self.trials, describe(steps)));
    }
}

struct Explorer<'a> {
    session: &'a Session,
    options: &'a ExploreOptions,
    log: TrialLog,
    /// The trial after which no other could run.
    aborted: Option<TrialResult>,
}

impl Explorer<'_> {
    /// Fails if no further trial can run. A check that fails without faults must not be blamed on one.
    async fn run_trial(&mut self, steps: &[Step]) -> anyhow::Result<TrialResult> {
        let result = trial::run(self.session, steps, None, Aim::Exact).await?;
        let unrecovered = result.record.recovery_checks.iter().find(|check| check.after.is_none());
        let broken_baseline = result.failed_checks().next().filter(|_| steps.is_empty());

        let reason = if self.session.interrupt.is_set() {
            "the run was interrupted".to_owned()
        } else if let Some(check) = unrecovered {
            format!("the cluster did not recover: {}", check.last_error)
        } else if let Some(CheckResult { name, outcome: Err(reason) }) = broken_baseline {
            format!("the check {name:?} fails without any fault: {reason}")
        } else {
            return Ok(result);
        };

        self.aborted = Some(result);
        bail!("{reason}")
    }

    async fn check_baseline(&mut self) -> anyhow::Result<()> {
        self.run_trial(&[]).await.map(drop)
    }

    async fn try_faults(&mut self, steps: &[Step]) -> anyhow::Result<TrialResult> {
        let result = self.run_trial(steps).await?;
        self.log.add(steps, &result);
        Ok(result)
    }

    /// Returns the trial that failed with its faults, or else the one with the most failed requests.
    async fn search(&mut self, search: &Search, seed: u64) -> anyhow::Result<(TrialResult, Option<Vec<Step>>)> {
        let start = Instant::now();
        let mut rng = StdRng::seed_from_u64(seed);
        let planned = search.planned(self.session.scenario.checks_data());
        ensure!(!planned.is_empty(), "none of the faults applies to a running target; see --dry-run");
        self.check_baseline().await?;

        let failures =
            |result: &TrialResult| result.record.requests.iter().filter(|request| request.error.is_some()).count();
        let mut worst = TrialResult::default();
        for steps in planned.into_iter().chain(std::iter::repeat_with(|| search.random(&mut rng))) {
            let result = self.try_faults(&steps).await?;
            if result.failed_checks().next().is_some() {
                return Ok((result, Some(steps)));
            }

            if failures(&result) >= failures(&worst) {
                worst = result;
            }
            if start.elapsed() >= self.options.budget {
                break;
            }
        }

        self.log.note("no trial failed; the report shows the one with the most failed requests".to_owned());
        worst.run_checks = self.check_search(&search.kinds);
        Ok((worst, None))
    }

    /// Replaces a failed trial with the smallest part of it that fails too. A loss of writes must remain one.
    async fn shrink(&mut self, steps: &mut Vec<Step>, failed: &mut TrialResult) -> anyhow::Result<()> {
        let mut is_healthy = false;
        for smaller in reductions(steps) {
            say(&format!("shrinking to {}", describe(&smaller)));
            if !is_healthy {
                self.restore().await?;
            }

            let result = self.try_faults(&smaller).await?;
            is_healthy = result.failed_checks().next().is_none();
            if !is_healthy && (failed.lost_writes.is_empty() || !result.lost_writes.is_empty()) {
                *steps = smaller;
                *failed = result;
                break;
            }
        }
        Ok(())
    }

    /// Restarts the targets if the application stays broken, provided that the user allows rolling restarts.
    async fn restore(&mut self) -> anyhow::Result<()> {
        let Session { injector, interrupt, .. } = self.session;
        let requested = &self.options.test.fault;
        let may_restart = requested.is_empty() || requested.contains(&FaultKind::RollingRestart);

        if may_restart && self.session.settle(Duration::ZERO).await.is_err() && !interrupt.is_set() {
            say("the application is still broken; restarting its workloads");
            let step = Step { fault: FaultKind::RollingRestart, ..Step::default() };
            let candidates = injector.candidates(&step, None).await?;
            let allowed = candidates.iter().filter(|candidate| candidate.objection.is_none());
            let pods: Vec<_> = allowed.flat_map(|candidate| &candidate.pods).cloned().collect();
            let workloads: BTreeSet<_> = pods.iter().map(|pod| pod.workload()).collect();

            for workload in &workloads {
                maintenance::restart(&injector.inventory, workload).await?;
                let rollout = maintenance::wait_for_rollout(&injector.inventory, workload);
                interrupt.or_cancel(rollout).await.context("the run was interrupted")??;
            }

            let termination = maintenance::wait_for_termination(&injector.testbed.api, &pods);
            interrupt.or_cancel(termination).await.context("the run was interrupted")??;
            self.session.settle(RECOVERY_TIMEOUT).await?;
        }
        self.check_baseline().await
    }

    /// What a search without a finding has shown, and what it has not.
    fn check_search(&mut self, kinds: &[FaultKind]) -> Vec<CheckResult> {
        let log = &mut self.log;
        let mut checks = Vec::new();
        if kinds.iter().any(|kind| kind.is_aimed()) {
            let outcome = log.hit_targets.then(|| format!("{} trials", log.trials));
            let outcome = outcome.ok_or_else(|| "none was hit; see --dry-run".to_owned());
            checks.push(CheckResult { name: "faults hit the targets".to_owned(), outcome });
        }

        let untried = kinds.iter().map(|kind| kind.flag_name()).filter(|name| !log.injected.contains(name));
        let reason = |name: &str| log.refusals.get(name).map_or("no time or no target", String::as_str);
        let untried: Vec<String> = untried.map(|name| format!("{name}: {}", reason(&name))).collect();

        if !self.options.test.fault.is_empty() {
            log.missed = untried;
        } else if !untried.is_empty() {
            let outcome = Ok(format!("{NOT_EXERCISED}: {}", untried.join("; ")));
            checks.push(CheckResult { name: "every fault was tried".to_owned(), outcome });
        }
        checks
    }
}

#[cfg(test)]
mod tests {
    use super::super::step::Time;
    use super::*;

    #[test]
    fn a_fault_outlasts_the_allowed_outage_and_a_request_that_hangs() {
        let seconds = |count| Some(Time(Duration::from_secs(count)));
        let limits = Limits { outage: seconds(7), timeout: seconds(6), ..Limits::default() };

        assert_eq!(default_lasting(&limits), Duration::from_secs(17));
        assert_eq!(default_lasting(&Limits::default()), DEFAULT_LASTING);
    }
}
