//! `raftsman chaos run`: one trial, with the faults of a scenario or with a generated schedule.

use super::bystanders;
use super::kinds::{FaultKind, ScheduleConfig, WARMUP_PERIOD};
use super::options::RunOptions;
use super::results::{Results, check_files};
use super::scenario::Scenario;
use super::session::{Session, dry_run};
use super::step::Step;
use super::testbed::Testbed;
use super::trial;
use anyhow::ensure;
use raftsman_local::command::ClusterFlags;
use std::process::ExitCode;
use std::time::Duration;

const DEFAULT_LENGTH: Duration = Duration::from_secs(180);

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
    if let Some(seed) = seed {
        steps = generate(options, &kinds, *length.get_or_insert(DEFAULT_LENGTH), seed)?;
    }
    let fits = length.is_none_or(|length| steps.iter().all(|step| step.end() <= length));
    ensure!(fits, "--for: too short for the faults of the scenario");

    if !test.yes {
        bystanders::confirm(&testbed, &scenario, &steps).await?;
    }

    let session = Session::start(testbed, scenario, &kinds).await?;
    let result = trial::run(&session, &steps, length).await?;
    Results { command: "run", seed, result, trials: 1, scenario: None }.publish(test)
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

fn generate(options: &RunOptions, kinds: &[FaultKind], length: Duration, seed: u64) -> anyhow::Result<Vec<Step>> {
    let period = options.lasting.saturating_add(options.every);
    ensure!(period >= Duration::from_secs(1), "--lasting and --every: together they must be at least 1s");

    let config =
        ScheduleConfig { kinds: kinds.to_vec(), length, fault_duration: options.lasting, interval: options.every };
    let steps = config.schedule(seed);
    ensure!(
        !steps.is_empty(),
        "--for {} s: too short for a fault of {} s that starts after {} s; raise it, or lower --lasting",
        length.as_secs(),
        options.lasting.as_secs(),
        WARMUP_PERIOD.as_secs()
    );
    Ok(steps)
}
