use super::hosts::Hosts;
use super::report::{Report, Verdict};
use super::snapshot::Snapshot;
use super::{UpgradeGate, rules};
use clap::Parser;
use raftsman_api::release::OutsideWindow;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use raftsman_client::member::MemberRow;
use raftsman_util::version::RELEASE;
use serde::Deserialize;
use serde_json::{Value, json};

const PREVIOUS: &str = "0.2.0+44023c0e";

fn master(name: &str, version: &str) -> MemberRow {
    MemberRow { name: name.to_owned(), version: Some(version.to_owned()), ..MemberRow::default() }
}

fn node(version: &str, ready: &str) -> Value {
    let info = json!({ "containerRuntimeVersion": format!("raftsman://{version}") });
    let status = json!({ "nodeInfo": info, "conditions": [{ "type": "Ready", "status": ready }] });

    json!({ "kind": "Node", "metadata": { "name": "n1" }, "status": status })
}

/// An entry of `cases.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    #[serde(default)]
    upgraded: bool,
    objects: Vec<Value>,
    /// The master's configuration.
    #[serde(default)]
    config: Value,
    /// The beginnings of all the report's lines about objects.
    report: Vec<String>,
}

impl Case {
    /// Has only the lists that the rules declare, like a real snapshot.
    fn snapshot(&self) -> Snapshot {
        let masters = vec![master("m1", if self.upgraded { RELEASE } else { PREVIOUS })];
        let nodes = self.objects.iter().filter(|object| object.text("kind") == "Node").cloned().collect();
        let mut snapshot = Snapshot::new(Hosts { cluster_level: 4, masters, nodes, stopped: Vec::new() });
        snapshot.master_configs.insert("m1".to_owned(), Ok(self.config.clone()));

        for source in rules::sources() {
            let of_kind = self.objects.iter().filter(|object| object.text("kind") == source.kind);
            let named = of_kind.filter(|object| source.name.is_none_or(|name| name == meta::name(object)));

            let mut objects: Vec<Value> = named.cloned().collect();
            objects.iter_mut().for_each(|object| object["apiVersion"] = source.api_version.into());
            snapshot.insert(source, objects);
        }

        snapshot
    }
}

#[test]
fn rules_name_what_changes_and_nothing_else() {
    let mut document: serde_yaml::Value = serde_yaml::from_str(include_str!("cases.yaml")).unwrap();
    document.apply_merge().unwrap();
    let cases: Vec<Case> = serde_yaml::from_value(document["cases"].clone()).unwrap();
    let general = rules::apply(
        &Case { name: String::new(), upgraded: false, objects: vec![], config: Value::Null, report: vec![] }.snapshot(),
    );
    assert!(general.iter().all(|entry| entry.problem.verdict == Verdict::Unknown), "{general:?}");

    let mut failures = Vec::new();
    for case in cases {
        let mut entries = rules::apply(&case.snapshot());
        entries.retain(|entry| case.upgraded || !general.contains(entry));

        let text = Report::new(entries).to_string();
        let lines: Vec<&str> = text.lines().filter(|line| line.starts_with(['F', 'u'])).collect();
        let has_all = case.report.iter().all(|expected| lines.iter().any(|line| line.starts_with(expected)));
        if !has_all || lines.len() != case.report.len() {
            failures.push(format!("{}:\n{text}", case.name));
        }
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn window_admits_only_running_hosts_of_the_previous_release_at_its_level() {
    let check = |cluster_level, version, node: Value| {
        Hosts { cluster_level, masters: vec![master("m1", version)], nodes: vec![node], stopped: vec![] }.check_window()
    };
    let too_old = |host: &str| Err(OutsideWindow::HostTooOld { host: host.to_owned() });

    assert_eq!(check(4, PREVIOUS, node(PREVIOUS, "True")), Ok(()));
    assert_eq!(check(3, "0.1.0", node("0.1.0", "True")), too_old("each of m1, n1"));
    assert_eq!(check(4, PREVIOUS, node("0.1.0", "False")), too_old("n1"));
    assert_eq!(
        check(3, PREVIOUS, node(PREVIOUS, "True")),
        Err(OutsideWindow::LevelTooLow { host: "m1".to_owned(), level: 3 })
    );

    // After a full stop.
    assert_eq!(check(3, RELEASE, node("0.1.0", "Unknown")), Ok(()));
    let stopped = Hosts { nodes: vec![node("0.1.0", "True")], stopped: vec!["n1".to_owned()], ..Hosts::default() };
    assert_eq!(stopped.check_window(), Ok(()));
}

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    gate: UpgradeGate,
}

fn ignoring_gate() -> UpgradeGate {
    Flags::parse_from(["upgrade", "--ignore-findings"]).gate
}

/// An empty cluster with one master of this version.
fn respond(line: &str, version: &str) -> FakeResponse {
    let body = if line.contains("/raftsman/v1/status") {
        json!({ "clusterLevel": 4 })
    } else if line.contains("/raftsman/v1/members") {
        json!({ "members": [master("m1", version)] })
    } else {
        json!({ "items": [] })
    };

    FakeResponse::Json(200, body.to_string())
}

fn failure(code: u16) -> FakeResponse {
    FakeResponse::Json(code, json!({ "kind": "Status", "code": code, "message": "refused" }).to_string())
}

#[tokio::test]
async fn failed_read_is_no_all_clear() {
    let fake = FakeCluster::new();

    for path in ["/cronjobs", "/nodes", "/members", "/status"] {
        for response in [failure(403), FakeResponse::Json(200, "{}".to_owned())] {
            let handler =
                move |line: &str| if line.contains(path) { response.clone() } else { respond(line, PREVIOUS) };
            let server = fake.server(handler).await;
            let cluster = fake.cluster(&[server.address]).await;

            assert!(UpgradeGate::default().check(&cluster, &[]).await.is_err(), "{path}");
        }
    }
}

#[tokio::test]
async fn finding_on_a_later_page_stops_the_upgrade_unless_it_is_ignored() {
    let fake = FakeCluster::new();
    let first = json!({ "metadata": { "continue": "a/b" }, "items": [] }).to_string();
    let last = json!({ "items": [{ "metadata": { "name": "raftsman-gateway" } }] }).to_string();

    for is_expired in [false, true] {
        let (first, last) = (first.clone(), last.clone());
        let handler = move |line: &str| match line.contains("raftsman-gateway") {
            true if line.contains("continue=a%2Fb") && is_expired => failure(410),
            true if line.contains("continue=a%2Fb") || !line.contains("limit=") => {
                FakeResponse::Json(200, last.clone())
            }
            true => FakeResponse::Json(200, first.clone()),
            false => respond(line, PREVIOUS),
        };
        let server = fake.server(handler).await;
        let cluster = fake.cluster(&[server.address]).await;

        let report = super::judge(&cluster, super::gather::hosts(&cluster).await.unwrap()).await;
        assert!(report.to_string().contains("FINDING  ClusterRole raftsman-gateway: lacks"), "{report}");
        assert!(UpgradeGate::default().check_master_restart(&cluster).await.is_err());
        assert!(ignoring_gate().check_master_restart(&cluster).await.is_ok());

        let is_read = |line: &String| line.starts_with("GET ") || line.starts_with("POST /raftsman/v1/support/");
        assert!(server.requests.lock().unwrap().iter().all(is_read));
    }
}

#[tokio::test]
async fn unencrypted_backup_directory_stops_the_upgrade() {
    let fake = FakeCluster::new();
    let report = json!({ "config": "backup: { dir: /backups }" }).to_string();
    let handler = move |line: &str| match line.starts_with("POST /raftsman/v1/support/hosts/m1") {
        true => FakeResponse::Json(200, report.clone()),
        false => respond(line, PREVIOUS),
    };
    let server = fake.server(handler).await;
    let cluster = fake.cluster(&[server.address]).await;

    assert!(UpgradeGate::default().check(&cluster, &[]).await.unwrap_err().to_string().contains("has findings"));
}

#[tokio::test]
async fn no_flag_overrides_the_window() {
    let fake = FakeCluster::new();
    let server = fake.server(|line| respond(line, "0.1.0")).await;
    let cluster = fake.cluster(&[server.address]).await;

    for result in [ignoring_gate().check(&cluster, &[]).await, ignoring_gate().check_master_restart(&cluster).await] {
        assert!(result.unwrap_err().is::<OutsideWindow>());
    }
}

#[tokio::test]
async fn restart_of_upgraded_masters_is_not_checked() {
    let fake = FakeCluster::new();
    let server = fake.server(|line| if line.contains("/pods") { failure(403) } else { respond(line, RELEASE) }).await;
    let cluster = fake.cluster(&[server.address]).await;

    assert!(UpgradeGate::default().check_master_restart(&cluster).await.is_ok());
}
