use crate::logs::{LogsOptions, run};
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use serde_json::json;
use std::process::ExitCode;

#[derive(Debug, Parser)]
struct LogsArgs {
    #[command(flatten)]
    options: LogsOptions,
}

/// Runs `logs` and returns its result and the log requests. There are two pods with two containers each; the logs of
/// `b` cannot be read.
async fn run_logs(line: &str) -> (anyhow::Result<ExitCode>, Vec<String>) {
    let fake = FakeCluster::new();
    let server = fake
        .server(|line| {
            let pod = |name: &str| {
                json!({
                    "metadata": {"name": name, "namespace": "default"}, "status": {"phase": "Running"},
                    "spec": {"containers": [{"name": "c"}, {"name": "d"}], "initContainers": [{"name": "i"}]},
                })
            };

            let bad_request = json!({"kind": "Status", "code": 400, "reason": "BadRequest", "message": "no log"});
            if line.contains("/pods/b/log") {
                FakeResponse::Json(400, bad_request.to_string())
            } else if line.contains("/logs?") {
                FakeResponse::Json(404, json!({"kind": "Status", "code": 404}).to_string())
            } else if line.contains("/log") {
                FakeResponse::Json(200, "line\n".to_owned())
            } else if line.contains("/pods?") {
                FakeResponse::Json(200, json!({"items": [pod("b"), pod("a")]}).to_string())
            } else {
                FakeResponse::Json(200, pod("a").to_string())
            }
        })
        .await;

    let args = std::iter::once("logs").chain(line.split_whitespace());
    let mut options = LogsArgs::try_parse_from(args).unwrap().options;
    options.target = fake.target(&[server.address]);
    let code = run(&options).await;

    let prefix = "GET /api/v1/namespaces/default/pods/";
    let logs = server.requests.lock().unwrap();
    let logs = logs.iter().filter(|line| line.contains("/log?")).map(|line| line.trim_start_matches(prefix).to_owned());
    (code, logs.collect())
}

#[tokio::test]
async fn selector_defaults_to_all_lines() {
    let (code, logs) = run_logs("-l app=web --ignore-errors --tail=10").await;
    assert_eq!(code.unwrap(), ExitCode::SUCCESS);
    assert_eq!(logs, ["b/log?container=c&tailLines=10", "a/log?container=c&tailLines=10"]);
    assert_eq!(run_logs("-l app=web --ignore-errors").await.1, ["b/log?container=c", "a/log?container=c"]);
    assert_eq!(run_logs("a").await.1, ["a/log?container=c"]);
}

#[tokio::test]
async fn stops_at_first_error() {
    let (code, logs) = run_logs("-l app=web").await;
    assert!(format!("{:#}", code.unwrap_err()).contains("no log"));
    assert_eq!(logs.len(), 1);
}

#[tokio::test]
async fn enforces_max_log_requests() {
    let error = run_logs("-l app=web -f --all-containers").await.0.unwrap_err().to_string();
    assert!(error.contains("6 log streams") && error.contains("is 5"), "{error}");
    assert!(run_logs("-l app=web -f --all-containers --max-log-requests=6 --ignore-errors").await.0.is_ok());
}

#[tokio::test]
async fn passes_flags_to_server() {
    let all = run_logs("a --all-containers --since=1m30s --timestamps --previous").await.1;
    let log_request =
        |container: &str| format!("a/log?container={container}&previous=true&timestamps=true&sinceSeconds=90");
    assert_eq!(all, [log_request("i"), log_request("c"), log_request("d")]);

    assert_eq!(
        run_logs("a d --since=500ms --limit-bytes=7").await.1,
        ["a/log?container=d&sinceSeconds=1&limitBytes=7"]
    );
    assert_eq!(
        run_logs("a --since-time=2026-01-01T00:00:00Z").await.1,
        ["a/log?container=c&sinceTime=2026-01-01T00%3A00%3A00Z"]
    );

    assert!(run_logs("a --since=1m --since-time=2026-01-01T00:00:00Z").await.0.is_err());
    assert!(run_logs("a -c none").await.0.is_err());
}
