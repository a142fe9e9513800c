//! `raftsman status` against scripted masters.

use super::{Report, StatusFlags};
use raftsman_api::problems::{NODE_UNCONFIRMED, ObjectRef, PROBLEMS_PATH, Problem, Scope};
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};

fn list(problems: &[Problem]) -> Value {
    json!({
        "master": "m1", "time": "2026-01-01T00:10:00Z", "state": "ok", "unknown": null, "hidden": [], "omitted": 0,
        "problems": problems,
    })
}

fn stale_list() -> Value {
    let mut list = list(&[]);
    list["unknown"] = json!({ "reason": "master m1 has no quorum", "since": "2026-01-01T00:05:00Z" });
    list
}

/// A ready master. Without a list, it is one of 0.2.0.
fn master(list: Option<Value>) -> impl Fn(&str) -> FakeResponse + Send + Sync + 'static {
    move |line| {
        let body = match &list {
            Some(list) if line.contains(PROBLEMS_PATH) => list.clone(),
            _ if line.contains("/raftsman/v1/members") => {
                json!({ "leader": 1, "members": [{ "id": 1, "name": "m1", "voter": true, "ready": true }] })
            }
            _ if line.contains("/api/v1/nodes") => {
                let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
                json!({ "items": [{ "metadata": { "name": "n1" }, "status": status }] })
            }
            _ if line.contains("/api/v1/pods?resourceVersion=0") => json!({
                "total": 1, "phases": { "Running": 1 },
                "columnDefinitions": [{ "name": "Name" }, { "name": "Status" }],
                "rows": [{ "cells": ["db-0", "Running"], "object": { "metadata": { "namespace": "shop" } } }],
            }),
            _ if line.contains(" /api ") || line.contains(" /api?") => json!({}),
            _ => return FakeResponse::Json(404, json!({ "kind": "Status", "code": 404 }).to_string()),
        };
        FakeResponse::Json(200, body.to_string())
    }
}

async fn report(lists: Vec<Option<Value>>) -> Report {
    let fake = FakeCluster::new();
    let mut servers = Vec::new();
    for list in lists {
        servers.push(fake.server(master(list)).await);
    }

    let addresses: Vec<_> = servers.iter().map(|server| server.address).collect();
    Report::fetch(&fake.cluster(&addresses).await).await.unwrap()
}

/// Whether it passes without `--workloads`, and with it.
fn verdicts(report: &Report) -> [bool; 2] {
    [false, true].map(|workloads| report.passes(&StatusFlags { workloads, output: None }))
}

#[tokio::test]
async fn only_problems_of_the_cluster_fail_without_the_flag() {
    let node =
        Problem::new("NodeNotReady", Scope::Cluster, ObjectRef::api("", "nodes", "Node", "", "n2"), "unreachable");
    let pod = Problem::new("PodFailing", Scope::Workload, ObjectRef::api("", "pods", "Pod", "shop", "db"), "Pending");

    for (problem, expected, state) in [
        (node.clone().notice(), [true, true], "ok"),
        (pod.next("raftsman describe pod db"), [true, false], "problems"),
        (node, [false, false], "problems"),
    ] {
        let report = report(vec![Some(list(std::slice::from_ref(&problem)))]).await;

        let text = report.text();
        assert_eq!((verdicts(&report), &report.json()["state"]), (expected, &json!(state)), "{text}");
        assert!(text.contains(&problem.summary) && text.contains(&problem.next), "{text}");
        assert_eq!(text.contains("No problems."), state == "ok", "{text}");
    }
}

#[tokio::test]
async fn a_master_of_the_previous_release_gives_no_all_clear() {
    let report_of_old = report(vec![None]).await;
    assert_eq!((verdicts(&report_of_old), &report_of_old.json()["state"]), ([false, false], &json!("unknown")));
    assert!(report_of_old.text().contains("a release that has no list of problems"), "{}", report_of_old.text());

    assert_eq!(verdicts(&report(vec![None, Some(list(&[]))]).await), [true, true]);
}

#[tokio::test]
async fn what_the_user_may_not_read_is_unknown() {
    for (hidden, expected) in [("workloads", [true, false]), ("nodes", [false, false]), ("masters", [false, false])] {
        let mut list = list(&[]);
        list["hidden"] = json!([hidden]);
        let report = report(vec![Some(list)]).await;

        assert_eq!(verdicts(&report), expected, "{hidden}");
        assert!(report.text().ends_with(&format!("unknown: you may not read all {hidden}.\n")), "{}", report.text());
    }
}

#[tokio::test]
async fn without_a_quorum_the_last_known_state_has_its_age() {
    let report = report(vec![Some(stale_list())]).await;

    let text = report.text();
    assert_eq!(verdicts(&report), [false, false]);
    for part in ["as m1 saw them 5m ago", "\nn1 ", "\nshop ", " db-0 ", "unknown: master m1 has no quorum"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert_eq!(report.json()["lastKnown"]["ageSeconds"], 300);
}

#[tokio::test]
async fn a_current_list_is_preferred_to_a_stale_one() {
    let report = report(vec![Some(stale_list()), Some(list(&[]))]).await;

    assert_eq!((verdicts(&report), &report.json()["lastKnown"]), ([true, true], &Value::Null));
}

fn settling_list() -> Value {
    let node = ObjectRef::api("", "nodes", "Node", "", "n1");
    let mut list = list(&[Problem::new(NODE_UNCONFIRMED, Scope::Cluster, node, "state unknown").notice()]);
    list["unknown"] = json!({ "reason": "not confirmed", "settling": true, "since": "2026-01-01T00:10:00Z" });
    list
}

#[tokio::test]
async fn an_election_is_waited_out() {
    let has_responded = AtomicBool::new(false);
    let (before, after) = (master(Some(settling_list())), master(Some(list(&[]))));
    let handler = move |line: &str| {
        let is_first = line.contains(PROBLEMS_PATH) && !has_responded.swap(true, Ordering::Relaxed);
        if is_first { before(line) } else { after(line) }
    };

    let fake = FakeCluster::new();
    let server = fake.server(handler).await;
    let report = Report::fetch(&fake.cluster(&[server.address]).await).await.unwrap();

    assert_eq!(verdicts(&report), [true, true]);
}

#[tokio::test]
async fn a_node_that_stays_unconfirmed_is_not_shown_as_ready() {
    let report = report(vec![Some(stale_list()), Some(settling_list())]).await;

    let text = report.text();
    assert_eq!((verdicts(&report), &report.json()["lastKnown"]), ([false, false], &Value::Null));
    assert!(text.lines().any(|line| line.starts_with("n1 ") && line.contains(" unknown ")), "{text}");
}
