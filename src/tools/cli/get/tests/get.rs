use crate::get::{GetOptions, run};
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse, discovery_response};
use serde_json::json;
use std::process::ExitCode;

#[derive(Debug, Parser)]
struct GetArgs {
    #[command(flatten)]
    options: GetOptions,
}

/// Runs `get` and returns its result and the requests other than discovery.
async fn run_get(line: &str) -> (anyhow::Result<ExitCode>, Vec<String>) {
    let fake = FakeCluster::new();
    let server = fake
        .server(|line| {
            let page = |token: &str| {
                let metadata = json!({"resourceVersion": "5", "continue": token});
                let table =
                    json!({"kind": "Table", "metadata": metadata, "columnDefinitions": [{"name": "Name"}], "rows": []});
                FakeResponse::Json(200, table.to_string())
            };
            let gone = json!({"kind": "Status", "code": 410, "reason": "Expired", "message": "too old"}).to_string();

            match discovery_response(line) {
                Some(response) => response,
                None if line.contains("continue=third") => FakeResponse::Json(410, gone),
                None if line.contains("continue=second") => page("third"),
                None if line.contains("limit=1") => page("second"),
                None => page(""),
            }
        })
        .await;

    let args = std::iter::once("get").chain(line.split_whitespace());
    let mut options = GetArgs::try_parse_from(args).unwrap().options;
    options.target = fake.target(&[server.address]);

    let code = run(&options).await;
    let recorded = server.requests.lock().unwrap();

    // On a busy machine, a slow response makes the client check the masters' health.
    let health_check = ["GET /raftsman/v1/status", "GET /api/v1/namespaces/default"];
    let requests =
        recorded.iter().filter(|line| discovery_response(line).is_none() && !health_check.contains(&line.as_str()));
    (code, requests.cloned().collect())
}

#[tokio::test]
async fn paginates_and_restarts_on_expired_token() {
    let pods = "GET /api/v1/namespaces/default/pods";
    for format in ["", " -o name"] {
        let (code, requests) = run_get(&format!("pods --chunk-size=1{format}")).await;
        assert_eq!(code.unwrap(), ExitCode::SUCCESS);
        let pages = ["?limit=1", "?limit=1&continue=second", "?limit=1&continue=third", ""];
        assert_eq!(requests, pages.map(|page| format!("{pods}{page}")));
    }
    assert_eq!(run_get("pods --chunk-size=0").await.1, [pods]);
    assert_eq!(run_get("pods").await.1, [format!("{pods}?limit=500")]);
}

#[tokio::test]
async fn quorum_loss_is_an_error_not_an_empty_list() {
    let fake = FakeCluster::new();
    let handler = |line: &str| {
        let members = [1, 2, 3].map(|id| json!({"id": id, "name": format!("m{id}"), "voter": true}));
        let status = json!({"member": 1, "term": 4, "leader": 2, "members": members});
        match discovery_response(line) {
            Some(response) => response,
            None if line.contains("/raftsman/v1/status") => FakeResponse::Json(200, status.to_string()),
            None => FakeResponse::Hang,
        }
    };
    let survivor = fake.server(handler).await;

    let mut options = GetArgs::try_parse_from(["get", "pods"]).unwrap().options;
    options.target = fake.target(&[survivor.address]);

    // The error must end the command, which would otherwise report an empty result.
    let error = run(&options).await.unwrap_err().to_string();
    assert!(error.contains("reachable (m1), quorum requires 2: start m2 or m3"), "{error}");
}

#[tokio::test]
async fn requests_subresources_and_raw_paths() {
    let deployments = "GET /apis/apps/v1/namespaces/default/deployments";
    assert_eq!(run_get("deployment web --subresource=scale").await.1, [format!("{deployments}/web/scale")]);
    assert!(run_get("deployments --subresource=scale").await.0.is_err());
    assert_eq!(run_get("--raw /api/v1/nodes?limit=3").await.1, ["GET /api/v1/nodes?limit=3"]);
    assert!(run_get("--raw api").await.0.is_err());
    assert!(run_get("pods --output-watch-events").await.0.is_err());
}

#[tokio::test]
async fn uses_namespace_from_manifest() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "apiVersion: v1\nkind: Pod\nmetadata: {name: a, namespace: other}\n").unwrap();
    let (_, requests) = run_get(&format!("-f {} -o name", file.path().display())).await;
    assert_eq!(requests, ["GET /api/v1/namespaces/other/pods/a"]);
}

#[test]
fn prints_watch_event_column() {
    use crate::get::table::TablePrinter;
    let options = GetArgs::try_parse_from(["get", "pods", "-w", "--output-watch-events"]).unwrap().options;
    let mut printer = TablePrinter::new(&options, &crate::resources::Resource::default());
    let row = json!({"cells": ["web"], "object": {"metadata": {"name": "web"}}});
    let table = json!({"kind": "Table", "columnDefinitions": [{"name": "Name"}], "rows": [row]});

    printer.add(&table);
    printer.add_event(&table, "DELETED");
    assert_eq!(printer.drain(), "EVENT     NAME\nADDED     web\nDELETED   web\n");

    // A subresource for which the server has no table.
    let mut printer = TablePrinter::new(&options, &crate::resources::Resource::default());
    printer.add(&json!({"kind": "Scale", "metadata": {"name": "web", "creationTimestamp": "2026-01-01T00:00:00Z"}}));
    assert!(printer.finish().contains("ADDED   web    2026-01-01T00:00:00Z"));
}
