use crate::get::GetOptions;
use crate::get::watch;
use crate::resources::{Resource, Selection};
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse, Server};
use serde_json::json;
use std::time::Duration;

#[derive(Parser)]
struct GetArgs {
    #[command(flatten)]
    options: GetOptions,
}

fn pods() -> Selection {
    let resource = Resource {
        version: "v1".to_owned(),
        plural: "pods".to_owned(),
        singular: "pod".to_owned(),
        kind: "Pod".to_owned(),
        namespaced: true,
        ..Resource::default()
    };
    Selection { resource, names: Vec::new(), namespace: None }
}

fn event(kind: &str, version: &str) -> String {
    let row = json!({"cells": ["web"], "object": {"metadata": {"name": "web", "resourceVersion": version}}});
    format!("{}\n", json!({"type": kind, "object": {"kind": "Table", "rows": [row]}}))
}

async fn wait_for_request(server: &Server, fragment: &str) -> String {
    let find = || server.requests.lock().unwrap().iter().find(|line| line.contains(fragment)).cloned();
    let wait = async {
        loop {
            if let Some(line) = find() {
                return line;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };

    tokio::time::timeout(Duration::from_secs(10), wait)
        .await
        .unwrap_or_else(|_| unreachable!("never asked for {fragment}"))
}

#[tokio::test]
async fn resumes_on_another_master_from_last_version() {
    let fake = FakeCluster::new();
    let list = json!({"kind": "Table", "metadata": {"resourceVersion": "5"}, "columnDefinitions": [{"name": "Name"}], "rows": []});
    let first = fake
        .server(move |line| match (line.contains("watch=true"), line.contains("/pods")) {
            (true, _) => FakeResponse::Truncated(event("ADDED", "6") + &event("BOOKMARK", "9")),
            (_, true) => FakeResponse::Json(200, list.to_string()),
            _ => FakeResponse::Disconnect,
        })
        .await;
    let second = fake.server(|_| FakeResponse::Stream(event("MODIFIED", "12"))).await;

    let cluster = fake.cluster(&[first.address, second.address]).await;
    let options = GetArgs::try_parse_from(["get", "pods", "-w"]).unwrap().options;
    let task = tokio::spawn(async move { watch::run(&cluster, &options, &pods(), None).await });

    assert!(wait_for_request(&first, "watch=true").await.contains("resourceVersion=5"));
    assert!(wait_for_request(&second, "watch=true").await.contains("resourceVersion=9"));
    task.abort();
}

#[tokio::test]
async fn relists_when_version_expires() {
    let fake = FakeCluster::new();
    let gone =
        json!({"type": "ERROR", "object": {"kind": "Status", "code": 410, "reason": "Expired", "message": "too old"}});
    let list = |version: &str| json!({"metadata": {"resourceVersion": version}, "columnDefinitions": [{"name": "Name"}], "rows": []});
    let lists = std::sync::Mutex::new(vec![list("50"), list("5")]);

    let server = fake
        .server(move |line| {
            if line.contains("resourceVersion=50") {
                FakeResponse::Stream(String::new())
            } else if line.contains("watch=true") {
                FakeResponse::Json(200, format!("{gone}\n"))
            } else {
                FakeResponse::Json(200, lists.lock().unwrap().pop().unwrap_or_default().to_string())
            }
        })
        .await;

    let cluster = fake.cluster(&[server.address]).await;
    let options = GetArgs::try_parse_from(["get", "pods", "-w"]).unwrap().options;
    let task = tokio::spawn(async move { watch::run(&cluster, &options, &pods(), None).await });

    wait_for_request(&server, "resourceVersion=50").await;
    task.abort();
}

#[tokio::test]
async fn watches_without_server_print() {
    let fake = FakeCluster::new();
    let server = fake
        .server(|line| match line.contains("watch=true") {
            true => FakeResponse::Stream(String::new()),
            false => FakeResponse::Json(200, json!({"metadata": {"resourceVersion": "7"}, "items": []}).to_string()),
        })
        .await;

    let cluster = fake.cluster(&[server.address]).await;
    let options = GetArgs::try_parse_from(["get", "pods", "-w", "--server-print=false"]).unwrap().options;
    let task = tokio::spawn(async move { watch::run(&cluster, &options, &pods(), None).await });

    assert!(wait_for_request(&server, "watch=true").await.contains("resourceVersion=7"));
    task.abort();
}
