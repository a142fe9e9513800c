//! `raftsman chaos run`: one trial, with the faults of a scenario or with a generated schedule.

use super::bystanders;
use super::kinds::{FaultKind, ScheduleConfig, WARMUP_PERIOD};
use super::options::RunOptions;
use super::progress::say;
use super::results::{Results, check_files};
use super::scenario::Scenario;
use super::session::{Session, dry_run};
use super::step::Step;
use super::testbed::Testbed;
use super::trial::{self, Aim};
use crate::record::FaultSpan;
use anyhow::ensure;
use raftsman_local::command::ClusterFlags;
use std::process::ExitCode;
use std::time::Duration;

const DEFAULT_LENGTH: Duration = Duration::from_secs(180);
/// A run without `--for` grows up to this length, to reach every workload.
const MAX_DEFAULT_LENGTH: Duration = Duration::from_secs(15 * 60);

pub(super) async fn run(flags: &ClusterFlags, options: &RunOptions) -> anyhow::Result<ExitCode> {
    let test = &options.test;
    let scenario = test.scenario()?;
    check_files(test)?;

    let is_replay = !scenario.faults.is_empty();
    ensure!(!is_replay || test.fault.is_empty(), "--fault: the scenario lists its own faults; remove one or the other");
    let mut kinds = test.fault.clone();
    kinds.extend(scenario.faults.iter().map(|step| step.fault));

    let testbed = Testbed::open(flags, test, &kinds).await?;
    if kinds.is_empty() {
        kinds.extend(FaultKind::DEFAULT.into_iter().filter(|kind| testbed.supports(*kind)));
    }

    let mut steps =
        if is_replay { scenario.timed_faults(options.lasting, options.every) } else { Step::one_of_each(&kinds) };
    check_steps(&steps, &scenario, &testbed)?;
    if test.dry_run {
        return dry_run(testbed, &scenario, &steps).await.map(|()| ExitCode::SUCCESS);
    }

    let seed = (!is_replay).then(|| test.choose_seed());
    let mut length = options.length;
    let mut config = ScheduleConfig {
        kinds: kinds.clone(),
        length: length.unwrap_or(DEFAULT_LENGTH),
        fault_duration: options.lasting,
        interval: options.every,
    };
    if let Some(seed) = seed {
        // Fails before the manifests are applied.
        generate(&config, seed)?;
    } else {
        let fits = length.is_none_or(|length| steps.iter().all(|step| step.end() <= length));
        ensure!(fits, "--for: too short for the faults of the scenario");
    }

    if !test.yes {
        bystanders::confirm(&testbed, &scenario, &steps).await?;
    }

    let session = Session::start(testbed, scenario, &kinds).await?;
    let mut coverage = session.coverage();

    // Only now are the workloads known.
    if let Some(seed) = seed {
        let needed = config.length_to_cover(coverage.workload_count());
        config.length = *length.get_or_insert(needed.clamp(DEFAULT_LENGTH, MAX_DEFAULT_LENGTH));
        steps = generate(&config, seed)?;

        if config.length < needed {
            say(&format!("to be sure of every fault and workload, pass --for {}s", needed.as_secs_f64().ceil()));
        }
    }

    let result = trial::run(&session, &steps, length, if is_replay { Aim::Exact } else { Aim::Spread }).await?;
    for fault in &result.faults {
        coverage.add(fault);
    }

    let missed = missed_faults(&test.fault, is_replay, &result.record.faults);
    Results { command: "run", seed, result, coverage, missed, trials: 1, scenario: None }.publish(test)
}

/// The faults of `--fault` or of a scenario that never ran, each with the reason.
fn missed_faults(requested: &[FaultKind], is_replay: bool, spans: &[FaultSpan]) -> Vec<String> {
    let describe = |span: &FaultSpan| Some(format!("{}: {}", span.name(), span.skipped.as_ref()?));
    if is_replay {
        return spans.iter().filter_map(describe).collect();
    }

    let missed = |name: String| {
        let attempts: Vec<&FaultSpan> = spans.iter().filter(|span| span.name() == name).collect();
        match attempts.last() {
            None => Some(format!("{name}: the run ended first")),
            Some(last) if attempts.iter().all(|span| span.skipped.is_some()) => describe(last),
            Some(_) => None,
        }
    };
    requested.iter().map(|kind| kind.flag_name()).filter_map(missed).collect()
}

fn check_steps(steps: &[Step], scenario: &Scenario, testbed: &Testbed) -> anyhow::Result<()> {
    let hosts = testbed.access.hosts();
    for step in steps {
        let name = step.fault.flag_name();
        let needs_targets = step.fault.is_aimed() && !FaultKind::DEFAULT.contains(&step.fault);
        ensure!(
            !needs_targets || scenario.has_targets() || step.target.is_some(),
            "fault {name} needs targets; pass -f, -n, -l or --workload"
        );

        if let Some(host) = &step.host {
            ensure!(hosts.is_empty() || hosts.contains(host), "fault {name}: there is no host {host:?}");
        }
    }
    Ok(())
}

fn generate(config: &ScheduleConfig, seed: u64) -> anyhow::Result<Vec<Step>> {
    let period = config.fault_duration.saturating_add(config.interval);
    ensure!(period >= Duration::from_secs(1), "--lasting and --every: together they must be at least 1s");

    let steps = config.schedule(seed);
    ensure!(
        !steps.is_empty(),
        "--for {} s: too short for a fault of {} s that starts after {} s; raise it, or lower --lasting",
        config.length.as_secs(),
        config.fault_duration.as_secs(),
        WARMUP_PERIOD.as_secs()
    );
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_fault_that_never_ran_is_missed() {
        let span = |name: &str, skipped: Option<&str>| FaultSpan {
            kind: name.to_owned(),
            skipped: skipped.map(str::to_owned),
            ..FaultSpan::default()
        };
        let spans = [span("pod-kill", None), span("pod-kill", Some("no pod")), span("drain", Some("a budget"))];
        let requested = [FaultKind::PodKill, FaultKind::Drain, FaultKind::Loss];

        assert_eq!(missed_faults(&requested, false, &spans), ["drain: a budget", "loss: the run ended first"]);
        assert_eq!(missed_faults(&[], true, &spans), ["pod-kill: no pod", "drain: a budget"]);
        assert!(missed_faults(&[], false, &spans).is_empty());
    }
}
