#![allow(clippy::unwrap_used)]

use super::*;
use crate::connect::fake::{Answer, Fake, Server, catalog};
use clap::Parser;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    options: DeleteOptions,
}

fn options(line: &str) -> DeleteOptions {
    Line::try_parse_from(std::iter::once("delete").chain(line.split_whitespace())).unwrap().options
}

fn sent(line: &str) -> Value {
    body(&options(line), None)
}

#[test]
fn grace_and_cascade_are_as_kubectl_sends_them() {
    assert_eq!(sent("pod a")["gracePeriodSeconds"], Value::Null);
    assert_eq!(sent("pod a")["propagationPolicy"], "Background");
    assert_eq!(sent("pod a --grace-period=0")["gracePeriodSeconds"], 1);
    assert_eq!(sent("pod a --grace-period=0 --force")["gracePeriodSeconds"], 0);
    assert_eq!(sent("pod a --force")["gracePeriodSeconds"], 0);
    assert_eq!(sent("pod a --grace-period -1")["gracePeriodSeconds"], Value::Null);
    assert_eq!(sent("pod a --now --cascade=orphan")["gracePeriodSeconds"], 1);
    assert_eq!(sent("rc a --cascade orphan")["propagationPolicy"], "Orphan");
    assert_eq!(sent("rc a --cascade=false")["propagationPolicy"], "Orphan");
    assert_eq!(sent("rc a --dry-run=server")["dryRun"], json!(["All"]));
    assert_eq!(sent("rc a")["dryRun"], Value::Null);
    assert!(!options("pod a --wait=false").wait);
}

#[test]
fn times_are_kubectls_and_bare_numbers_are_seconds() {
    for (flag, seconds) in [("30s", 30), ("1m", 60), ("0", 0), ("0s", 0), ("1m30s", 90), ("5", 5)] {
        assert_eq!(options(&format!("pod a --timeout={flag}")).timeout, Duration::from_secs(seconds), "{flag}");
    }
    assert!(Line::try_parse_from(["delete", "pod", "a", "--timeout=soon"]).is_err());
}

#[test]
fn what_contradicts_itself_is_refused() {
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
        assert!(check(&options(line)).is_err(), "{line}");
    }
    for line in ["pods -l a=b --field-selector=c=d", "-f a.yaml -l a=b", "pods --all -A --dry-run"] {
        assert!(check(&options(line)).is_ok(), "{line}");
    }
}

/// Pods, of which only b is in a list; one is gone once it is deleted.
async fn pods(fake: &Fake) -> Server {
    let gone = Mutex::new(BTreeSet::new());
    fake.server(move |line| {
        let list = json!({"items": [{"metadata": {"name": "b", "namespace": "default", "uid": "u-b"}}]});
        let missing = json!({"kind": "Status", "code": 404, "reason": "NotFound", "message": "no"});
        match catalog(line) {
            Some(answer) => answer,
            None if line.starts_with("DELETE") => {
                gone.lock().unwrap().insert(line.replacen("DELETE", "GET", 1));
                Answer::Json(200, json!({"details": {}}).to_string())
            }
            None if line.contains("/pods?") || line.ends_with("/pods") => Answer::Json(200, list.to_string()),
            None if gone.lock().unwrap().contains(line) => Answer::Json(404, missing.to_string()),
            None => Answer::Json(200, json!({"metadata": {"uid": "u"}}).to_string()),
        }
    })
    .await
}

/// A lost answer is asked for again elsewhere: what has taken the name meanwhile stays.
#[tokio::test]
async fn only_the_object_that_was_there_is_deleted() {
    let fake = Fake::new();
    for (line, uid) in [("pods --all", "u-b"), ("pod a", "u")] {
        let server = pods(&fake).await;
        let mut options = options(line);
        options.target = fake.target(&[server.address]);
        assert_eq!(run(&options).await.unwrap(), ExitCode::SUCCESS, "{line}");
        assert_eq!(server.bodies.lock().unwrap()[0]["preconditions"], json!({"uid": uid}), "{line}");
    }
}

/// Where a name has changed hands between the look and the deletion, who named it means the new one, and a list did not.
#[tokio::test]
async fn a_name_that_has_changed_hands() {
    for (listed, deletions) in [(None, 2), (Some("u0"), 1)] {
        let fake = Fake::new();
        let looks = AtomicU32::new(0);
        let deleted = AtomicU32::new(0);
        let server = fake
            .server(move |line| {
                if line.starts_with("GET") {
                    let uid = format!("u{}", looks.fetch_add(1, Ordering::Relaxed) + u32::from(listed.is_some()));
                    return Answer::Json(200, json!({"metadata": {"uid": uid}}).to_string());
                }
                let conflict = json!({"kind": "Status", "code": 409, "reason": "Conflict", "message": "no"});
                match deleted.fetch_add(1, Ordering::Relaxed) {
                    0 => Answer::Json(409, conflict.to_string()),
                    _ => Answer::Json(200, json!({"details": {}}).to_string()),
                }
            })
            .await;
        let cluster = fake.cluster(&[server.address]).await;
        let sent = |uid: Option<&str>| json!({ "uid": uid });
        let done = one::delete(&cluster, "/api/v1/namespaces/default/pods/a", listed, sent).await;
        match listed {
            None => assert_eq!(done.unwrap().as_deref(), Some("u1")),
            Some(_) => assert_eq!(done.unwrap_err().code(), Some(404)),
        }
        assert_eq!(server.bodies.lock().unwrap().len(), deletions);
    }
}

async fn deleted(line: &str) -> Vec<String> {
    let fake = Fake::new();
    let server = pods(&fake).await;
    let mut options = options(line);
    options.target = fake.target(&[server.address]);
    assert_eq!(run(&options).await.unwrap(), ExitCode::SUCCESS, "{line}");
    let asked = server.asked.lock().unwrap();
    asked.iter().filter(|line| line.starts_with("DELETE") || line.contains("Selector")).cloned().collect()
}

#[tokio::test]
async fn names_and_fields_say_what_goes_and_a_dry_run_deletes_nothing() {
    let one = |name: &str| format!("DELETE /api/v1/namespaces/default/pods/{name}");
    assert_eq!(deleted("pod a c").await, [one("a"), one("c")]);
    let list = "GET /api/v1/namespaces/default/pods?fieldSelector=spec.nodeName%3Dn1".to_owned();
    assert_eq!(deleted("pods --field-selector spec.nodeName=n1").await, [list, one("b")]);
    assert_eq!(deleted("pods --all").await, [one("b")]);
    assert!(deleted("pod a --dry-run=client").await.is_empty());
    assert_eq!(deleted("pod a --dry-run=server").await, [one("a")]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let manifest = "apiVersion: v1\nkind: Pod\nmetadata: {name: x, namespace: other, labels: {a: b}}\n---\n\
                    apiVersion: v1\nkind: Pod\nmetadata: {name: z}\n";
    std::fs::write(file.path(), manifest).unwrap();
    let path = file.path().display();
    let other = "DELETE /api/v1/namespaces/other/pods/x".to_owned();
    assert_eq!(deleted(&format!("-f {path}")).await, [other.clone(), one("z")]);
    assert_eq!(deleted(&format!("-f {path} -l a=b")).await, [other]);
}

#[tokio::test]
async fn who_is_asked_and_does_not_say_yes_deletes_nothing() {
    let fake = Fake::new();
    let server = pods(&fake).await;
    let cluster = fake.cluster(&[server.address]).await;
    let catalog = Catalog::fetch(&cluster).await.unwrap();
    let mut finish = Finish::default();
    let asked = doomed(&cluster, &catalog, &options("pod a -i"), &mut finish).await.unwrap();
    let seen = confirm::seen(&cluster, asked, false, &mut finish).await.unwrap();
    assert_eq!(seen[0].uid.as_deref(), Some("u"), "what takes the name now is another one");
    for (answer, yes) in [("y\n", true), ("Y", true), ("n\n", false), ("yes\n", false), ("", false)] {
        assert_eq!(confirm::confirmed(&seen, answer.as_bytes()), yes, "{answer:?}");
    }
}

#[tokio::test]
async fn a_path_is_deleted_as_it_is() {
    let path = "/api/v1/namespaces/default/pods/a?gracePeriodSeconds=0";
    assert_eq!(deleted(&format!("--raw {path}")).await, [format!("DELETE {path}")]);
    for line in ["pod a", "-i", "-o name", "--all", "-R"] {
        let words = format!("delete --raw /api {line}");
        assert!(Line::try_parse_from(words.split(' ')).is_err(), "{line}");
    }
    assert!(run(&options("--raw /api -f a -f b")).await.unwrap_err().to_string().contains("one -f"));
}

#[tokio::test]
async fn an_empty_name_or_selector_and_a_raw_dry_run_delete_nothing() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "{apiVersion: v1, kind: Pod, metadata: {generateName: job-}}").unwrap();
    let path = "/api/v1/namespaces/default/pods/a";
    let mut harmful = Vec::new();
    for words in [
        &["pod", ""][..],
        &["pod", "a", ""],
        &["pod/.."],
        &["pods", "-l", ""],
        &["pods", "--field-selector", " "],
        &["-f", file.path().to_str().unwrap()],
        &["--raw", path, "--dry-run=server"],
        &["--raw", path, "--cascade=orphan"],
    ] {
        let fake = Fake::new();
        let server = pods(&fake).await;
        let mut options = Line::try_parse_from(["delete", "--wait=false"].iter().chain(words)).unwrap().options;
        options.target = fake.target(&[server.address]);
        let succeeded = run(&options).await.is_ok_and(|code| code == ExitCode::SUCCESS);
        if succeeded || server.asked.lock().unwrap().iter().any(|line| line.starts_with("DELETE")) {
            harmful.push(words.join(" "));
        }
    }
    assert!(harmful.is_empty(), "{harmful:?}");
}

#[tokio::test]
async fn a_namespace_stays_in_its_path_segment() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: 'prod?'}}").unwrap();
    assert_eq!(deleted(&format!("-f {}", file.path().display())).await, ["DELETE /api/v1/namespaces/prod%3F/pods/a"]);
}
