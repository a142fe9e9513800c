#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::*;
use std::collections::BTreeSet;

#[test]
fn schedule_is_determined_by_seed() {
    for scenario in scenarios() {
        let schedule = generate(scenario, 7, 300);
        assert_eq!(schedule, generate(scenario, 7, 300), "{}", scenario.name);
        assert_ne!(schedule.steps, generate(scenario, 8, 300).steps, "{}", scenario.name);
        assert!(!schedule.steps.is_empty(), "{}", scenario.name);
    }
}

#[test]
fn longer_run_extends_shorter_run_and_steps_end_in_time() {
    for scenario in scenarios() {
        let short = generate(scenario, 3, 120);
        let long = generate(scenario, 3, 600);
        assert!(short.steps.iter().all(|step| step.at_ms >= 5_000 && step.at_ms + step.for_ms <= 120_000));
        for step in &short.steps {
            assert!(long.steps.contains(step), "{}: {step:?}", scenario.name);
        }
    }
}

#[test]
fn schedule_round_trips_through_yaml() {
    for scenario in scenarios() {
        let schedule = generate(scenario, 11, 400);
        let text = serde_yaml::to_string(&schedule).unwrap();
        assert_eq!(serde_yaml::from_str::<Schedule>(&text).unwrap(), schedule, "{text}");
    }
    assert!(
        serde_yaml::from_str::<Schedule>("scenario: x\nseconds: 3\nsteps: [{atMs: 1, forMs: 1, fault: no}]").is_err()
    );
}

#[test]
fn scenarios_cover_every_fault_kind() {
    let mut kinds = BTreeSet::new();
    for scenario in scenarios() {
        for seed in 0..40 {
            kinds.extend(generate(scenario, seed, 900).steps.iter().map(|step| step.fault.kind()));
        }
    }
    assert_eq!(kinds.len(), 39, "{kinds:?}");
    assert!(!kinds.contains(""));
}

#[test]
fn checked_in_schedules_cover_every_fault_kind() {
    let written: Schedule = serde_yaml::from_str(include_str!("../../every-fault.yaml")).unwrap();
    let disasters: Schedule = serde_yaml::from_str(include_str!("../../disasters.yaml")).unwrap();
    let kinds: BTreeSet<String> = written.steps.iter().chain(&disasters.steps).map(|step| step.fault.kind()).collect();
    assert_eq!(kinds.len(), 39, "{kinds:?}");
    assert!(disasters.loses_writes() && !written.loses_writes());
    assert!(written.breaks_disks() && written.moves_clocks());
    assert!(written.steps.iter().all(|step| step.at_ms + step.for_ms <= written.seconds * 1000));
}

#[test]
fn default_test_schedule_covers_every_fault_class() {
    let written: Schedule = serde_yaml::from_str(include_str!("../../every-class.yaml")).unwrap();
    let kinds: BTreeSet<String> = written.steps.iter().map(|step| step.fault.kind()).collect();
    let classes = ["kill", "host-loss", "power-cut", "partition", "full-disk", "starve", "clock-jump"];
    for kind in classes.into_iter().chain(["expired-certificate", "add-master", "transfer"]) {
        assert!(kinds.contains(kind), "{kind}");
    }
    assert!(written.breaks_disks() && written.moves_clocks() && written.seconds <= 120);
    assert!(written.steps.iter().all(|step| step.at_ms + step.for_ms <= written.seconds * 1000));
}

#[test]
fn faults_that_isolate_the_leader_silence_it() {
    let target = || HostSelector::new("leader");
    let cut = |one_way| FaultSpec::Partition { from: vec![target()], to: vec![HostSelector::new("m2")], one_way };
    let silent =
        [FaultSpec::Kill { who: target() }, FaultSpec::Pause { who: target() }, FaultSpec::HostLoss { who: target() }];
    let more = [FaultSpec::Unplug { who: target() }, FaultSpec::PowerCut { who: vec![target()] }, cut(false)];
    assert!(silent.iter().chain(&more).all(FaultSpec::silences));
    let not_silent =
        [FaultSpec::Terminate { who: target() }, cut(true), FaultSpec::SlowDisk { who: target(), iops: 9 }];
    assert!(!not_silent.iter().any(FaultSpec::silences));
}

#[test]
fn only_fencing_scenario_requires_identities_to_move() {
    for scenario in scenarios() {
        let must: Vec<bool> = (0..20).map(|seed| generate(scenario, seed, 180).must_move()).collect();
        assert!(must.iter().all(|must| *must == (scenario.name == "fencing")), "{}", scenario.name);
    }
}

#[test]
fn roles_resolve_relative_to_the_leader() {
    let masters = ["m1", "m2", "m3"].map(str::to_owned);
    let target = |role: &str, leader| resolve(&HostSelector::new(role), leader, &masters).unwrap();
    assert_eq!(target("leader", Some("m2")), "m2");
    assert_eq!(target("follower-1", Some("m2")), "m1");
    assert_eq!(target("follower-2", Some("m2")), "m3");
    assert_eq!(target("n2", None), "n2");
    assert_eq!(target("leader", Some("m4")), "m1", "m4 joined, and may leave again");
    assert_eq!(target("leader", None), "m1");
}

#[test]
fn fault_is_isolated_only_if_no_other_can_disturb_it() {
    let step = |at: u64, seconds: u64, fault| Step { at_ms: at * 1000, for_ms: seconds * 1000, fault };
    let kill = |at| step(at, 4, FaultSpec::Kill { who: HostSelector::new("leader") });
    let unplug = |at, seconds| step(at, seconds, FaultSpec::Unplug { who: HostSelector::new("n1") });
    let isolated = |steps: Vec<Step>| {
        let schedule = Schedule { scenario: "x".to_owned(), seed: None, seconds: 300, steps };
        schedule.isolated_faults().iter().map(|loss| (loss.at.as_secs(), loss.leader)).collect::<Vec<_>>()
    };

    assert_eq!(isolated(vec![kill(5), kill(30), kill(100)]), [(5, true), (100, true)]);
    assert!(isolated(vec![kill(5), kill(12)]).is_empty());
    assert_eq!(isolated(vec![unplug(5, 25), kill(28)]), [(5, false)]);
    assert!(isolated(vec![unplug(5, 25), kill(20)]).is_empty());

    // Too short to be noticed, or cut short by the end.
    assert!(isolated(vec![unplug(5, 12), unplug(290, 25)]).is_empty());
    assert!(
        isolated(vec![step(5, 4, FaultSpec::Kill { who: HostSelector::new("m1") })]).is_empty(),
        "m1 may or may not be the leader"
    );

    for name in ["leader-kills", "node-losses"] {
        let first = |seed| generate(find(name).unwrap(), seed, 120).isolated_faults().first().map(|loss| loss.leader);
        assert!((0..20).all(|seed| first(seed) == Some(name == "leader-kills")), "{name}");
    }
}
