use super::{ExecOptions, resolve_pod};
use clap::Parser;
use raftsman_client::connect::Cluster;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse, discovery_response};
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Debug, Parser)]
struct ExecArgs {
    #[command(flatten)]
    options: ExecOptions,
}

/// Resolves the target pod. The deployment's pod is running from the third list on; pod `done` has completed.
async fn resolve(line: &str) -> anyhow::Result<String> {
    let fake = FakeCluster::new();
    let lists = AtomicUsize::new(0);
    let server = fake
        .server(move |line| {
            let pod = |name: &str, phase: &str| json!({"metadata": {"name": name}, "status": {"phase": phase}});
            let body = if line.contains("/deployments/web") {
                json!({"spec": {"selector": {"matchLabels": {"app": "web"}}}})
            } else if line.contains("/pods?labelSelector=app%3Dweb") {
                let started = lists.fetch_add(1, Ordering::Relaxed) > 1;
                json!({"items": [pod("web-1", if started { "Running" } else { "Pending" })]})
            } else {
                pod("done", "Succeeded")
            };
            discovery_response(line).unwrap_or_else(|| FakeResponse::Json(200, body.to_string()))
        })
        .await;

    let args = std::iter::once("exec").chain(line.split_whitespace());
    let mut options = ExecArgs::try_parse_from(args)?.options;
    options.target = fake.target(&[server.address]);

    let pod = resolve_pod(&Cluster::open(&options.target).await?, &options).await?;
    Ok(format!("{} {}", pod["metadata"]["name"].as_str().unwrap(), pod["status"]["phase"].as_str().unwrap()))
}

#[tokio::test]
async fn waits_for_workload_pod_to_run() {
    assert_eq!(resolve("deployment/web -- date").await.unwrap(), "web-1 Running");
    assert_eq!(resolve("deployment/web --pod-running-timeout=0 -- date").await.unwrap(), "web-1 Pending");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n").unwrap();
    assert_eq!(resolve(&format!("-f {} -- date", file.path().display())).await.unwrap(), "web-1 Running");
}

#[tokio::test]
async fn rejects_completed_pod() {
    let error = resolve("pod/done -- date").await.unwrap_err().to_string();
    assert!(error.contains("completed pod") && error.contains("Succeeded"), "{error}");
    assert!(resolve("-- date").await.is_err(), "no pod is named");
}
