//! The options of writes, deletes and lists.

use super::access::{create, named};
use crate::http::client::{client, names};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const MERGE: [(&str, &str); 1] = [("content-type", "application/merge-patch+json")];

fn bound_pod(name: &str) -> Value {
    named(name, json!({ "nodeName": "n1", "containers": [{ "name": "c", "image": "i" }] }))
}

#[tokio::test]
async fn options_are_validated_before_anything_is_written() {
    let client = client().await;
    client.create_config_map("a", "x").await;

    for (method, suffix, body, code) in [
        ("POST", "?dryRun=", r#"{"metadata":{"name":"b"}}"#, 422),
        ("PATCH", "/a?force=false", "{}", 422),
        ("DELETE", "/a?dryRun", "", 422),
        ("DELETE", "/a?dryRun=All", "{}", 200),
        ("DELETE", "/a?uid=other", "", 409),
        ("DELETE", "/a?resourceVersion=1", "", 409),
        ("DELETE", "/a?gracePeriodSeconds=x", "", 400),
        ("DELETE", "/a?propagationPolicy=", "", 422),
        ("DELETE", "/a?propagationPolicy=ignored", r#"{"dryRun":["All"]}"#, 200),
        ("DELETE", "/a", r#"{"preconditions":{"uid":""}}"#, 409),
        ("DELETE", "/a", r#"{"dryRun":[1]}"#, 400),
        ("DELETE", "?limit=x", "", 400),
        ("GET", "/a?export=yes", "", 400),
        ("GET", "?timeoutSeconds=x", "", 400),
        ("GET", "?continue=x&resourceVersion=0&resourceVersionMatch=NotOlderThan", "", 422),
        ("GET", "?resourceVersionMatch=Exact", "", 422),
        ("GET", "?watch=1&continue=x", "", 422),
        ("GET", "?watch=1&sendInitialEvents=true", "", 422),
    ] {
        let headers: &[_] = if method == "PATCH" { &MERGE } else { &[] };
        let response = client.open(method, &format!("{CONFIG_MAPS}{suffix}"), headers, body).await;

        assert_eq!(response.status(), code, "{method} {suffix} {body}");
    }

    assert_eq!(names(&client.get(CONFIG_MAPS).await), ["a"]);
}

#[tokio::test]
async fn only_a_table_validates_its_options() {
    let client = client().await;
    let path = format!("{CONFIG_MAPS}?includeObject=x");

    for (accept, code) in [("application/json", 200), ("application/json;as=Table;g=meta.k8s.io;v=v1", 400)] {
        assert_eq!(client.send("GET", &path, &[("accept", accept)], "").await.code, code);
    }
}

#[tokio::test]
async fn an_error_carries_the_warnings() {
    let client = client().await;
    let pod = named("p", json!({ "container": [] }));

    let response = client.send("POST", PODS, &[], pod.to_string()).await;
    assert_eq!(response.code, 422);
    assert!(response.headers["warning"].to_str().unwrap().contains("spec.container"));
}

#[tokio::test]
async fn a_propagation_policy_changes_finalizers_only_if_needed() {
    let client = client().await;
    create(&client, CONFIG_MAPS, json!({ "metadata": { "name": "a", "finalizers": ["orphan", "a.io/b"] } })).await;

    for (query, code, finalizers) in
        [("orphanDependents=true", 200, vec!["orphan", "a.io/b"]), ("orphanDependents=false", 202, vec!["a.io/b"])]
    {
        let response = client.send("DELETE", &format!("{CONFIG_MAPS}/a?{query}"), &[], "").await;

        assert_eq!(response.code, code);
        assert_eq!(meta::finalizers(&response.json()), finalizers);
    }
}

#[tokio::test]
async fn a_pending_delete_keeps_its_propagation_policy() {
    let client = client().await;

    for (collection, object) in [(PODS, bound_pod("a")), ("/api/v1/namespaces", named("a", json!({})))] {
        create(&client, collection, object).await;

        for policy in ["Orphan", "Background"] {
            let response = client.send("DELETE", &format!("{collection}/a?propagationPolicy={policy}"), &[], "").await;
            assert_eq!(meta::finalizers(&response.json()), ["orphan"], "{collection} {policy}");
        }
    }
}

#[tokio::test]
async fn a_request_to_orphan_counts_beside_a_body_and_after_another_delete() {
    let client = client().await;

    for (name, query) in [("a", "propagationPolicy=Orphan"), ("b", "orphanDependents=true")] {
        create(&client, PODS, bound_pod(name)).await;
        client.send("DELETE", &format!("{PODS}/{name}"), &[], "").await;

        let body = r#"{"propagationPolicy":"Background"}"#;
        let response = client.send("DELETE", &format!("{PODS}/{name}?{query}"), &[], body).await;
        assert_eq!(meta::finalizers(&response.json()), ["orphan"], "{query}");
    }
}

#[tokio::test]
async fn a_terminating_pod_that_has_ended_waits_for_a_forced_delete() {
    let client = client().await;
    let path = format!("{PODS}/a");
    create(&client, PODS, bound_pod("a")).await;
    client.send("DELETE", &path, &[], "").await;
    client.send("PATCH", &format!("{path}/status"), &MERGE, r#"{"status":{"phase":"Failed"}}"#).await;

    for (options, grace, code) in [("{}", 30, 200), (r#"{"gracePeriodSeconds":0}"#, 0, 404)] {
        let pod = client.send("DELETE", &path, &[], options).await.json();

        assert_eq!(pod.int("metadata.deletionGracePeriodSeconds"), Some(grace));
        assert_eq!(client.send("GET", &path, &[], "").await.code, code);
    }
}

#[tokio::test]
async fn a_policy_sees_the_options_of_a_delete_and_can_warn() {
    let client = client().await;
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule = json!({ "operations": ["DELETE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"] });
    let policy = json!({
        "matchConstraints": { "resourceRules": [rule] },
        "validations": [{ "expression": "request.options.gracePeriodSeconds > 0" }],
    });
    let binding = json!({ "policyName": "graceful", "validationActions": ["Warn"] });

    create(&client, &format!("{group}/validatingadmissionpolicies"), named("graceful", policy)).await;
    create(&client, &format!("{group}/validatingadmissionpolicybindings"), named("graceful", binding)).await;
    create(&client, PODS, bound_pod("a")).await;

    for (query, warns) in [("", false), ("?gracePeriodSeconds=0", true)] {
        let response = client.send("DELETE", &format!("{PODS}/a{query}"), &[], "").await;
        assert_eq!(response.headers.contains_key("warning"), warns, "{query}");
    }
}

#[tokio::test]
async fn an_eviction_returns_the_warnings_of_admission() {
    let client = client().await;
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule =
        json!({ "operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/eviction"] });
    let policy = json!({ "matchConstraints": { "resourceRules": [rule] }, "validations": [{ "expression": "false" }] });
    let binding = json!({ "policyName": "evictions", "validationActions": ["Warn"] });

    create(&client, &format!("{group}/validatingadmissionpolicies"), named("evictions", policy)).await;
    create(&client, &format!("{group}/validatingadmissionpolicybindings"), named("evictions", binding)).await;
    create(&client, PODS, bound_pod("a")).await;

    let response = client.send("POST", &format!("{PODS}/a/eviction"), &[], r#"{"metadata":{"name":"a"}}"#).await;
    assert_eq!(response.code, 201);
    assert_eq!(response.headers.get_all("warning").iter().count(), 1);
}
