use crate::apply::command::{ApplyOptions, run};
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse, Server, discovery_response};
use serde_json::json;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Parser)]
struct TestCli {
    #[command(flatten)]
    options: ApplyOptions,
}

const MANIFEST: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, labels: {x: z}}\n---\n\
                        apiVersion: v1\nkind: ConfigMap\nmetadata: {name: b}\n";

/// Runs `apply`. Returns its result and the write requests.
async fn run_apply(fake: &FakeCluster, server: &Server, flags: &str) -> (anyhow::Result<ExitCode>, Vec<String>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), MANIFEST).unwrap();
    let line = format!("apply -f {} {flags}", file.path().display());
    let mut options = TestCli::try_parse_from(line.split_whitespace()).unwrap().options;
    options.target = fake.target(&[server.address]);
    let code = run(&options).await;
    let requests = server.requests.lock().unwrap().iter().filter(|line| !line.starts_with("GET")).cloned().collect();
    (code, requests)
}

/// A server on which ConfigMap `a` exists and `b` does not.
async fn server(fake: &FakeCluster) -> Server {
    fake.server(|line| {
        let missing = json!({"kind": "Status", "code": 404, "reason": "NotFound", "message": "no"});
        match discovery_response(line) {
            Some(response) => response,
            None if line.starts_with("GET") && line.ends_with("/b") => FakeResponse::Json(404, missing.to_string()),
            None => FakeResponse::Json(200, json!({"metadata": {"name": "a", "uid": "u"}}).to_string()),
        }
    })
    .await
}

#[tokio::test]
async fn flags_reach_the_server() {
    let fake = FakeCluster::new();
    let maps = "/api/v1/namespaces/default/configmaps";
    let writes = async |flags: &str| run_apply(&fake, &server(&fake).await, flags).await.1;
    let parameters = |validate: &str| format!("?fieldManager=raftsman-apply&fieldValidation={validate}");
    let patch = format!("PATCH {maps}/a");
    let post = format!("POST {maps}");

    assert_eq!(writes("").await, [patch.clone() + &parameters("Strict"), post + &parameters("Strict")]);
    assert_eq!(writes("-l x=z --validate=false").await, [patch + &parameters("Ignore")]);

    let forced = writes("-l x=z --server-side --force-conflicts --field-manager=me").await;
    assert_eq!(forced, [format!("PATCH {maps}/a?fieldManager=me&fieldValidation=Strict&force=true")]);

    let status = writes("-l x=z --server-side --subresource=status --validate=warn").await;
    assert_eq!(status, [format!("PATCH {maps}/a/status{}", parameters("Warn"))]);

    assert!(writes("--dry-run=client").await.is_empty());
    assert!(writes("--dry-run").await.is_empty(), "a bare --dry-run means client, as in kubectl");
    assert!(writes("--dry-run=server").await.iter().all(|line| line.ends_with("&dryRun=All")));
}

#[tokio::test]
async fn rejects_unsupported_flags_with_hint() {
    let fake = FakeCluster::new();
    let server = server(&fake).await;

    for (flags, hint) in [
        ("-k dir", "kustomize build dir"),
        ("-f https://x/y.yaml", "curl"),
        ("--prune", "delete -l"),
        ("--force-conflicts", "--server-side"),
        ("--subresource=status", "--server-side"),
        ("-o jsonpath", "--template"),
        ("--server-side --dry-run=client", "--dry-run=server"),
        ("--server-side --force", "--server-side"),
    ] {
        let (code, requests) = run_apply(&fake, &server, flags).await;
        let error = code.unwrap_err().to_string();
        assert!(error.contains(hint) && requests.is_empty(), "{flags}: {error}");
    }
}

#[tokio::test]
async fn an_immutable_field_is_changed_by_force_only() {
    let fake = FakeCluster::new();
    let gone = AtomicBool::new(false);
    let server = fake
        .server(move |line| {
            let status = |code: u16, reason: &str| {
                FakeResponse::Json(
                    code,
                    json!({"kind": "Status", "code": code, "reason": reason, "message": "no"}).to_string(),
                )
            };
            let object = || FakeResponse::Json(200, json!({"metadata": {"name": "a", "uid": "u"}}).to_string());

            match line.split(' ').next().unwrap() {
                _ if discovery_response(line).is_some() => discovery_response(line).unwrap(),
                "PATCH" => status(422, "Invalid"),
                "DELETE" => {
                    gone.store(true, Ordering::Relaxed);
                    object()
                }
                "GET" if gone.load(Ordering::Relaxed) => status(404, "NotFound"),
                _ => object(),
            }
        })
        .await;

    let (code, requests) = run_apply(&fake, &server, "-l x=z").await;
    assert_eq!((code.unwrap(), requests.len()), (ExitCode::FAILURE, 1));

    let (code, requests) = run_apply(&fake, &server, "-l x=z --force").await;
    assert_eq!(code.unwrap(), ExitCode::SUCCESS);
    let verbs: Vec<&str> = requests[1..].iter().map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(verbs, ["PATCH", "POST", "DELETE", "POST"]);

    let bodies = server.bodies.lock().unwrap();
    let uids: Vec<&str> = bodies.iter().filter_map(|body| body["preconditions"]["uid"].as_str()).collect();
    assert_eq!(uids, ["u"], "the delete must not hit a recreated object");
}

#[tokio::test]
async fn overwrite_false_preserves_changes_by_others() {
    let fake = FakeCluster::new();
    let live = |label: &str| {
        let last_applied = json!({"metadata": {"name": "a", "labels": {"x": "y"}}}).to_string();
        let annotations = json!({ crate::apply::LAST_APPLIED: last_applied });
        json!({"metadata": {"name": "a", "resourceVersion": "7", "labels": {"x": label}, "annotations": annotations}})
    };

    for (label, rejected) in [("y", false), ("other", true)] {
        let object = live(label).to_string();
        let server =
            fake.server(move |line| discovery_response(line).unwrap_or(FakeResponse::Json(200, object.clone()))).await;

        let (code, requests) = run_apply(&fake, &server, "-l x=z --overwrite=false").await;
        assert_eq!(code.unwrap() == ExitCode::FAILURE, rejected, "{label}");
        assert_eq!(requests.len(), usize::from(!rejected), "{label}: {requests:?}");

        let sent = server.bodies.lock().unwrap().iter().all(|body| body["metadata"]["resourceVersion"] == "7");
        assert!(sent, "the write must be conditional on the version that was read");

        let (code, _) = run_apply(&fake, &server, "-l x=z").await;
        assert_eq!(code.unwrap(), ExitCode::SUCCESS, "{label}");
    }
}

#[tokio::test]
async fn a_malformed_last_applied_annotation_is_not_overwritten() {
    let fake = FakeCluster::new();
    let annotations = json!({ crate::apply::LAST_APPLIED: "{" });
    let object = json!({"metadata": {"name": "a", "resourceVersion": "7", "annotations": annotations}}).to_string();
    let server =
        fake.server(move |line| discovery_response(line).unwrap_or(FakeResponse::Json(200, object.clone()))).await;

    let (code, requests) = run_apply(&fake, &server, "-l x=z").await;

    assert_eq!(code.unwrap(), ExitCode::FAILURE);
    assert!(requests.is_empty(), "{requests:?}");
}

#[tokio::test]
async fn force_keeps_object_if_replacement_cannot_be_created() {
    // The dry run reports invalid, forbidden or a server error; or only the real request is rejected.
    let untouched = &["PATCH", "POST"][..];
    for (dry_run_status, verbs) in
        [(422, untouched), (403, untouched), (500, untouched), (409, &["PATCH", "POST", "DELETE", "POST", "POST"])]
    {
        let fake = FakeCluster::new();
        let gone = AtomicBool::new(false);
        let server = fake
            .server(move |line| {
                let status = |code: u16| {
                    FakeResponse::Json(code, json!({"kind": "Status", "code": code, "reason": "Invalid"}).to_string())
                };
                let object =
                    json!({"metadata": {"name": "a", "uid": "u", "resourceVersion": "7"}, "data": {"k": "old"}});

                match line.split(' ').next().unwrap() {
                    _ if discovery_response(line).is_some() => discovery_response(line).unwrap(),
                    "POST" if line.contains("dryRun") => status(dry_run_status),
                    "PATCH" | "POST" if line.contains("fieldManager") => status(422),
                    "GET" if gone.load(Ordering::Relaxed) => status(404),
                    verb => {
                        gone.fetch_or(verb == "DELETE", Ordering::Relaxed);
                        FakeResponse::Json(200, object.to_string())
                    }
                }
            })
            .await;

        let (code, requests) = run_apply(&fake, &server, "-l x=z --force").await;
        assert_eq!(code.unwrap(), ExitCode::FAILURE);
        assert_eq!(requests.iter().map(|line| line.split(' ').next().unwrap()).collect::<Vec<_>>(), verbs);

        let restored = json!({"metadata": {"name": "a"}, "data": {"k": "old"}});
        assert_eq!(server.bodies.lock().unwrap().last() == Some(&restored), dry_run_status == 409);
    }
}

#[tokio::test]
async fn the_last_annotation_is_removed_when_the_manifest_drops_it() {
    let fake = FakeCluster::new();
    let last_applied = json!({"metadata": {"name": "a", "annotations": {"old": "1"}}}).to_string();
    let live =
        json!({"metadata": {"name": "a", "annotations": {"old": "1", crate::apply::LAST_APPLIED: last_applied}}})
            .to_string();
    let server =
        fake.server(move |line| discovery_response(line).unwrap_or(FakeResponse::Json(200, live.clone()))).await;
    assert_eq!(run_apply(&fake, &server, "-l x=z").await.0.unwrap(), ExitCode::SUCCESS);
    let bodies = server.bodies.lock().unwrap();
    assert_eq!(bodies[0]["metadata"]["annotations"].get("old"), Some(&serde_json::Value::Null));
}
