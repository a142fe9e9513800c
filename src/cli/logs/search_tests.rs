#![allow(clippy::unwrap_used)]

use crate::connect::fake::{Answer, Fake};
use crate::logs::LogsOptions;
use crate::logs::arrivals::Arrivals;
use crate::logs::search::{self, find};
use clap::Parser;
use serde_json::{Value, json};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    options: LogsOptions,
}

fn options(line: &str) -> LogsOptions {
    Line::try_parse_from(std::iter::once("logs").chain(line.split_whitespace())).unwrap().options
}

fn pod(namespace: &str, name: &str) -> Value {
    let container = |name: &str, state: Value| json!({"name": name, "state": state});
    json!({
        "metadata": {"name": name, "namespace": namespace, "resourceVersion": "6"},
        "status": {"containerStatuses": [
            container("main", json!({"running": {}})), container("waits", json!({"waiting": {}})),
        ]},
    })
}

/// What is found, and what was asked for.
async fn found(line: &str) -> (String, bool, Vec<String>) {
    let fake = Fake::new();
    let server = fake
        .server(|line| {
            let refused = json!({"kind": "Status", "code": 500, "message": "node n3 does not answer"});
            if line.contains("/pods/lost/") {
                Answer::Json(500, refused.to_string())
            } else if line.contains("/pods/web/") {
                let log =
                    "2026-01-01T00:00:01.5Z Error: one\n2026-01-01T00:00:03Z fine\n2026-01-01T00:00:04Z error: two";
                Answer::Json(200, log.to_owned())
            } else {
                Answer::Json(
                    200,
                    "2026-01-01T00:00:01.25Z error: first\n2026-01-01T00:00:03.5Z error: last\n".to_owned(),
                )
            }
        })
        .await;
    let cluster = fake.cluster(&[server.address]).await;
    let pods = [pod("a", "web"), pod("b", "db"), pod("b", "lost")];
    let (mut text, mut clean) = (String::new(), true);
    find(&cluster, &options(line), &pods, |lines| text.push_str(&joined(lines)), |_| clean = false).await;
    let asked = server.asked.lock().unwrap().clone();
    (text, clean, asked)
}

fn joined(lines: &[search::Line]) -> String {
    lines.iter().map(|line| format!("{}{}", line.label, String::from_utf8_lossy(&line.text))).collect()
}

/// The pod `live` on n1, and twenty pods on n2 before it.
fn pods_on_two_nodes() -> Vec<Value> {
    let on = |node: &str, name: &str| {
        let mut pod = pod("a", name);
        pod["spec"] = json!({"nodeName": node});
        pod
    };
    (0..20).map(|number| on("n2", &format!("lost-{number}"))).chain([on("n1", "live")]).collect()
}

fn master(lost: Answer) -> impl Fn(&str) -> Answer + Send + Sync + 'static {
    move |line| {
        if line.contains("/pods/lost-") {
            lost.clone()
        } else {
            Answer::Json(200, "2026-01-01T00:00:01Z hit\n".to_owned())
        }
    }
}

#[tokio::test]
async fn an_unreachable_node_is_named_once_and_not_asked_through_every_master() {
    let message = "node n2 (192.0.2.2:6445) cannot be reached: Connection refused";
    let status = json!({"kind": "Status", "code": 503, "reason": "ServiceUnavailable", "message": message});
    let fake = Fake::new();
    let mut servers = Vec::new();
    for _ in 0..3 {
        servers.push(fake.server(master(Answer::Json(503, status.to_string()))).await);
    }
    let cluster = fake.cluster(&servers.iter().map(|server| server.address).collect::<Vec<_>>()).await;
    let (mut text, mut errors) = (String::new(), Vec::new());
    let report = |error: anyhow::Error| errors.push(crate::output::whole(&error));
    find(&cluster, &options("-A"), &pods_on_two_nodes(), |lines| text.push_str(&joined(lines)), report).await;
    assert_eq!((text.as_str(), errors.len()), ("[a/live/main] hit\n", 1), "{errors:?}");
    assert!(errors[0].starts_with("20 of the 20 logs on node n2") && !errors[0].contains("majority"), "{errors:?}");
    let asked = servers.iter().flat_map(|server| server.asked.lock().unwrap().clone());
    assert!(asked.filter(|line| line.contains("/pods/lost-")).count() <= 16, "eight logs at two masters");
}

#[tokio::test]
async fn lines_of_live_nodes_do_not_wait_for_a_silent_node() {
    let fake = Fake::new();
    let server = fake.server(master(Answer::Open(String::new()))).await;
    let cluster = fake.cluster(&[server.address]).await;
    let (options, pods) = (options("-A"), pods_on_two_nodes());
    let (sender, mut batches) = tokio::sync::mpsc::unbounded_channel();
    let first = tokio::select! {
        () = find(&cluster, &options, &pods, |lines| sender.send(joined(lines)).unwrap(), drop) => None,
        batch = batches.recv() => batch,
    };
    assert_eq!(first.as_deref(), Some("[a/live/main] hit\n"));
}

#[tokio::test]
async fn lines_that_match_stand_in_the_order_of_their_times() {
    let (text, clean, asked) = found("-A --grep (?i)^error:.*[a-z]$").await;
    let wanted =
        "[b/db/main] error: first\n[a/web/main] Error: one\n[b/db/main] error: last\n[a/web/main] error: two\n";
    assert_eq!(text, wanted);
    assert!(!clean, "one of them could not be read");
    assert!(asked.iter().all(|line| !line.contains("container=waits") && !line.contains("tailLines")), "{asked:?}");
    let (text, _, asked) = found("-A -c main --timestamps --limit-bytes 30").await;
    assert!(text.starts_with("[b/db/main] 2026-01-01T00:00:01.25Z error:\n"), "{text}");
    assert!(asked.iter().all(|line| line.contains("tailLines=10") && !line.contains("limitBytes")), "{asked:?}");
    assert_eq!(found("-A -c other").await.0, "");
}

#[tokio::test]
async fn pods_that_come_later_are_told_of_across_breaks() {
    let fake = Fake::new();
    let event = |kind: &str, object: &Value| format!("{}\n", json!({"type": kind, "object": object}));
    let gone = json!({"kind": "Status", "code": 410});
    let server = fake
        .server(move |line| {
            if line.contains("resourceVersion=5") {
                Answer::Broken(event("ADDED", &pod("a", "new")) + "{\"type")
            } else if line.contains("resourceVersion=6") {
                Answer::Json(200, event("ERROR", &gone))
            } else {
                Answer::Json(200, json!({"metadata": {"resourceVersion": "5"}, "items": [pod("a", "old")]}).to_string())
            }
        })
        .await;
    let cluster = fake.cluster(&[server.address]).await;
    let options = options("--node n1 -l app=web");
    let mut arrivals = Arrivals::new(&cluster, &options);
    let name = |pod: Value| pod["metadata"]["name"].as_str().unwrap().to_owned();
    assert_eq!(arrivals.list().await.unwrap().into_iter().map(name).collect::<Vec<_>>(), ["old"]);
    // Then what was known is too old, and all are listed again.
    for wanted in ["new", "old", "new"] {
        assert_eq!(name(arrivals.next().await.unwrap()), wanted);
    }
    let asked = server.asked.lock().unwrap();
    let first = "GET /api/v1/namespaces/default/pods?labelSelector=app%3Dweb&fieldSelector=spec.nodeName%3Dn1";
    assert_eq!(asked.first().map(String::as_str), Some(first));
}
