//! Tests the quota through the API server's write path.

mod disk;
mod tenants;

use super::QuotaStore;
use super::capacity::Capacity;
use super::limits::MIB;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::ApiConfig;
use raftsman_apiserver::write::{Api, Caller, DeleteOptions, PatchKind, Target, WriteOptions};
use raftsman_resources::kind::Subresource;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::{MemberInfo, Members, Store};
use raftsman_state::{Op, Resource, Txn};
use serde_json::{Value, json};
use std::sync::Arc;

struct Fixture {
    api: Arc<Api>,
    store: Arc<QuotaStore>,
}

fn core(plural: &str, name: &str) -> Target {
    let namespace = if matches!(plural, "nodes" | "namespaces") { "" } else { "default" };
    Target::named("", "v1", plural, namespace, name).unwrap()
}

fn data(fill: &str, bytes: usize) -> Value {
    json!({ "data": { "a": fill.repeat(bytes) } })
}

impl Fixture {
    async fn new() -> Self {
        let store = Arc::new(QuotaStore::new(Arc::new(MemoryStore::default()), 16 * MIB));
        let api = Api::new(store.clone(), ApiConfig::default());
        raftsman_apiserver::bootstrap(&api, &Caller::leader(1)).await.unwrap();
        Self { api, store }
    }

    /// Publishes the quota and the state of the disk of each voter.
    async fn masters(&self, capacities: &[(u64, bool)]) {
        let mut members = Members::default();
        for (id, (quota, disk_low)) in (1..).zip(capacities.iter().copied()) {
            members.all.push(MemberInfo { id, name: format!("m{id}"), address: String::new(), voter: true });
            if let Some(txn) = (Capacity { quota, disk_low, disk_full: false }).publish(&self.store.view(), id) {
                self.store.propose(txn).await.unwrap();
            }
        }
        self.store.refresh(&members);
    }

    async fn create(&self, target: &Target, mut object: Value) -> Result<(), Status> {
        object["apiVersion"] = target.info().api_version().into();
        object["kind"] = target.info().kind.into();
        object["metadata"]["name"] = target.name.as_str().into();
        self.api.create(&Caller::leader(1), &target.with_name(""), object, &WriteOptions::default()).await.map(drop)
    }

    async fn patch(&self, target: &Target, patch: Value) -> Result<(), Status> {
        self.api.patch(&Caller::leader(1), target, PatchKind::Merge, &patch, &WriteOptions::default()).await.map(drop)
    }

    async fn delete(&self, target: &Target) {
        self.api.delete(&Caller::leader(1), target, &DeleteOptions::default()).await.unwrap();
    }

    async fn compact(&self) {
        let compact = Op::Compact { resource: Resource::from("configmaps"), floor: u64::MAX };
        self.store.propose(Txn { ops: vec![compact], ..Txn::default() }).await.unwrap();
    }
}

#[tokio::test]
async fn growth_stops_at_the_smallest_voters_quota_and_resumes_after_a_delete() {
    let f = Fixture::new().await;
    f.masters(&[(16 * MIB, false), (MIB, false), (16 * MIB, false)]).await;
    for name in ["a", "b", "c"] {
        f.create(&core("configmaps", name), data("x", 300_000)).await.unwrap();
    }

    let error = f.create(&core("configmaps", "d"), data("x", 300_000)).await.unwrap_err();
    assert_eq!((error.code, error.reason), (507, "InsufficientStorage"));
    assert!(error.message.contains("configmaps default/d") && error.message.contains("storeQuota"), "{error}");
    assert_eq!(f.patch(&core("configmaps", "a"), data("x", 600_000)).await.unwrap_err().code, 507);
    assert!(f.store.metrics().contains("\nraftsman_store_quota_bytes 1048576\n"));

    f.delete(&core("configmaps", "a")).await;
    f.create(&core("configmaps", "d"), data("x", 300_000)).await.unwrap();
}

/// Far over the quota, as after it was lowered, or out of disk.
#[tokio::test]
async fn full_store_completes_deletions_and_accepts_heartbeats() {
    for capacity in [(MIB / 8, false), (16 * MIB, true)] {
        let f = Fixture::new().await;
        let held = core("configmaps", "held");
        let node = core("nodes", "n1");
        let namespace = core("namespaces", "team");
        let mut object = data("x", 900_000);
        object["metadata"] = json!({ "finalizers": ["example.com/a", "example.com/b"] });
        f.create(&held, object).await.unwrap();
        f.create(&core("configmaps", "small"), data("x", 10)).await.unwrap();
        f.create(&node, json!({})).await.unwrap();
        f.create(&namespace, json!({})).await.unwrap();
        f.masters(&[capacity]).await;
        assert!(f.store.usage().full && f.store.metrics().contains("\nraftsman_store_full 1\n"));
        f.compact().await;

        // Leader tasks' writes are batched: a rejected write must not fail the others.
        let conditions = |kind: &str| json!({ "status": { "conditions": [{ "type": kind, "status": "True" }] } });
        let new = core("configmaps", "new");
        let status = node.with_subresource(Subresource::Status);
        let (error, reported) = tokio::join!(f.create(&new, json!({})), f.patch(&status, conditions("Ready")));
        assert_eq!((error.unwrap_err().code, reported.is_ok()), (507, true));
        let lease = Target::named("coordination.k8s.io", "v1", "leases", "kube-node-lease", "n1").unwrap();
        f.create(&lease, json!({ "spec": { "holderIdentity": "n1" } })).await.unwrap();
        f.patch(&core("configmaps", "small"), data("y", 10)).await.unwrap();
        let balancer = json!({ "status": { "conditions": [{
            "type": "A", "status": "True", "reason": "B", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z",
        }] } });
        f.patch(&core("services", "kubernetes").with_subresource(Subresource::Status), balancer).await.unwrap();

        f.delete(&namespace).await;
        f.patch(&namespace.with_subresource(Subresource::Status), conditions("NamespaceContentRemaining"))
            .await
            .unwrap();
        f.delete(&held).await;
        f.patch(&held, json!({ "metadata": { "finalizers": ["example.com/b"] } })).await.unwrap();
        f.patch(&held, json!({ "metadata": { "finalizers": null } })).await.unwrap();
        assert!(f.store.view().get(&held.key()).is_none());
    }
}

#[tokio::test]
async fn the_margin_for_heartbeats_is_bounded() {
    let f = Fixture::new().await;
    let node = core("nodes", "n1");
    f.create(&node, json!({})).await.unwrap();
    f.create(&core("configmaps", "a"), data("x", 200_000)).await.unwrap();
    f.masters(&[(100_000, false)]).await;
    let annotate = |bytes| f.patch(&node, json!({ "metadata": { "annotations": { "a": "x".repeat(bytes) } } }));
    annotate(30_000).await.unwrap();
    f.masters(&[(100_000, false)]).await;
    assert_eq!(annotate(60_000).await.unwrap_err().code, 507);
}

#[tokio::test]
async fn low_disks_refuse_writes_only_when_they_endanger_the_majority() {
    let f = Fixture::new().await;
    let fine = (16 * MIB, false);
    let low = (16 * MIB, true);
    let map = core("configmaps", "a");

    f.masters(&[fine, low, fine]).await;
    assert_eq!(f.store.usage().low_disks, ["m2"]);
    f.create(&map, data("x", 100_000)).await.unwrap();

    f.masters(&[fine, low, low]).await;
    let error = f.patch(&map, data("y", 100_000)).await.unwrap_err();
    assert!(error.code == 507 && error.message.contains("nearly full on m2, m3"), "{error}");

    f.masters(&[fine, fine, fine]).await;
    f.patch(&map, data("y", 100_000)).await.unwrap();
}

#[tokio::test]
async fn rewrites_wait_for_the_compaction_of_history() {
    let f = Fixture::new().await;
    let map = core("configmaps", "a");
    f.masters(&[(MIB, false)]).await;
    f.create(&map, data("a", 300_000)).await.unwrap();
    for fill in ["b", "c"] {
        f.patch(&map, data(fill, 300_000)).await.unwrap();
    }
    assert_eq!(f.patch(&map, data("d", 300_000)).await.unwrap_err().code, 429);
    f.compact().await;
    f.patch(&map, data("d", 300_000)).await.unwrap();
}

#[tokio::test]
async fn exhausted_allowance_throttles_tenants_but_not_deletes_or_heartbeats() {
    let f = Fixture::new().await;
    let map = core("configmaps", "a");
    let held = core("configmaps", "held");
    let node = core("nodes", "n1");
    let mut object = data("a", 100_000);
    f.create(&map, object.clone()).await.unwrap();
    object["metadata"] = json!({ "finalizers": ["example.com/a"] });
    f.create(&held, object).await.unwrap();
    f.create(&node, json!({})).await.unwrap();

    f.store.limit_writes(Arc::default(), 0);
    let error = f.patch(&map, data("b", 100_000)).await.unwrap_err();
    assert!(error.code == 429 && error.message.contains("reclaims disk space"), "{error}");
    f.delete(&held).await;
    assert_eq!(f.patch(&held, data("b", 100_000)).await.unwrap_err().code, 429);
    let ready = json!({ "status": { "conditions": [{ "type": "Ready", "status": "True" }] } });
    f.patch(&node.with_subresource(Subresource::Status), ready).await.unwrap();

    f.store.refill(10_000);
    f.patch(&map, data("b", 100_000)).await.unwrap();
    f.store.refill(10_000);
    assert_eq!(f.patch(&map, data("c", 100_000)).await.unwrap_err().code, 429);
    f.create(&core("configmaps", "small"), data("a", 10)).await.unwrap();
    f.delete(&map).await;

    f.store.limit_writes(Arc::default(), MIB);
    f.create(&map, data("c", 100_000)).await.unwrap();
}
