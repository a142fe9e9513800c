use crate::logs::LogsOptions;
use crate::logs::pod_watch::PodWatch;
use crate::logs::search::{self, find};
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use serde_json::{Value, json};

#[derive(Parser)]
struct LogsArgs {
    #[command(flatten)]
    options: LogsOptions,
}

fn options(line: &str) -> LogsOptions {
    LogsArgs::try_parse_from(std::iter::once("logs").chain(line.split_whitespace())).unwrap().options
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

/// Returns the output, whether there was no error, and the requests.
async fn run_search(line: &str) -> (String, bool, Vec<String>) {
    let fake = FakeCluster::new();
    let server = fake
        .server(|line| {
            let server_error = json!({"kind": "Status", "code": 500, "message": "node n3 does not answer"});
            if line.contains("/pods/lost/") {
                FakeResponse::Json(500, server_error.to_string())
            } else if line.contains("/pods/web/") {
                let log =
                    "2026-01-01T00:00:01.5Z Error: one\n2026-01-01T00:00:03Z fine\n2026-01-01T00:00:04Z error: two";
                FakeResponse::Json(200, log.to_owned())
            } else {
                FakeResponse::Json(
                    200,
                    "2026-01-01T00:00:01.25Z error: first\n2026-01-01T00:00:03.5Z error: last\n".to_owned(),
                )
            }
        })
        .await;

    let cluster = fake.cluster(&[server.address]).await;
    let pods = [pod("a", "web"), pod("b", "db"), pod("b", "lost")];

    let mut text = String::new();
    let mut clean = true;
    find(&cluster, &options(line), &pods, |lines| text.push_str(&joined(lines)), |_| clean = false).await;

    let requested = server.requests.lock().unwrap().iter().filter(|line| line.contains("/log")).cloned().collect();
    (text, clean, requested)
}

fn joined(lines: &[search::MatchedLine]) -> String {
    lines.iter().map(|line| format!("{}{}", line.label, String::from_utf8_lossy(&line.text))).collect()
}

#[tokio::test]
async fn container_that_never_started_is_not_read() {
    let fake = FakeCluster::new();
    let server = fake.server(|_| FakeResponse::Json(200, "2026-01-01T00:00:01Z hit\n".to_owned())).await;
    let cluster = fake.cluster(&[server.address]).await;

    let mut ended = pod("a", "web");
    ended["status"]["containerStatuses"][0]["state"] = json!({"terminated": {"reason": "ContainerStatusUnknown"}});

    let mut text = String::new();
    find(&cluster, &options("-A"), &[ended], |lines| text.push_str(&joined(lines)), |_| {}).await;

    assert_eq!(text, "");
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

fn master(lost: FakeResponse) -> impl Fn(&str) -> FakeResponse + Send + Sync + 'static {
    move |line| {
        if line.contains("/pods/lost-") {
            lost.clone()
        } else {
            FakeResponse::Json(200, "2026-01-01T00:00:01Z hit\n".to_owned())
        }
    }
}

#[tokio::test]
async fn reports_unreachable_node_once_without_trying_every_master() {
    let message = "node n2 (192.0.2.2:6445) cannot be reached: Connection refused";
    let status = json!({"kind": "Status", "code": 503, "reason": "ServiceUnavailable", "message": message});

    let fake = FakeCluster::new();
    let mut servers = Vec::new();
    for _ in 0..3 {
        servers.push(fake.server(master(FakeResponse::Json(503, status.to_string()))).await);
    }
    let cluster = fake.cluster(&servers.iter().map(|server| server.address).collect::<Vec<_>>()).await;

    let mut text = String::new();
    let mut errors = Vec::new();
    let report = |error: anyhow::Error| errors.push(raftsman_client::output::format_error(&error));
    find(&cluster, &options("-A"), &pods_on_two_nodes(), |lines| text.push_str(&joined(lines)), report).await;

    assert_eq!((text.as_str(), errors.len()), ("[a/live/main] hit\n", 1), "{errors:?}");
    assert!(errors[0].starts_with("20 of the 20 logs on node n2") && !errors[0].contains("majority"), "{errors:?}");
    let requested = servers.iter().flat_map(|server| server.requests.lock().unwrap().clone());
    assert!(requested.filter(|line| line.contains("/pods/lost-")).count() <= 16, "eight logs at two masters");
}

#[tokio::test]
async fn lines_of_live_nodes_do_not_wait_for_a_silent_node() {
    let fake = FakeCluster::new();
    let server = fake.server(master(FakeResponse::Stream(String::new()))).await;
    let cluster = fake.cluster(&[server.address]).await;
    let options = options("-A");
    let pods = pods_on_two_nodes();
    let (sender, mut batches) = tokio::sync::mpsc::unbounded_channel();
    let first = tokio::select! {
        () = find(&cluster, &options, &pods, |lines| sender.send(joined(lines)).unwrap(), drop) => None,
        batch = batches.recv() => batch,
    };
    assert_eq!(first.as_deref(), Some("[a/live/main] hit\n"));
}

#[tokio::test]
async fn sorts_matching_lines_by_time() {
    let (text, clean, requested) = run_search("-A --grep (?i)^error:.*[a-z]$").await;
    let expected =
        "[b/db/main] error: first\n[a/web/main] Error: one\n[b/db/main] error: last\n[a/web/main] error: two\n";
    assert_eq!(text, expected);
    assert!(!clean, "one of them could not be read");
    assert!(
        requested.iter().all(|line| !line.contains("container=waits") && !line.contains("tailLines")),
        "{requested:?}"
    );

    let (text, _, requested) = run_search("-A -c main --timestamps --limit-bytes 30").await;
    assert!(text.starts_with("[b/db/main] 2026-01-01T00:00:01.25Z error:\n"), "{text}");
    assert!(
        requested.iter().all(|line| line.contains("tailLines=10") && !line.contains("limitBytes")),
        "{requested:?}"
    );

    assert_eq!(run_search("-A -c other").await.0, "");
}

#[tokio::test]
async fn pod_watch_survives_disconnect_and_expiry() {
    let fake = FakeCluster::new();
    let event = |kind: &str, object: &Value| format!("{}\n", json!({"type": kind, "object": object}));
    let gone = json!({"kind": "Status", "code": 410});
    let server = fake
        .server(move |line| {
            if line.contains("resourceVersion=5") {
                FakeResponse::Truncated(event("ADDED", &pod("a", "new")) + "{\"type")
            } else if line.contains("resourceVersion=6") {
                FakeResponse::Json(200, event("ERROR", &gone))
            } else {
                FakeResponse::Json(
                    200,
                    json!({"metadata": {"resourceVersion": "5"}, "items": [pod("a", "old")]}).to_string(),
                )
            }
        })
        .await;

    let cluster = fake.cluster(&[server.address]).await;
    let options = options("--node n1 -l app=web");
    let mut pod_watch = PodWatch::new(&cluster, &options);
    let name = |pod: Value| pod["metadata"]["name"].as_str().unwrap().to_owned();

    assert_eq!(pod_watch.list().await.unwrap().into_iter().map(name).collect::<Vec<_>>(), ["old"]);
    // After `new`, the version expires and all pods are listed again.
    for expected in ["new", "old", "new"] {
        assert_eq!(name(pod_watch.next().await.unwrap()), expected);
    }

    let requested = server.requests.lock().unwrap();
    let first = "GET /api/v1/namespaces/default/pods?labelSelector=app%3Dweb&fieldSelector=spec.nodeName%3Dn1";
    assert_eq!(requested.first().map(String::as_str), Some(first));
}
