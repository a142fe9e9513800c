#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::checks::check_all;
use crate::record::*;
use crate::report::*;
use crate::schedule::{FaultSpec, HostSelector, Schedule, Step};
use std::time::Duration;

fn s(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

fn write(at: f64, took: f64, error: Option<&str>) -> Request {
    let error = error.map(RequestError::from_message);
    Request {
        stream: Stream::Write,
        through: "m1".to_owned(),
        keep_alive_client: None,
        at: s(at),
        duration: s(took),
        error,
    }
}

fn record() -> RunRecord {
    let impact = FaultImpact { hosts: ["m1".to_owned()].into(), api: true, ..FaultImpact::default() };
    let kill = FaultSpan {
        kind: "kill".to_owned(),
        description: "SIGKILL to the master on m1 <&>".to_owned(),
        hit_leader: true,
        silences: true,
        started: s(5.0),
        injected: s(5.0),
        healed: Some(s(9.0)),
        impact,
        ..FaultSpan::default()
    };
    let lead = |at, leader: &str, term| LeaderSample {
        at: s(at),
        reporter: "m2".to_owned(),
        leader: Some(leader.to_owned()),
        term,
    };

    RunRecord {
        faults: vec![kill],
        requests: vec![
            write(1.0, 0.01, None),
            write(5.1, 0.3, Some("refused")),
            write(5.2, 0.4, None),
            write(5.5, 0.2, None),
            write(20.0, 0.1, Some("why")),
        ],
        leader_samples: vec![lead(0.0, "m1", 1), lead(5.3, "m2", 2), lead(5.4, "m1", 1)],
        masters: 3,
        healed: Some(s(19.0)),
        ..RunRecord::default()
    }
}

fn schedule() -> Schedule {
    let steps = vec![Step { at_ms: 5000, for_ms: 4000, fault: FaultSpec::Kill { who: HostSelector::new("leader") } }];
    Schedule { scenario: "leader-kills".to_owned(), seed: Some(3), seconds: 20, steps }
}

#[test]
fn report_aggregates_per_second() {
    let record = record();
    let schedule = schedule();
    let results = check_all(&record);
    let model = ReportModel::new(&record, &schedule, &results, "scripts/chaos.sh --seed 3".to_owned());

    let fifth = &model.seconds[&Stream::Write][5];
    assert_eq!((fifth.succeeded, fifth.excused, fifth.failed), (2, 1, 0));
    assert_eq!(model.seconds[&Stream::Write][20].failed, 1);
    assert_eq!(fifth.percentile(99), Some(s(0.4)));

    // A late report from an old leader is ignored.
    let terms: Vec<_> = model.leader_terms.iter().map(|term| (term.leader.as_str(), term.from)).collect();
    assert_eq!(terms, [("m1", s(0.0)), ("m2", s(5.3))]);

    let recovery = model.recoveries.iter().find(|recovery| recovery.name.contains("write")).unwrap();
    assert_eq!(
        (recovery.name.as_str(), recovery.times.len()),
        ("isolated leader failure (kill) to the next acknowledged write", 1)
    );
    assert!((recovery.percentile(50).as_secs_f64() - 0.6).abs() < 1e-6);
    assert!((model.gaps[&(Stream::Write, "m1".to_owned())].as_secs_f64() - 4.59).abs() < 1e-6);
}

#[test]
fn html_report_is_self_contained_and_complete() {
    let record = record();
    let schedule = schedule();
    let results = check_all(&record);
    let model = ReportModel::new(&record, &schedule, &results, "scripts/chaos.sh --seed 3".to_owned());
    let page = page(&model);

    for text in
        ["SIGKILL to the master on m1 &lt;&amp;&gt;", "scripts/chaos.sh --seed 3", "BROKEN", "<svg", "atMs: 5000"]
    {
        assert!(page.contains(text), "{text}");
    }
    assert!(!page.contains("<script") && !page.contains("href=") && !page.contains("src="));

    let summary = summary(&model);
    assert!(summary.contains("rerun:  scripts/chaos.sh --seed 3") && summary.contains("BROKEN  every workload worked"));
}

#[test]
fn invariant_without_a_case_is_not_shown_as_holding() {
    let record = record();
    let schedule = schedule();
    let results = check_all(&record);
    let model = ReportModel::new(&record, &schedule, &results, String::new());
    let summary = summary(&model);
    assert!(summary.contains("NO DATA pods keep running while the masters have no quorum"), "{summary}");
    assert!(summary.contains("NO DATA after an isolated node loss") && summary.contains(" not exercised;"));
    assert!(page(&model).contains("NO&nbsp;DATA"));
}

#[test]
fn summary_table_aggregates_runs() {
    let record = record();
    let schedule = schedule();
    let results = check_all(&record);
    let run = SavedRun::from_model(&ReportModel::new(&record, &schedule, &results, "again".to_owned()));

    let text = serde_json::to_string(&run).unwrap();
    assert_eq!(serde_json::from_str::<SavedRun>(&text).unwrap(), run);
    assert_eq!((run.leader_kills, run.leader_hits, run.node_losses, run.faults), (1, 1, 0, 1));

    let mut good = SavedRun { scenario: "power".to_owned(), ..run.clone() };
    good.verdicts.iter_mut().for_each(|verdict| verdict.holds = true);
    let table = overall(&[run.clone(), run, good]);
    let line = |prefix: &str| table.lines().find(|line| line.starts_with(prefix)).unwrap_or_default().to_owned();

    assert!(line("leader-kills").split_whitespace().take(4).eq(["leader-kills", "2", "0.7", "2"]), "{table}");
    assert!(line("leader-kills").contains("BROKEN (seed 3)") && line("power").contains("hold"), "{table}");
    assert_eq!(line("1 of 3 runs passed"), "1 of 3 runs passed, 1.0 minutes, 3 faults");
    assert_eq!(line("3 leader failures"), "3 leader failures, 3 of them kills; 0 node losses");
    let times = line("isolated leader failure (kill) to the next acknowledged write");
    assert!(times.split_whitespace().rev().take(7).eq(["ms", "600", "ms", "600", "ms", "600", "3"]), "{times}");
    assert!(line("writes ").split_whitespace().eq(["writes", "15", "3", "3"]), "{table}");
}
