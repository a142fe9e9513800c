//! Regression tests for what the differential tests found.

use super::round_trips::{Seed, client_for_seeds};
use crate::http::client::TestResponse;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

const STRATEGIC: (&str, &str) = ("content-type", "application/strategic-merge-patch+json");

/// The seed whose collection's path ends in `resource`.
fn seed(resource: &str) -> Seed {
    Seed::all().into_iter().find(|seed| seed.collection.ends_with(&format!("/{resource}"))).unwrap()
}

async fn create_and_patch(resource: &str, patch: Value) -> TestResponse {
    let client = client_for_seeds().await;
    let seed = seed(resource);

    assert_eq!(client.send("POST", &seed.collection, &[], seed.object.to_string()).await.code, 201);
    client.send("PATCH", &seed.path, &[STRATEGIC], patch.to_string()).await
}

#[track_caller]
fn assert_rejected(response: &TestResponse, field: &str) {
    let status = response.json();
    assert!(status.list("details.causes").iter().any(|cause| cause["field"] == field), "{field}: {status}");
}

#[tokio::test]
async fn only_some_groups_require_a_prefix_in_finalizers() {
    let patch = json!({ "metadata": { "finalizers": ["finalizer.example.org"] } });
    for (resource, code) in [("validatingwebhookconfigurations", 200), ("leases", 200), ("configmaps", 422)] {
        assert_eq!(create_and_patch(resource, patch.clone()).await.code, code, "{resource}");
    }
}

#[tokio::test]
async fn invalid_updates_are_rejected() {
    let time = "2100-01-01T00:00:00.000000Z";
    let hints = |hints: Value| json!({ "endpoints": [{ "addresses": ["192.0.2.1"], "hints": hints }] });
    let zone = json!({ "name": "a" });

    for (resource, patch, field) in [
        (
            "configmaps",
            json!({ "metadata": { "finalizers": ["orphan", "foregroundDeletion"] } }),
            "metadata.finalizers",
        ),
        ("endpointslices", hints(json!({ "forNodes": [{ "name": "A" }] })), "endpoints[0].hints.forNodes[0].name"),
        ("endpointslices", hints(json!({ "forZones": [zone, zone] })), "endpoints[0].hints.forZones[1].name"),
        ("api/v1/namespaces/differential/events", json!({ "eventTime": time }), "reportingComponent"),
        (
            "events.k8s.io/v1/namespaces/differential/events",
            json!({ "series": { "count": 1, "lastObservedTime": time } }),
            "series.count",
        ),
        (
            "horizontalpodautoscalers",
            json!({ "spec": { "scaleTargetRef": { "apiVersion": "/a" } } }),
            "spec.scaleTargetRef.apiVersion",
        ),
        ("nodes", json!({ "spec": { "externalID": "a" } }), "spec.externalID"),
    ] {
        assert_rejected(&create_and_patch(resource, patch).await, field);
    }
}

#[tokio::test]
async fn the_phase_of_a_namespace_follows_its_deletion() {
    let client = client_for_seeds().await;
    let status = "/api/v1/namespaces/differential/status";
    let phase = |phase: &str| json!({ "status": { "phase": phase } }).to_string();
    assert_rejected(&client.send("PATCH", status, &[STRATEGIC], phase("Terminating")).await, "status.Phase");

    client.send("DELETE", "/api/v1/namespaces/differential", &[], "").await;
    assert_rejected(&client.send("PATCH", status, &[STRATEGIC], phase("Active")).await, "status.Phase");
}

#[tokio::test]
async fn a_service_account_refers_to_secrets_only_by_name() {
    let patched = create_and_patch("serviceaccounts", json!({ "secrets": [{ "name": "a", "namespace": "b" }] })).await;
    assert_eq!(patched.json()["secrets"], json!([{ "name": "a" }]));
}

#[tokio::test]
async fn a_create_does_not_own_zero_values() {
    let created = create_and_patch("ingressclasses", json!({})).await.json();
    assert_eq!(created["metadata"]["managedFields"][0]["fieldsV1"], json!({ "f:spec": { "f:controller": {} } }));
}

#[tokio::test]
async fn patches_may_write_integers_as_whole_floats() {
    for (replicas, expected) in [(2.0, Some(2)), (2.5, None), (1e30, None)] {
        let patched = create_and_patch("deployments", json!({ "spec": { "replicas": replicas } })).await;
        assert_eq!(patched.json().int("spec.replicas"), expected);

        let mut deployment = seed("deployments");
        deployment.object["spec"]["replicas"] = json!(replicas);
        assert_eq!(deployment.apply(&client_for_seeds().await).await.json().int("spec.replicas"), expected);
    }

    let devices = json!([{ "name": "a", "attributes": { "a": { "int": 1.0 } } }]);
    let patched = create_and_patch("resourceslices", json!({ "spec": { "devices": devices } })).await;
    assert_eq!(patched.json()["spec"]["devices"][0]["attributes"]["a"]["int"], 1);
}

#[tokio::test]
async fn yaml_lists_quote_strings_that_look_like_booleans() {
    let client = client_for_seeds().await;
    let config_map = seed("configmaps");
    config_map.apply(&client).await;

    let list = client.send("GET", &config_map.collection, &[("accept", "application/yaml")], "").await;
    assert!(String::from_utf8_lossy(&list.body).contains(r#"b: "yes""#));
}

#[tokio::test]
async fn a_changed_pod_template_repeats_its_warnings() {
    let client = client_for_seeds().await;
    let mut template = seed("podtemplates");

    for seconds in [-1, -2] {
        template.object["template"]["spec"]["terminationGracePeriodSeconds"] = json!(seconds);
        assert!(template.apply(&client).await.headers.contains_key("warning"));
    }
}

#[tokio::test]
async fn fqdn_endpoints_are_deprecated() {
    let mut slice = seed("endpointslices");
    slice.object["addressType"] = json!("FQDN");
    slice.object["endpoints"] = json!([{ "addresses": ["a.test"] }]);

    assert!(slice.apply(&client_for_seeds().await).await.headers.contains_key("warning"));
}

#[tokio::test]
async fn a_pod_keeps_its_qos_class_and_has_one_address_of_each_family() {
    let client = client_for_seeds().await;
    let pod = seed("pods");
    let path = format!("{}/status", pod.path);
    pod.apply(&client).await;

    let addresses = |second: &str| json!({ "status": { "podIPs": [{ "ip": "192.0.2.1" }, { "ip": second }] } });
    for (patch, field) in [
        (json!({ "status": { "qosClass": "Guaranteed" } }), "status.qosClass"),
        (addresses("192.0.2.2"), "status.podIPs"),
    ] {
        assert_rejected(&client.send("PATCH", &path, &[STRATEGIC], patch.to_string()).await, field);
    }

    assert_eq!(client.send("PATCH", &path, &[STRATEGIC], addresses("2001:db8::1").to_string()).await.code, 200);
}

#[tokio::test]
async fn a_lease_drops_the_fields_of_coordinated_leader_election() {
    let patched = create_and_patch("leases", json!({ "spec": { "preferredHolder": "a" } })).await;

    assert_eq!(patched.code, 200);
    assert!(!patched.json().has("spec.preferredHolder"));
}

async fn create_and_patch_status(resource: &str, status: Value) -> TestResponse {
    let client = client_for_seeds().await;
    let seed = seed(resource);

    assert_eq!(seed.apply(&client).await.code, 201);
    client.send("PATCH", &format!("{}/status", seed.path), &[STRATEGIC], json!({ "status": status }).to_string()).await
}

#[tokio::test]
async fn invalid_resources_in_a_status_are_rejected() {
    for (resource, status, field) in [
        ("nodes", json!({ "capacity": { "a.test/gpu": "500m" } }), "status.capacity.a.test/gpu"),
        ("persistentvolumeclaims", json!({ "allocatedResources": { "cpu": "1" } }), "status.allocatedResources"),
    ] {
        assert_rejected(&create_and_patch_status(resource, status).await, field);
    }
}

#[tokio::test]
async fn either_address_field_of_a_pod_fills_the_other() {
    let addresses = json!([{ "ip": "192.0.2.1" }]);
    for status in [json!({ "podIP": "192.0.2.1" }), json!({ "podIPs": addresses })] {
        let pod = create_and_patch_status("pods", status).await.json();

        assert_eq!(pod["status"]["podIP"], "192.0.2.1");
        assert_eq!(pod["status"]["podIPs"], addresses);
    }
}

#[tokio::test]
async fn deprecated_topology_is_not_stored() {
    let endpoint = json!({ "addresses": ["192.0.2.2"], "deprecatedTopology": { "a": "b" } });
    let slice = create_and_patch("endpointslices", json!({ "endpoints": [endpoint] })).await.json();

    assert!(!slice.list("endpoints")[0].has("deprecatedTopology"));
}

#[tokio::test]
async fn a_pod_that_is_removed_at_once_is_returned_as_deleted() {
    let client = client_for_seeds().await;
    let pod = seed("pods");
    pod.apply(&client).await;

    let deleted = client.send("DELETE", &pod.path, &[], "").await.json();

    assert!(deleted.has("metadata.deletionTimestamp"));
    assert_eq!(client.send("GET", &pod.path, &[], "").await.code, 404);
}

#[tokio::test]
async fn an_autoscaler_keeps_its_metrics_when_it_is_deleted_as_v1() {
    let client = client_for_seeds().await;
    let mut autoscaler = seed("v1/namespaces/differential/horizontalpodautoscalers");
    autoscaler.object["metadata"]["finalizers"] = json!(["a.test/a"]);
    autoscaler.object["spec"]["targetCPUUtilizationPercentage"] = json!(2);
    autoscaler.apply(&client).await;

    let marked = client.send("DELETE", &autoscaler.path, &[], "").await.json();

    assert_eq!(marked["spec"]["targetCPUUtilizationPercentage"], 2);
}

#[tokio::test]
async fn an_applied_item_may_omit_a_key_that_has_a_default() {
    let client = client_for_seeds().await;

    let mut pod = seed("pods");
    pod.object["spec"]["imagePullSecrets"] = json!([{}]);
    assert_eq!(pod.apply(&client).await.code, 201);

    let mut account = seed("serviceaccounts");
    account.object["secrets"] = json!([{}]);
    assert!(account.apply(&client).await.json().text("message").contains("omits all key fields"));
}
