use super::*;
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse, Server, discovery_response};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

#[derive(Debug, Parser)]
struct DeleteArgs {
    #[command(flatten)]
    options: DeleteOptions,
}

fn options(line: &str) -> DeleteOptions {
    DeleteArgs::try_parse_from(std::iter::once("delete").chain(line.split_whitespace())).unwrap().options
}

fn request_body_for(line: &str) -> Value {
    request_body(&options(line), None)
}

#[test]
fn sends_grace_period_and_cascade_like_kubectl() {
    assert_eq!(request_body_for("pod a")["gracePeriodSeconds"], Value::Null);
    assert_eq!(request_body_for("pod a")["propagationPolicy"], "Background");
    assert_eq!(request_body_for("pod a --grace-period=0")["gracePeriodSeconds"], 1);
    assert_eq!(request_body_for("pod a --grace-period=0 --force")["gracePeriodSeconds"], 0);
    assert_eq!(request_body_for("pod a --force")["gracePeriodSeconds"], 0);
    assert_eq!(request_body_for("pod a --grace-period -1")["gracePeriodSeconds"], Value::Null);
    assert_eq!(request_body_for("pod a --now --cascade=orphan")["gracePeriodSeconds"], 1);

    assert_eq!(request_body_for("rc a --cascade orphan")["propagationPolicy"], "Orphan");
    assert_eq!(request_body_for("rc a --cascade=false")["propagationPolicy"], "Orphan");

    assert_eq!(request_body_for("rc a --dry-run=server")["dryRun"], json!(["All"]));
    assert_eq!(request_body_for("rc a")["dryRun"], Value::Null);
    assert!(!options("pod a --wait=false").wait);
}

#[test]
fn parses_timeout_as_duration_or_seconds() {
    for (flag, seconds) in [("30s", 30), ("1m", 60), ("0", 0), ("0s", 0), ("1m30s", 90), ("5", 5)] {
        assert_eq!(options(&format!("pod a --timeout={flag}")).timeout, Duration::from_secs(seconds), "{flag}");
    }
    assert!(DeleteArgs::try_parse_from(["delete", "pod", "a", "--timeout=soon"]).is_err());
}

#[test]
fn rejects_conflicting_flags() {
    for line in [
        "",
        "-f a.yaml pod a",
        "-f a.yaml --all",
        "pods --all -l a=b",
        "pods --all --field-selector a=b",
        "pod a --now --grace-period=3",
        "pod a --force --grace-period=3",
        "pod a --force --now",
        "pods --all -A -n x",
    ] {
        assert!(validate_flags(&options(line)).is_err(), "{line}");
    }
    for line in ["pods -l a=b --field-selector=c=d", "-f a.yaml -l a=b", "pods --all -A --dry-run"] {
        assert!(validate_flags(&options(line)).is_ok(), "{line}");
    }
}

/// Serves pods. Lists contain only `b`, and a deleted pod returns 404.
async fn pod_server(fake: &FakeCluster) -> Server {
    let gone = Mutex::new(BTreeSet::new());
    fake.server(move |line| {
        let list = json!({"items": [{"metadata": {"name": "b", "namespace": "default", "uid": "u-b"}}]});
        let missing = json!({"kind": "Status", "code": 404, "reason": "NotFound", "message": "no"});

        match discovery_response(line) {
            Some(response) => response,
            None if line.starts_with("DELETE") => {
                gone.lock().unwrap().insert(line.replacen("DELETE", "GET", 1));
                FakeResponse::Json(200, json!({"details": {}}).to_string())
            }
            None if line.contains("/pods?") || line.ends_with("/pods") => FakeResponse::Json(200, list.to_string()),
            None if gone.lock().unwrap().contains(line) => FakeResponse::Json(404, missing.to_string()),
            None => FakeResponse::Json(200, json!({"metadata": {"uid": "u"}}).to_string()),
        }
    })
    .await
}

/// The UID precondition keeps a retried DELETE from removing a new object with the same name.
#[tokio::test]
async fn sends_uid_precondition() {
    let fake = FakeCluster::new();
    for (line, uid) in [("pods --all", "u-b"), ("pod a", "u")] {
        let server = pod_server(&fake).await;
        let mut options = options(line);
        options.target = fake.target(&[server.address]);
        assert_eq!(run(&options).await.unwrap(), ExitCode::SUCCESS, "{line}");
        assert_eq!(server.bodies.lock().unwrap()[0]["preconditions"], json!({"uid": uid}), "{line}");
    }
}

/// If the object is replaced between the GET and the DELETE, deletion by name removes the new one, but deletion from a
/// list does not.
#[tokio::test]
async fn handles_object_replaced_before_delete() {
    for (listed, deletions) in [(None, 2), (Some("u0"), 1)] {
        let fake = FakeCluster::new();
        let gets = AtomicU32::new(0);
        let deleted = AtomicU32::new(0);
        let server = fake
            .server(move |line| {
                if line.starts_with("GET") {
                    let uid = format!("u{}", gets.fetch_add(1, Ordering::Relaxed) + u32::from(listed.is_some()));
                    return FakeResponse::Json(200, json!({"metadata": {"uid": uid}}).to_string());
                }

                let conflict = json!({"kind": "Status", "code": 409, "reason": "Conflict", "message": "no"});
                match deleted.fetch_add(1, Ordering::Relaxed) {
                    0 => FakeResponse::Json(409, conflict.to_string()),
                    _ => FakeResponse::Json(200, json!({"details": {}}).to_string()),
                }
            })
            .await;

        let cluster = fake.cluster(&[server.address]).await;
        let sent = |uid: Option<&str>| json!({ "uid": uid });
        let done = object::delete(&cluster, "/api/v1/namespaces/default/pods/a", listed, sent).await;

        match listed {
            None => assert_eq!(done.unwrap().as_deref(), Some("u1")),
            Some(_) => assert_eq!(done.unwrap_err().code(), Some(404)),
        }
        assert_eq!(server.bodies.lock().unwrap().len(), deletions);
    }
}

async fn delete_requests(line: &str) -> Vec<String> {
    let fake = FakeCluster::new();
    let server = pod_server(&fake).await;
    let mut options = options(line);
    options.target = fake.target(&[server.address]);
    assert_eq!(run(&options).await.unwrap(), ExitCode::SUCCESS, "{line}");
    let requests = server.requests.lock().unwrap();
    requests.iter().filter(|line| line.starts_with("DELETE") || line.contains("Selector")).cloned().collect()
}

#[tokio::test]
async fn selects_by_name_field_or_manifest_and_honors_dry_run() {
    let delete_line = |name: &str| format!("DELETE /api/v1/namespaces/default/pods/{name}");
    assert_eq!(delete_requests("pod a c").await, [delete_line("a"), delete_line("c")]);

    let list = "GET /api/v1/namespaces/default/pods?fieldSelector=spec.nodeName%3Dn1".to_owned();
    assert_eq!(delete_requests("pods --field-selector spec.nodeName=n1").await, [list, delete_line("b")]);
    assert_eq!(delete_requests("pods --all").await, [delete_line("b")]);

    assert!(delete_requests("pod a --dry-run=client").await.is_empty());
    assert_eq!(delete_requests("pod a --dry-run=server").await, [delete_line("a")]);

    let file = tempfile::NamedTempFile::new().unwrap();
    let manifest = "apiVersion: v1\nkind: Pod\nmetadata: {name: x, namespace: other, labels: {a: b}}\n---\n\
                    apiVersion: v1\nkind: Pod\nmetadata: {name: z}\n";
    std::fs::write(file.path(), manifest).unwrap();
    let path = file.path().display();

    let other = "DELETE /api/v1/namespaces/other/pods/x".to_owned();
    assert_eq!(delete_requests(&format!("-f {path}")).await, [other.clone(), delete_line("z")]);
    assert_eq!(delete_requests(&format!("-f {path} -l a=b")).await, [other]);
}

#[tokio::test]
async fn interactive_requires_y() {
    let fake = FakeCluster::new();
    let server = pod_server(&fake).await;
    let cluster = fake.cluster(&[server.address]).await;
    let catalog = Catalog::fetch(&cluster).await.unwrap();
    let mut errors = ErrorReporter::default();
    let candidates = find_candidates(&cluster, &catalog, &options("pod a -i"), &mut errors).await.unwrap();
    let pinned = confirm::pin_uids(&cluster, candidates, false, &mut errors).await.unwrap();
    assert_eq!(pinned[0].uid.as_deref(), Some("u"), "the UID is pinned before the prompt");
    for (input, yes) in [("y\n", true), ("Y", true), ("n\n", false), ("yes\n", false), ("", false)] {
        assert_eq!(confirm::prompt(&pinned, input.as_bytes()), yes, "{input:?}");
    }
}

#[tokio::test]
async fn raw_deletes_path_unmodified() {
    let path = "/api/v1/namespaces/default/pods/a?gracePeriodSeconds=0";
    assert_eq!(delete_requests(&format!("--raw {path}")).await, [format!("DELETE {path}")]);
    for line in ["pod a", "-i", "-o name", "--all", "-R"] {
        let args = format!("delete --raw /api {line}");
        assert!(DeleteArgs::try_parse_from(args.split(' ')).is_err(), "{line}");
    }
    assert!(run(&options("--raw /api -f a -f b")).await.unwrap_err().to_string().contains("one -f"));
}

#[tokio::test]
async fn an_empty_name_or_selector_and_a_raw_dry_run_delete_nothing() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "{apiVersion: v1, kind: Pod, metadata: {generateName: job-}}").unwrap();
    let path = "/api/v1/namespaces/default/pods/a";

    let mut harmful = Vec::new();
    for args in [
        &["pod", ""][..],
        &["pod", "a", ""],
        &["pod/.."],
        &["pods", "-l", ""],
        &["pods", "--field-selector", " "],
        &["-f", file.path().to_str().unwrap()],
        &["--raw", path, "--dry-run=server"],
        &["--raw", path, "--cascade=orphan"],
    ] {
        let fake = FakeCluster::new();
        let server = pod_server(&fake).await;
        let mut options = DeleteArgs::try_parse_from(["delete", "--wait=false"].iter().chain(args)).unwrap().options;
        options.target = fake.target(&[server.address]);

        let succeeded = run(&options).await.is_ok_and(|code| code == ExitCode::SUCCESS);
        if succeeded || server.requests.lock().unwrap().iter().any(|line| line.starts_with("DELETE")) {
            harmful.push(args.join(" "));
        }
    }

    assert!(harmful.is_empty(), "{harmful:?}");
}

#[tokio::test]
async fn a_namespace_stays_in_its_path_segment() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: 'prod?'}}").unwrap();
    assert_eq!(
        delete_requests(&format!("-f {}", file.path().display())).await,
        ["DELETE /api/v1/namespaces/prod%3F/pods/a"]
    );
}
