//! Tenants' shares of the store. The fixture's quota gives each 1 MiB.

use super::*;
use raftsman_api::tenant::{LABEL, STORE_QUOTA_LABEL};

async fn two_tenants() -> Fixture {
    let fixture = Fixture::new().await;
    for name in ["a", "b"] {
        fixture
            .create(&core("namespaces", name), json!({ "metadata": { "labels": { LABEL: "true" } } }))
            .await
            .unwrap();
    }
    fixture
}

fn config_map(namespace: &str, name: &str) -> Target {
    Target::named("", "v1", "configmaps", namespace, name).unwrap()
}

#[tokio::test]
async fn a_tenant_fills_only_its_own_share() {
    let fixture = two_tenants().await;
    let create = async |namespace, name| fixture.create(&config_map(namespace, name), data("x", 600_000)).await;
    create("a", "first").await.unwrap();

    let error = create("a", "second").await.unwrap_err();
    assert!(error.code == 507 && error.message.contains("tenant a"), "{error}");
    create("b", "first").await.unwrap();

    fixture.delete(&config_map("a", "first")).await;
    create("a", "second").await.unwrap();

    let raised = json!({ "metadata": { "labels": { STORE_QUOTA_LABEL: "2Mi" } } });
    fixture.patch(&core("namespaces", "a"), raised).await.unwrap();
    create("a", "third").await.unwrap();
}

#[tokio::test]
async fn a_tenant_that_rewrites_objects_is_throttled_alone() {
    let fixture = two_tenants().await;
    let target = config_map("a", "large");
    fixture.create(&target, data("w", 1_000_000)).await.unwrap();
    for fill in ["x", "y"] {
        fixture.patch(&target, data(fill, 1_000_000)).await.unwrap();
    }

    assert_eq!(fixture.patch(&target, data("z", 1_000_000)).await.unwrap_err().code, 429);
    fixture.create(&config_map("b", "large"), data("x", 1_000_000)).await.unwrap();
    fixture.delete(&target).await;
}

#[tokio::test]
async fn the_status_of_large_workloads_is_throttled_alone() {
    let fixture = two_tenants().await;
    let workload = |name: &str| Target::named("apps", "v1", "replicasets", "a", name).unwrap();
    let report = async |name: &str, replicas: u32| {
        let status = workload(name).with_subresource(Subresource::Status);
        fixture.patch(&status, json!({ "status": { "replicas": replicas } })).await
    };

    for (name, bytes) in [("large", 900_000), ("small", 1)] {
        let container = json!({ "name": "c", "image": "i", "args": ["x".repeat(bytes)] });
        let template = json!({ "metadata": { "labels": { "app": name } }, "spec": { "containers": [container] } });
        let spec = json!({ "selector": { "matchLabels": { "app": name } }, "template": template });
        fixture.create(&workload(name), json!({ "spec": spec })).await.unwrap();
    }
    for replicas in 1..=3 {
        report("large", replicas).await.unwrap();
    }

    let error = report("large", 4).await.unwrap_err();
    assert!(error.code == 429 && error.message.contains("tenant a"), "{error}");
    report("small", 1).await.unwrap();
    fixture.create(&config_map("a", "own"), data("x", 1)).await.unwrap();
}

#[tokio::test]
async fn the_throttle_delays_no_fencing_grant_or_eviction() {
    let fixture = two_tenants().await;
    let target = |plural: &str, name: &str| Target::named("", "v1", plural, "a", name).unwrap();
    let report = async |kind: &str| {
        let status = target("pods", "large").with_subresource(Subresource::Status);
        fixture.patch(&status, json!({ "status": { "conditions": [{ "type": kind, "status": "True" }] } })).await
    };

    let container = json!({ "name": "c", "image": "i", "args": ["x".repeat(900_000)] });
    fixture.create(&target("serviceaccounts", "default"), json!({})).await.unwrap();
    fixture.create(&target("pods", "large"), json!({ "spec": { "containers": [container] } })).await.unwrap();
    for kind in ["PodScheduled", "Initialized", "ContainersReady"] {
        report(kind).await.unwrap();
    }

    assert_eq!(report("Ready").await.unwrap_err().code, 429);
    report(raftsman_api::fencing::CONDITION).await.unwrap();
    report("DisruptionTarget").await.unwrap();
}
