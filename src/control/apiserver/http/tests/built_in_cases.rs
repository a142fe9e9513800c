//! Runs the tables in `cases/`: requests for built-in kinds in which raftsman once differed from kube-apiserver.
//!
//! A table maps `APIVERSION/KIND` to a list of cases. `create` is a merge patch for the kind's seed. `update` and
//! `status` are merge patches that are sent afterwards. The last request must succeed, unless `rejected` lists the
//! fields of its errors or `code` gives its status code. `stored` and `present` check the response by JSON pointers, and
//! `warnings` is a count.
//!
//! The differential test's option `--cases` checks that kube-apiserver passes the same tables.

use super::round_trips::{Seed, client_for_seeds};
use crate::http::client::{Client, TestResponse};
use raftsman_apimachinery::patch;
use raftsman_apimachinery::strict::parse_yaml_documents;
use raftsman_apimachinery::value::{At, set};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

const MERGE_PATCH: (&str, &str) = ("content-type", "application/merge-patch+json");

fn succeeded(response: &TestResponse) -> bool {
    matches!(response.code, 200 | 201)
}

/// Returns the response to the last request of a case, and deletes its object.
async fn send_requests(client: &Client, seed: &Seed, default_name: &str, case: &Value) -> TestResponse {
    let mut object = seed.object.clone();
    if object.text("metadata.name").starts_with("seed-") {
        set(&mut object, "metadata.name", default_name);
    }
    if case.has("create") {
        object = patch::merge(&object, &case["create"]).unwrap();
    }

    let path = format!("{}/{}", seed.collection, object.text("metadata.name"));
    let mut response = client.send("POST", &seed.collection, &[], object.to_string()).await;
    if !succeeded(&response) && !case.has("update") && !case.has("status") {
        return response;
    }

    for (step, subresource) in [("update", ""), ("status", "/status")] {
        if case.has(step) {
            assert!(succeeded(&response), "{case}: {}", response.json());
            response =
                client.send("PATCH", &format!("{path}{subresource}"), &[MERGE_PATCH], case[step].to_string()).await;
        }
    }

    client.send("DELETE", &path, &[], "").await;
    response
}

fn is_as_expected(case: &Value, response: &TestResponse) -> bool {
    let body = response.json();
    if case.has("code") {
        return case["code"] == response.code;
    }

    if case.has("rejected") {
        let expected: BTreeSet<&str> = case.list("rejected").iter().filter_map(Value::as_str).collect();
        let actual: BTreeSet<&str> = body.list("details.causes").iter().map(|cause| cause.text("field")).collect();
        return !succeeded(response) && actual == expected;
    }

    let value_at = |pointer: &str| body.pointer(pointer).unwrap_or(&Value::Null);
    let has_values = case.map("stored").into_iter().flatten().all(|(pointer, value)| value_at(pointer) == value);
    let has_fields = case.list("present").iter().filter_map(Value::as_str).all(|pointer| !value_at(pointer).is_null());
    let has_warnings = !case.has("warnings") || case["warnings"] == response.headers.get_all("warning").iter().count();

    succeeded(response) && has_values && has_fields && has_warnings
}

/// Describes each case of a table that fails.
async fn failures_of(file: &Path) -> Vec<String> {
    let client = client_for_seeds().await;
    let seeds = Seed::all();
    let table = parse_yaml_documents(&std::fs::read(file).unwrap()).remove(0).parsed.unwrap().0;

    let mut failures = Vec::new();
    for (kind_index, (kind, cases)) in table.as_object().unwrap().iter().enumerate() {
        let is_of_kind =
            |seed: &&Seed| format!("{}/{}", seed.object.text("apiVersion"), seed.object.text("kind")) == *kind;
        let seed = seeds.iter().find(is_of_kind).unwrap_or_else(|| panic!("{kind} has no seed"));

        for (index, case) in cases.as_array().unwrap().iter().enumerate() {
            let response = send_requests(&client, seed, &format!("case-{kind_index}-{index}"), case).await;
            if !is_as_expected(case, &response) {
                failures.push(format!("{}: {kind}: {case}\n  {}", file.display(), response.json()));
            }
        }
    }

    failures
}

#[tokio::test]
async fn built_in_kinds_respond_as_in_kubernetes() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("http/tests/cases");
    let files: Vec<_> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!files.is_empty());

    let mut failures = Vec::new();
    for file in files {
        failures.extend(failures_of(&file).await);
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
