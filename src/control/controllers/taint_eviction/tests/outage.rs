//! Outages of a ReplicaSet's node, with the ReplicaSet controller running too.

use super::{NOT_READY, UNREACHABLE, toleration};
use crate::HeartbeatTable;
use crate::machines::Machines;
use crate::replicas::ReplicasController;
use crate::taint_eviction::TaintEviction;
use raftsman_api::fencing::{CONDITION, DEADLINE_ANNOTATION, REPLACED_CONDITION};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::time::format_seconds;
use raftsman_apimachinery::value::{At, set};
use raftsman_config::FencingMode;
use raftsman_reconciler::objects::{PODS, REPLICA_SETS};
use raftsman_reconciler::placement::FixedPlacement;
use raftsman_reconciler::pods;
use raftsman_reconciler::testing::Cluster;
use raftsman_state::{Key, level};
use serde_json::{Value, json};
use std::sync::Arc;

struct Outage {
    cluster: Cluster,
    heartbeats: Arc<HeartbeatTable>,
    /// The replica on `n1`. Another runs on `n2`.
    pod: Key,
    /// Whether the machine of `n1` responds to probes.
    responds: bool,
}

impl Outage {
    fn new(volumes: &Value) -> Self {
        let mut cluster = Cluster::default();
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [], "volumes": volumes}});
        cluster.put(json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "web", "namespace": "x"},
            "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": template},
        }));

        let mut outage = Self { cluster, heartbeats: Arc::default(), pod: replica_set(), responds: false };
        outage.set_node("n1", "True", &[]);
        outage.set_node("n2", "True", &[]);
        outage.advance(1);

        outage.pod = outage.start_pod("n1");
        outage.start_pod("n2");
        outage.advance(60);
        outage
    }

    fn with_empty_dir() -> Self {
        Self::new(&json!([{"name": "tmp", "emptyDir": {}}]))
    }

    fn set_node(&mut self, name: &str, ready: &str, taints: &[&str]) {
        let taints: Vec<Value> = taints.iter().map(|key| json!({"key": key, "effect": "NoExecute"})).collect();
        let ready = json!({"type": "Ready", "status": ready, "lastTransitionTime": format_seconds(self.cluster.time)});

        self.cluster.put(json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "annotations": {DEADLINE_ANNOTATION: "30"}},
            "spec": {"taints": taints}, "status": {"conditions": [ready]},
        }));
    }

    fn start_pod(&mut self, node: &str) -> Key {
        let view = self.cluster.view();
        let key = view.list(&PODS, None).find(|pod| pods::bound_node(pod).is_none()).unwrap().key.clone();

        self.cluster.edit(&key, |pod| {
            pod["spec"]["nodeName"] = node.into();
            pod["spec"]["tolerations"] = json!([toleration(UNREACHABLE, 0), toleration(NOT_READY, 0)]);
        });
        self.cluster.run_pod(&key, true);

        key
    }

    fn set_pod_ready(&mut self, status: &str) {
        self.cluster.edit(&self.pod, |pod| pod["status"]["conditions"][0]["status"] = status.into());
    }

    fn lose_node(&mut self) {
        self.set_pod_ready("False");
        self.set_node("n1", "Unknown", &[UNREACHABLE]);
    }

    /// Returns the nodes of the pods that are not deleted.
    fn advance(&mut self, seconds: u64) -> Vec<String> {
        self.cluster.advance(seconds);
        if self.responds {
            self.heartbeats.record_machine("n1", self.cluster.mono);
        }

        let machines = Machines { heartbeats: self.heartbeats.clone(), configured_grace_period: None };
        let eviction = TaintEviction::new(0, FencingMode::Auto, machines, Arc::new(FixedPlacement { fits: true }));
        self.cluster.settle(&[&eviction, &ReplicasController::replica_sets()]);

        let view = self.cluster.view();
        let kept = view.list(&PODS, None).filter(|pod| !pod.meta.deleting);
        let mut nodes: Vec<_> = kept.map(|pod| pods::bound_node(pod).unwrap_or("pending").to_owned()).collect();
        nodes.sort();

        nodes
    }

    fn reason(&self) -> Option<String> {
        meta::condition(&self.cluster.json(&self.pod), REPLACED_CONDITION).map(|found| found.text("reason").to_owned())
    }
}

fn replica_set() -> Key {
    Key::new(&REPLICA_SETS, "x", "web")
}

#[test]
fn a_pod_with_an_empty_dir_is_replaced_at_once_and_deleted_at_kubernetes_time() {
    let mut outage = Outage::with_empty_dir();
    outage.lose_node();
    assert_eq!(outage.advance(0), ["n1", "n2", "pending"]);

    outage.start_pod("n2");
    assert_eq!(outage.advance(344), ["n1", "n2", "n2"]);
    assert_eq!(outage.cluster.json(&replica_set())["status"]["replicas"], 2);
    assert_eq!(outage.advance(1), ["n2", "n2"]);
}

#[test]
fn a_pod_that_returns_in_time_displaces_its_replacement_once_it_is_ready() {
    let mut outage = Outage::with_empty_dir();
    outage.lose_node();
    outage.advance(0);
    let replacement = outage.start_pod("n2");
    outage.advance(100);

    outage.set_node("n1", "True", &[]);
    assert_eq!(outage.advance(250), ["n1", "n2", "n2"]);

    outage.set_pod_ready("True");
    assert_eq!(outage.advance(1), ["n1", "n2"]);
    assert!(outage.cluster.view().get(&replacement).unwrap().meta.deleting);
    assert_eq!(outage.reason(), None);
}

#[test]
fn a_replaced_pod_goes_when_its_owner_is_scaled_to_zero() {
    let mut outage = Outage::with_empty_dir();
    outage.lose_node();
    outage.advance(0);

    outage.cluster.edit(&replica_set(), |set| set["spec"]["replicas"] = json!(0));
    assert_eq!(outage.advance(1), [""; 0]);
}

#[test]
fn at_level_4_a_pod_is_evicted_as_in_the_previous_release() {
    let mut outage = Outage::with_empty_dir();
    let state = &mut outage.cluster.state;
    state.apply(1, &level::report(&state.view(), 1, 4, "").unwrap());
    state.apply(1, &level::raise(&state.view(), &[1], 1).unwrap());

    outage.responds = true;
    outage.lose_node();
    assert_eq!(outage.advance(0), ["n2", "pending"]);
}

#[test]
fn pods_on_a_running_machine_get_kubernetes_times() {
    for (ready, taint, seconds) in [("Unknown", UNREACHABLE, 345), ("False", NOT_READY, 300)] {
        let mut outage = Outage { responds: true, ..Outage::new(&json!([])) };
        outage.set_node("n1", ready, &[taint]);
        outage.advance(0);

        assert_eq!(outage.advance(seconds - 1), ["n1", "n2"]);
        assert_eq!(outage.reason().as_deref(), Some("MachineRunning"));
        assert_eq!(outage.advance(1), ["n2", "pending"]);
    }
}

#[test]
fn a_machine_is_lost_after_a_grace_period_without_a_response() {
    let mut outage = Outage { responds: true, ..Outage::new(&json!([])) };
    outage.lose_node();
    outage.advance(0);

    outage.responds = false;
    assert_eq!(outage.advance(4), ["n1", "n2"]);
    assert_eq!(outage.advance(1), ["n2", "pending"]);
}

#[test]
fn pods_behind_nat_get_kubernetes_times_for_lack_of_proof() {
    let mut outage = Outage::new(&json!([]));
    outage.lose_node();
    outage.cluster.edit(&Key::new(&raftsman_reconciler::objects::NODES, "", "n1"), |node| {
        node["metadata"]["annotations"][raftsman_api::nat::NAT_ANNOTATION] = "203.0.113.1".into();
    });
    outage.advance(0);

    assert_eq!(outage.advance(344), ["n1", "n2"]);
    assert_eq!(outage.reason().as_deref(), Some("BehindNAT"));
    assert_eq!(outage.advance(1), ["n2", "pending"]);
}

#[test]
fn a_new_leader_does_not_claim_that_a_lost_machine_responds() {
    let mut outage = Outage::new(&json!([{"name": "data", "hostPath": {"path": "/data"}}]));
    outage.lose_node();
    outage.advance(0);

    outage.cluster.mono = std::time::Duration::ZERO;
    assert_eq!(outage.advance(1), ["n1", "n2"]);
    assert_eq!(outage.reason().as_deref(), Some("HostPath"));
}

#[test]
fn the_condition_goes_when_the_agent_is_back() {
    let mut outage = Outage { responds: true, ..Outage::new(&json!([])) };
    outage.lose_node();
    outage.advance(0);
    assert!(outage.reason().is_some());

    outage.set_node("n1", "True", &[]);
    assert_eq!(outage.advance(12), ["n1", "n2"]);
    assert_eq!(outage.reason(), None);
}

#[test]
fn a_fenced_pod_on_a_running_machine_is_evicted_when_it_freezes() {
    let mut outage = Outage { responds: true, ..Outage::new(&json!([])) };
    outage.lose_node();
    let grant = json!([{"type": CONDITION, "status": "True"}]);
    outage.cluster.edit(&outage.pod, |pod| pod["status"]["conditions"] = grant);
    outage.advance(0);

    assert_eq!(outage.advance(24), ["n1", "n2"]);
    assert_eq!(outage.advance(1), ["n2", "pending"]);
}

#[test]
fn a_toleration_of_zero_in_the_template_is_a_choice() {
    let mut outage = Outage::new(&json!([{"name": "data", "hostPath": {"path": "/data"}}]));
    outage.lose_node();
    assert_eq!(outage.advance(0), ["n1", "n2"]);
    assert_eq!(outage.reason().as_deref(), Some("HostPath"));

    let tolerations = json!([toleration(UNREACHABLE, 0)]);
    outage.cluster.edit(&replica_set(), |owner| set(owner, "spec.template.spec.tolerations", tolerations));
    assert_eq!(outage.advance(0), ["n2", "pending"]);
}
