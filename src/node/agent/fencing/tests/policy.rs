//! Tests for the fencing policy as masters are added and removed.

use crate::fencing::NodeFencing;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_node_objects::cache::ObjectCache;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::watch;

struct Fixture {
    cache: Arc<RwLock<ObjectCache>>,
    masters: watch::Sender<usize>,
    fencing: NodeFencing,
}

impl Fixture {
    /// A node whose configuration names one master.
    fn new(masters: usize) -> Self {
        let config: HostConfig = serde_json::from_value(json!({
            "cluster": "c", "clusterId": "c", "name": "n1", "roles": ["node"], "address": "10.0.0.11",
            "dataDir": "/nowhere", "pki": { "dir": "/nowhere" },
            "masters": [{ "name": "m1", "id": 1, "address": "10.0.0.1" }],
        }))
        .unwrap();
        let masters = watch::Sender::new(masters);
        let cache = Arc::default();
        let fencing = NodeFencing::new(&config, masters.subscribe(), Arc::clone(&cache));
        Self { cache, masters, fencing }
    }

    fn pod(&self, name: &str, status: Value) -> Arc<Pod> {
        let owner =
            json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "s", "uid": "s", "controller": true });
        let pod = json!({
            "metadata": { "name": name, "namespace": "x", "uid": name, "ownerReferences": [owner] },
            "spec": { "containers": [] }, "status": status,
        });
        let key = ("x".to_owned(), name.to_owned());
        self.cache.write().put("pods", &key, pod.to_string().as_bytes()).unwrap();
        self.cache.read().pod(&key).unwrap().clone()
    }

    /// Stores the current declaration in the Node. Returns it and whether it is settled.
    fn declare(&self) -> (&'static str, bool) {
        let (policy, settled) = self.fencing.declare();
        let node = json!({ "metadata": { "name": "n1", "annotations": { "raftsman.io/fencing": policy.annotation_value() } } });
        self.cache.write().put("nodes", &(String::new(), "n1".to_owned()), node.to_string().as_bytes()).unwrap();
        (policy.annotation_value(), settled)
    }
}

fn waiting() -> Value {
    json!({ "phase": "Pending" })
}

fn started() -> Value {
    json!({ "phase": "Pending", "startTime": "2026-01-01T00:00:00Z" })
}

#[test]
fn policy_follows_actual_master_count() {
    for (voters, expected) in [(0, "kubernetes"), (1, "kubernetes"), (2, "freeze"), (3, "freeze")] {
        let fixture = Fixture::new(voters);
        assert_eq!(fixture.declare(), (expected, true), "{voters} masters");
        assert_eq!(fixture.fencing.fences(&fixture.pod("p", waiting())), expected == "freeze", "{voters} masters");
    }
}

#[test]
fn declares_fencing_only_after_unfenced_pods_are_known_started() {
    let fixture = Fixture::new(1);
    assert_eq!(fixture.declare(), ("kubernetes", true));

    // This pod is created unfenced, but a leader would assume that it is waiting for its grant.
    assert!(!fixture.fencing.fences(&fixture.pod("old", waiting())));
    fixture.masters.send_replace(3);
    assert_eq!(fixture.declare(), ("kubernetes", false));
    assert!(fixture.fencing.fences(&fixture.pod("new", started())), "new pods are already fenced");

    fixture.pod("old", started());
    assert_eq!(fixture.declare(), ("freeze", true));

    // From now on, a pod that has not started is waiting for its grant.
    fixture.pod("later", waiting());
    assert_eq!(fixture.declare(), ("freeze", true));
}

#[test]
fn keeps_fencing_until_undeclared_and_no_grant_in_flight() {
    let fixture = Fixture::new(3);
    assert_eq!(fixture.declare(), ("freeze", true));
    assert!(fixture.fencing.fences(&fixture.pod("old", waiting())));

    fixture.masters.send_replace(1);
    let new = fixture.pod("new", started());
    assert!(fixture.fencing.fences(&new), "the Node still declares fencing");
    assert_eq!(fixture.declare(), ("kubernetes", false));
    assert_eq!(fixture.declare(), ("kubernetes", false), "a grant for the old pod may be in flight");
    assert!(fixture.fencing.fences(&new));

    let granted = json!({ "phase": "Pending", "conditions": [{ "type": "raftsman.io/Fenced", "status": "True" }] });
    let old = fixture.pod("old", granted);
    assert_eq!(fixture.declare(), ("kubernetes", true));
    assert!(!fixture.fencing.fences(&new));
    assert!(fixture.fencing.fences(&old), "the pod has a grant");
}

#[test]
fn restarted_agent_continues_from_node_declaration() {
    let before = Fixture::new(3);
    before.declare();
    let after = Fixture::new(1);
    *after.cache.write() = std::mem::take(&mut *before.cache.write());
    assert!(after.fencing.fences(&after.pod("p", started())));
    assert_eq!(after.declare(), ("kubernetes", false));
    assert_eq!(after.declare(), ("kubernetes", true));
    assert!(!after.fencing.fences(&after.pod("p", started())));
}

#[test]
fn local_volume_pod_is_not_fenced() {
    let fixture = Fixture::new(3);
    let put = |resource: &str, namespace: &str, name: &str, json: Value| {
        let key = (namespace.to_owned(), name.to_owned());
        fixture.cache.write().put(resource, &key, json.to_string().as_bytes()).unwrap();
    };

    let volumes = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]);
    let pod = json!({ "metadata": { "namespace": "x" }, "spec": { "containers": [], "volumes": volumes } });
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let volume = |key: &str| {
        let term = json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": ["n1"] }] });
        let csi = json!({ "driver": "disks", "volumeHandle": "h" });
        json!({ "spec": { "csi": csi, "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } } })
    };

    put("persistentvolumeclaims", "x", "c", json!({ "spec": { "volumeName": "v" } }));
    put("persistentvolumes", "", "v", volume("kubernetes.io/hostname"));
    assert!(!fixture.fencing.fences(&pod));

    put("persistentvolumes", "", "v", volume("topology.kubernetes.io/zone"));
    assert!(fixture.fencing.fences(&pod));

    put("persistentvolumes", "", "v", volume("topology.example.com/node"));
    assert!(fixture.fencing.fences(&pod), "a leader of 0.2.0 would release it");

    let annotations = json!({ "raftsman.io/failover-level": "5" });
    put("nodes", "", "n1", json!({ "metadata": { "name": "n1", "annotations": annotations } }));
    assert!(!fixture.fencing.fences(&pod));

    let status = json!({ "conditions": [{ "type": raftsman_api::fencing::CONDITION, "status": "True" }] });
    let granted = Pod { status: Some(serde_json::from_value(status).unwrap()), ..pod };
    assert!(fixture.fencing.fences(&granted), "a leader would release it once it is annotated `freeze`");
}

#[test]
fn replicated_volumes_replace_the_nodes_lease_unless_the_pod_has_another_claim() {
    let fixture = Fixture::new(3);
    for (name, driver) in [("replicated", raftsman_api::replicated::DRIVER), ("disk", "disks.example.com")] {
        let claim = json!({ "spec": { "volumeName": name } });
        let volume =
            json!({ "metadata": { "name": name }, "spec": { "csi": { "driver": driver, "volumeHandle": name } } });

        let mut cache = fixture.cache.write();
        cache.put("persistentvolumeclaims", &("x".to_owned(), name.to_owned()), claim.to_string().as_bytes()).unwrap();
        cache.put("persistentvolumes", &(String::new(), name.to_owned()), volume.to_string().as_bytes()).unwrap();
    }

    for (claims, is_fenced) in [(&["replicated"][..], false), (&["replicated", "disk"], true), (&["disk"], true)] {
        let volumes: Vec<Value> = claims
            .iter()
            .map(|claim| json!({ "name": claim, "persistentVolumeClaim": { "claimName": claim } }))
            .collect();
        let pod = json!({ "metadata": { "namespace": "x" }, "spec": { "containers": [], "volumes": volumes } });

        assert_eq!(fixture.fencing.fences(&serde_json::from_value(pod).unwrap()), is_fenced, "{claims:?}");
    }
}
