//! Tests of APIServices: their order in discovery, and groups that are also built in.

use crate::http::client::client;
use serde_json::{Value, json};

const JSON: &[(&str, &str)] = &[("content-type", "application/json")];
const MERGE_PATCH: &[(&str, &str)] = &[("content-type", "application/merge-patch+json")];
const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// An APIService whose Service does not exist.
fn api_service(group: &str, version: &str) -> Value {
    json!({
        "metadata": { "name": format!("{version}.{group}") },
        "spec": {
            "group": group, "version": version, "groupPriorityMinimum": 100, "versionPriority": 100,
            "insecureSkipTLSVerify": true, "service": { "namespace": "default", "name": "missing" },
        },
    })
}

#[tokio::test]
async fn a_metrics_server_replaces_the_built_in_api_while_it_is_available() {
    let c = client().await;
    let service = api_service("metrics.k8s.io", "v1beta1");
    assert_eq!(c.send("POST", API_SERVICES, JSON, service.to_string()).await.code, 201);

    for (available, expected) in [("False", 200), ("True", 503), ("False", 200)] {
        let status = json!({ "status": { "conditions": [{ "type": "Available", "status": available }] } });
        let path = format!("{API_SERVICES}/v1beta1.metrics.k8s.io/status");
        assert_eq!(c.send("PATCH", &path, MERGE_PATCH, status.to_string()).await.code, 200);

        assert_eq!(c.send("GET", "/apis/metrics.k8s.io/v1beta1/nodes", &[], "").await.code, expected);
        assert_eq!(c.send("GET", "/apis/metrics.k8s.io/v1beta1/nodes?past=true", &[], "").await.code, 200);
        assert_eq!(c.get("/apis/metrics.k8s.io").await["versions"].as_array().unwrap().len(), 1);
    }
}

#[tokio::test]
async fn requests_are_proxied_only_while_the_api_service_is_available() {
    let client = client().await;
    let service = api_service("example.com", "v1");
    assert_eq!(client.send("POST", API_SERVICES, JSON, service.to_string()).await.code, 201);

    // A request that is proxied fails on the missing Service.
    let refused = "APIService v1.example.com is not available";
    for (available, expected) in [(None, refused), (Some("True"), "not found"), (Some("False"), refused)] {
        if let Some(available) = available {
            let status = json!({ "status": { "conditions": [{ "type": "Available", "status": available }] } });
            let path = format!("{API_SERVICES}/v1.example.com/status");
            assert_eq!(client.send("PATCH", &path, MERGE_PATCH, status.to_string()).await.code, 200);
        }

        for path in ["/apis/example.com/v1", "/apis/example.com/v1/widgets"] {
            let response = client.send("GET", path, &[], "").await;
            let status = response.json();

            assert_eq!(response.code, 503, "{available:?} {path}: {status}");
            assert!(status["message"].as_str().unwrap().contains(expected), "{available:?} {path}: {status}");
        }
    }
}

/// The text at `pointer` in each item of a list.
fn texts<'a>(list: &'a Value, pointer: &str) -> Vec<&'a str> {
    list.as_array().unwrap().iter().map(|item| item.pointer(pointer).unwrap().as_str().unwrap()).collect()
}

#[tokio::test]
async fn discovery_is_ordered_by_priority() {
    let client = client().await;
    for (group, version, group_priority, version_priority) in [
        ("a.example.com", "v1", 50, 10),
        ("z.example.com", "v1", 50, 10),
        ("z.example.com", "v1beta1", 17900, 20),
        ("z.example.com", "v2", 50, 10),
    ] {
        let spec = json!({
            "group": group, "version": version, "groupPriorityMinimum": group_priority,
            "versionPriority": version_priority, "service": { "namespace": "default", "name": "missing" },
        });
        let metadata = json!({ "name": format!("{version}.{group}") });
        let service = json!({ "metadata": metadata, "spec": spec }).to_string();

        let created = client.send("POST", API_SERVICES, JSON, service).await;
        assert_eq!(created.code, 201, "{}", created.json());
    }

    let accept = [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
    let aggregated = client.send("GET", "/apis", &accept, "").await.json();
    let legacy = client.get("/apis").await;

    for (groups, name_pointer) in [(&legacy["groups"], "/name"), (&aggregated["items"], "/metadata/name")] {
        let order = texts(groups, name_pointer);

        assert_eq!(order[..4], ["apiregistration.k8s.io", "z.example.com", "apps", "events.k8s.io"]);
        assert_eq!(order.last(), Some(&"a.example.com"));
        assert_eq!(texts(&groups[1]["versions"], "/version"), ["v1beta1", "v2", "v1"]);
    }
    assert_eq!(legacy["groups"][1]["preferredVersion"]["version"], "v1beta1");
}

#[tokio::test]
async fn built_in_groups_precede_those_of_crds() {
    let client = client().await;
    let custom = crate::local_group_priority("crd.example.com");

    for group in texts(&client.get("/apis").await["groups"], "/name") {
        assert!(crate::local_group_priority(group) > custom || group == "metrics.k8s.io", "{group}");
    }
}
