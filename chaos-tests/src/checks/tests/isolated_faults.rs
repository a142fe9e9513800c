//! Recovery times: every isolated fault is checked, and a required measurement must not be missing.

use super::*;
use crate::schedule::{FaultSpec, IsolatedFault, Schedule, find, generate};

const WRITES: &str = "an isolated leader failure stops writes for at most 1 s";
const SCHEDULING: &str = "scheduler and controllers resume within 1 s of an isolated leader failure";
const NODE: &str = "after an isolated node loss, its pods are replaced and out of every Service within 10 s";

/// The record of a schedule in which m1 leads and hosts are ready `recovery_time` seconds after healing.
fn simulate(schedule: &Schedule, recovery_time: f64) -> RunRecord {
    let span = |step: &crate::schedule::Step| {
        let (FaultSpec::Kill { who } | FaultSpec::HostLoss { who } | FaultSpec::Unplug { who }) = &step.fault else {
            panic!("{step:?}");
        };
        let host = if who.0 == "leader" { "m1" } else { &who.0 };
        let from = step.at_ms as f64 / 1000.0;
        let until = (step.at_ms + step.for_ms) as f64 / 1000.0;
        FaultSpan { ready: Some(s(until + recovery_time)), ..fault(&step.fault.kind(), host, from, until) }
    };
    RunRecord { faults: schedule.steps.iter().map(span).collect(), ..RunRecord::default() }
}

fn violation(record: &RunRecord, name: &str) -> String {
    let result = check_all(record).into_iter().find(|result| result.name == name).unwrap();
    result.outcome.err().unwrap_or_default()
}

#[test]
fn every_loss_in_timing_scenarios_is_isolated() {
    for seed in 0..20 {
        let kills = simulate(&generate(find("leader-kills").unwrap(), seed, 300), 2.9);
        assert!(
            kills.faults.len() > 15 && kills.faults.iter().all(|span| times::is_isolated_leader_loss(&kills, span)),
            "{seed}"
        );

        let losses = simulate(&generate(find("node-losses").unwrap(), seed, 300), 8.0);
        let is_isolated = |span| times::isolated_node_loss(&losses, span).is_some();
        assert!(losses.faults.len() > 4 && losses.faults.iter().all(is_isolated), "{seed}");
    }

    let written: Schedule = serde_yaml::from_str(include_str!("../../../node-losses.yaml")).unwrap();
    let losses = simulate(&written, 15.0);
    assert_eq!(losses.faults.iter().filter(|span| times::isolated_node_loss(&losses, span).is_some()).count(), 10);
    assert!(losses.faults.windows(2).all(|pair| pair[0].kind != pair[1].kind && pair[0].targets != pair[1].targets));
}

#[test]
fn second_loss_is_checked_only_after_first_has_settled() {
    let run = |second: f64| {
        let mut record = healthy_record();
        record.faults.extend([fault("host-loss", "n1", 1.0, 17.0), fault("unplug", "n2", second, 39.5)]);
        record.pods.extend([PodChange { ready: false, ..web(3.0, "w1", "n1") }, web(5.0, "w3", "n3")]);
        record.pods.extend([PodChange { ready: false, ..web(26.0, "w2", "n2") }, web(36.0, "w4", "n3")]);
        violations(&record)
    };
    assert_eq!(run(23.0), [NODE]);
    assert_eq!(run(21.0), Vec::<String>::new());
}

#[test]
fn slack_extends_the_scheduling_limit_and_is_reported() {
    let outcome = |delay: f64, slack: f64| {
        let mut record = RunRecord { slack: s(slack), ..healthy_record() };
        fail_leader(&mut record, fault("kill", "m1", 10.0, 14.0));
        record.scheduling_probes[0].bound = Some(s(10.0 + delay));

        check_all(&record).into_iter().find(|result| result.name == SCHEDULING).unwrap().outcome
    };

    assert!(outcome(1.5, 0.0).is_err());
    assert!(outcome(1.5, 1.0).unwrap().ends_with("with the limit extended by 1 s"));
    assert!(outcome(2.5, 1.0).is_err());
}

#[test]
fn missing_required_measurement_fails() {
    let loss = |kind: &str, leader| IsolatedFault { at: s(10.0), kind: kind.to_owned(), leader };
    let run = |mutate: &dyn Fn(&mut RunRecord)| {
        let mut record = RunRecord { isolated_faults: vec![loss("kill", true)], ..healthy_record() };
        fail_leader(&mut record, fault("kill", "m1", 10.0, 14.0));
        mutate(&mut record);
        record
    };

    assert_eq!(violations(&run(&|_| ())), Vec::<String>::new());

    let overlapping = run(&|r| r.faults.push(fault("kill", "m2", 11.0, 14.0)));
    assert_eq!(violations(&overlapping), [WRITES, SCHEDULING, VIP_FAILOVER]);
    let expected = "kill, 10.0 s: scheduled as an isolated fault, but nothing was measured after it: no isolated fault of this kind was recorded";
    assert_eq!(violation(&overlapping, WRITES), expected);

    let idle = run(&|r| r.scheduling_probes.clear());
    assert_eq!(
        (violations(&idle), violation(&idle, SCHEDULING).ends_with("no pod was requested")),
        (vec![SCHEDULING.to_owned()], true)
    );

    let silent =
        run(&|r| r.requests.retain(|result| result.stream != Stream::Vip || !(s(10.0)..s(14.0)).contains(&result.at)));
    assert_eq!(violations(&silent), [VIP_FAILOVER]);

    // A stopped leader has a different bound than a dead one.
    assert_eq!(violations(&run(&|r| r.isolated_faults.push(loss("pause", true)))), [VIP_FAILOVER]);

    let mut record = RunRecord { isolated_faults: vec![loss("unplug", false)], ..healthy_record() };
    assert_eq!(violations(&record), [NODE]);
    record.faults.push(fault("unplug", "n3", 10.0, 30.0));
    assert!(violation(&record, NODE).ends_with("the node had no pods"), "{}", violation(&record, NODE));
}
