//! The schedules of an endurance run's rounds. Pure.

use super::scenarios::ENDURANCE;
use super::{FaultSpec, HostSelector, Schedule, Step, generate};
use std::time::Duration;

/// The master and the node that no fault restarts, so that their leaks accumulate.
pub const SPARED_HOSTS: [&str; 2] = [SPARED_MASTER, SPARED_NODE];
pub const SPARED_MASTER: &str = "m1";
const SPARED_NODE: &str = "n1";

/// Bounds the size of a round's record, and the time to check it.
const MAX_ROUND_SECONDS: u64 = 300;
/// Leaves time for faults before the closing stall.
const MIN_ROUND_SECONDS: u64 = 2 * CLOSING_SECONDS;
/// One round to warm up, and one for each quarter. Rounds are shortened so that this many fit.
const PREFERRED_ROUNDS: u64 = 5;
/// One round to warm up, and two to compare.
const MIN_ROUNDS: u32 = 3;
/// Estimates of the time without faults: to start the cluster, and to set up, check, clean up and measure a round.
const STARTUP_SECONDS: u64 = 60;
const ROUND_OVERHEAD_SECONDS: u64 = 100;
/// By how much the last round may be expected to exceed the run's length.
const MAX_OVERRUN: Duration = Duration::from_secs(60);
/// From a transfer of leadership to the fault that hits the new leader: long enough for that to count as isolated.
const TRANSFER_LEAD_MS: u64 = 7_000;
/// The end of a round, in which the hosts recover and then the leader's disk stalls with no other fault nearby.
const CLOSING_SECONDS: u64 = 40;
/// From the start of that stall to the end of the round.
const CLOSING_STALL_SECONDS: u64 = 10;

/// The rounds for a run of `minutes`. They depend only on the arguments. Their faults alone fill the run, so
/// [`should_start_round`] ends it before the last one.
pub fn endurance_rounds(seed: u64, minutes: u64) -> Vec<Schedule> {
    let total = minutes * 60;
    let per_round = total.saturating_sub(STARTUP_SECONDS) / PREFERRED_ROUNDS;
    let seconds = per_round.saturating_sub(ROUND_OVERHEAD_SECONDS).clamp(MIN_ROUND_SECONDS, MAX_ROUND_SECONDS);
    (0..total.div_ceil(seconds)).map(|number| round(seed.wrapping_add(number), seconds)).collect()
}

/// Whether another round starts after `completed` rounds that took `spent` in total. `available` is the time that the
/// run had left before its first round.
pub fn should_start_round(completed: u32, spent: Duration, available: Duration) -> bool {
    completed < MIN_ROUNDS || spent + spent / completed <= available + MAX_OVERRUN
}

fn transfer(at_ms: u64, to: &str) -> Step {
    Step { at_ms, for_ms: 1_000, fault: FaultSpec::Transfer { who: HostSelector::new(to) } }
}

/// The target of a fault that restarts a host's process. Lists only the faults of [`ENDURANCE`].
fn restarted_host(fault: &mut FaultSpec) -> Option<&mut HostSelector> {
    match fault {
        FaultSpec::Kill { who } | FaultSpec::Terminate { who } | FaultSpec::HostLoss { who } => Some(who),
        FaultSpec::PowerCut { who } => who.first_mut(),
        _ => None,
    }
}

fn round(seed: u64, seconds: u64) -> Schedule {
    let mut schedule = generate(&ENDURANCE, seed, seconds.saturating_sub(CLOSING_SECONDS));

    let mut transfers = Vec::new();
    for step in &mut schedule.steps {
        let Some(host) = restarted_host(&mut step.fault) else { continue };
        let (master, node) = if step.at_ms.is_multiple_of(2) { ("m2", "n2") } else { ("m3", "n3") };
        let substitute = match host.0.as_str() {
            SPARED_MASTER => master,
            SPARED_NODE => node,
            // The spared master may be the leader.
            "leader" => {
                transfers.push(transfer(step.at_ms, master));
                step.at_ms += TRANSFER_LEAD_MS;
                master
            }
            _ => continue,
        };
        *host = HostSelector::new(substitute);
    }

    schedule.steps.extend(transfers);
    schedule.steps.push(Step {
        at_ms: seconds.saturating_sub(CLOSING_STALL_SECONDS) * 1000,
        for_ms: (1 + seed % 5) * 1000,
        fault: FaultSpec::HungDisk { who: HostSelector::new("leader") },
    });
    schedule.steps.sort_by_key(|step| step.at_ms);

    // The seed alone does not yield these steps.
    Schedule { seed: None, seconds, ..schedule }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_ends_on_time_but_not_before_rounds_can_be_compared() {
        // The number of rounds and the run's minutes, if each round takes `overhead` seconds besides its faults.
        let run = |minutes: u64, overhead: u64| {
            let available = Duration::from_secs(minutes * 60 - STARTUP_SECONDS);
            let mut completed = 0;
            let mut spent = Duration::ZERO;
            for round in endurance_rounds(1, minutes) {
                if !should_start_round(completed, spent, available) {
                    break;
                }
                completed += 1;
                spent += Duration::from_secs(round.seconds + overhead);
            }
            (completed, (STARTUP_SECONDS + spent.as_secs()) / 60)
        };

        assert_eq!([run(10, 100), run(20, 100), run(120, 100)], [(3, 10), (5, 20), (18, 121)]);
        assert_eq!([run(10, 30), run(120, 30), run(120, 300)], [(5, 10), (21, 116), (12, 121)]);
        assert_eq!(run(10, 300), (3, 20));
    }

    #[test]
    fn rounds_are_short_and_depend_only_on_the_arguments() {
        let lengths = |minutes| endurance_rounds(1, minutes).iter().map(|round| round.seconds).collect::<Vec<_>>();
        assert_eq!((lengths(10), lengths(120)), (vec![80; 8], vec![300; 24]));
        let rounds = endurance_rounds(1, 120);
        assert_eq!(rounds, endurance_rounds(1, 120));
        assert_ne!(rounds[0], rounds[1]);
    }

    #[test]
    fn spared_hosts_get_only_faults_that_keep_their_processes() {
        let harmless = ["pause", "hung-disk", "transfer", "partition", "flap", "unplug", "loss", "duplicate", "delay"];
        let mut restarts = 0;
        for step in endurance_rounds(7, 1440).into_iter().flat_map(|round| round.steps) {
            let kind = step.fault.kind();
            let hits_pod = ["supervisor", "guard", "container"].iter().any(|process| kind.ends_with(process));
            if hits_pod || kind == "slow-link" || harmless.contains(&kind.as_str()) {
                continue;
            }

            let fault = serde_json::to_value(&step.fault).unwrap();
            let target = fault["who"].to_string();
            assert!(["m2", "m3", "n2", "n3"].contains(&target.trim_matches(['[', '"', ']'])), "{fault}");
            restarts += 1;
        }

        assert!(restarts > 100);
    }

    #[test]
    fn stalls_are_brief_and_each_round_ends_with_an_isolated_one() {
        let mut stalls = 0;
        for round in endurance_rounds(3, 120) {
            let (last, others) = round.steps.split_last().unwrap();
            assert!(matches!(last.fault, FaultSpec::HungDisk { .. }) && (1_000..=5_000).contains(&last.for_ms));
            assert!(others.iter().all(|step| step.at_ms + step.for_ms + 20_000 < last.at_ms));
            for stall in others.iter().filter(|step| matches!(step.fault, FaultSpec::HungDisk { .. })) {
                assert!((1_000..=5_000).contains(&stall.for_ms));
                stalls += 1;
            }
        }
        assert!(stalls >= 24);
    }
}
