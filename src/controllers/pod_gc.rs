//! Pods that nobody will end: on nodes that are gone, never given to a node, or ended long ago.
//!
//! A pod whose deletion was asked for is removed only where [`fencing::may_give_away`] says that it has ended: its name is
//! free from then on.

use crate::fencing::{self, Verdict};
use crate::objects::{self, LEASES, NODES, POD_NODE, PODS};
use crate::plan::BURST;
use crate::{Action, Controller, Heartbeats, Key, Now, Plan, WorkKey, node_leases, pods};
use k8s_openapi::api::core::v1::{Node, Pod};
use raftsman_api::fencing::{Mobility, has_identity};
use raftsman_state::{Change, Object, View};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// A node without an object that was heard of so recently is about to register again (upstream `quarantineTime`).
const QUARANTINE: Duration = Duration::from_secs(40);
/// How soon a pod is looked at again while its node's witnesses are being asked.
const CONFIRMATION_RECHECK: Duration = Duration::from_millis(200);
/// Witnesses that have not confirmed after this long are reported in an Event, and waited for at this interval.
const CONFIRMATION_OVERDUE: Duration = Duration::from_secs(3);
/// How often a deleted pod is looked at again whose claims do not show yet whether it can move.
const UNBOUND_CLAIM_RECHECK: Duration = Duration::from_secs(10);
/// How often ended pods are counted.
const COUNT_EVERY: Duration = Duration::from_secs(20);

/// Deletes such pods for good.
pub struct PodGc {
    /// Ended pods beyond this many are deleted, oldest first; 0 keeps all.
    pub terminated_threshold: usize,
    /// Signs of life of nodes under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// No node's promise is believed to hold for less.
    pub fencing_deadline: Duration,
}

/// The key under which ended pods are counted: no pod's.
fn counting() -> WorkKey {
    Key::new(&PODS, "", "")
}

fn node_is_gone(view: &View, pod: &Object) -> bool {
    let node = pod.meta.field("spec.nodeName").filter(|node| !node.is_empty());
    node.is_some_and(|node| view.get(&Key::new(&NODES, "", node)).is_none())
}

impl Controller for PodGc {
    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *NODES && change.deleted {
            return view.by_index(POD_NODE, key.name()).map(|pod| pod.key.clone()).collect();
        }
        if key.resource == *NODES && is_out_of_service(&change.object) {
            let pods = view.by_index(POD_NODE, key.name()).filter(|pod| pod.meta.deleting);
            return pods.map(|pod| pod.key.clone()).collect();
        }
        let pod = key.resource == *PODS && !change.deleted;
        if pod && (change.object.meta.deleting || node_is_gone(view, &change.object)) {
            return vec![key.clone()];
        }
        Vec::new()
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        let pods = view.list(&PODS, None).filter(|pod| pod.meta.deleting || node_is_gone(view, pod));
        pods.map(|pod| pod.key.clone()).chain([counting()]).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        if *key == counting() {
            let ended = self.ended(view);
            ended.iter().take(BURST).for_each(|pod| plan.push(delete(pod, None)));
            plan.requeue(if ended.len() > BURST { Duration::ZERO } else { COUNT_EVERY });
            return plan;
        }
        let Some((object, pod)) = objects::get::<Pod>(view, key) else {
            return plan;
        };
        let node = pods::node_name(&pod).map(|node| Key::new(&NODES, "", node));
        let node = node.and_then(|node| objects::get::<Node>(view, &node)).map(|(_, node)| node);
        let lost = pods::node_name(&pod).is_some() && node.is_none();
        if !lost && !object.meta.deleting {
            return plan;
        }
        // Read after the view: a word that the node was given in between has changed the pod's revision.
        let seen = pods::node_name(&pod).and_then(|node| self.heartbeats.last_seen(node));
        // The out-of-service taint holds whether or not the node was heard of since a restore.
        let declared_off = node.as_deref().is_some_and(fencing::is_declared_off);
        let bygone = !declared_off && seen.is_none() && pods::node_name(&pod).is_some_and(|node| is_bygone(view, node));
        let mobility = fencing::mobility(&pod, view);
        let movable = lost || mobility == Mobility::Movable;
        if bygone && !lost && (!movable || fencing_is_up_to_its_node(&pod, node.as_deref(), self.fencing_deadline)) {
            let node = pods::node_name(&pod).unwrap_or_default();
            let told = format!(
                "Node {node} was not heard of since this cluster was restored, and may still run this pod: delete the node if it is no more"
            );
            plan.push(objects::event(&object, ("v1", "Pod"), false, "NodeNotReady", told));
            return plan;
        }
        let registered = node.clone();
        let (lost, node) = if bygone { (true, None) } else { (lost, node) };
        let left = if lost { quarantine(&pod, seen, now) } else { Duration::ZERO };
        if !left.is_zero() {
            plan.requeue(left);
            return plan;
        }
        let confirmed = pods::node_name(&pod).and_then(|node| self.heartbeats.silence_confirmed(node));
        let promise = fencing::promise(&pod, node.as_deref(), seen, self.fencing_deadline)
            .filter(|_| movable)
            .map(|promise| promise.witnessed(&pod, registered.as_deref(), confirmed));
        match fencing::may_give_away(&pod, node.as_deref(), now, promise.as_ref()) {
            Verdict::Now => {
                let mut chain = end(&object, &pod, lost, promise.is_some(), now);
                let given_away = promise.is_some() && matches!(chain.last(), Some(Action::Delete { .. }));
                if let Some(name) = pods::node_name(&pod).filter(|_| given_away) {
                    let silent = now.mono.saturating_sub(seen.unwrap_or_default()).as_secs();
                    let text = format!(
                        "Node {name} was silent for {silent} s: it has frozen this pod or will not start it, and another one may take its place"
                    );
                    chain.push(objects::event(&object, ("v1", "Pod"), true, "GivenAway", text));
                }
                plan.chain(chain);
            }
            Verdict::After(left) => plan.requeue(left),
            Verdict::Unconfirmed(overdue) if overdue < CONFIRMATION_OVERDUE => plan.requeue(CONFIRMATION_RECHECK),
            Verdict::Unconfirmed(_) => {
                let name = pods::node_name(&pod).unwrap_or_default();
                let text = format!(
                    "Node {name} is silent, but too few of its witnesses confirm that it has stopped this pod. If the machine is off, run `kubectl delete node {name}`"
                );
                plan.push(objects::event(&object, ("v1", "Pod"), false, "FencingUnconfirmed", text));
                plan.requeue(CONFIRMATION_OVERDUE);
            }
            Verdict::Never if mobility == Mobility::Unknown => plan.requeue(UNBOUND_CLAIM_RECHECK),
            Verdict::Never => {}
        }
        plan
    }
}

/// The cluster was restored from a backup (or recovered), and this node has not been heard of since: its object came with the data.
fn is_bygone(view: &View, node: &str) -> bool {
    let lease = view.get(&Key::new(&LEASES, node_leases::NAMESPACE, node));
    lease.is_some_and(|lease| lease.revision <= view.began())
}

/// The pod has an identity, and only its node can say that it has ended.
fn fencing_is_up_to_its_node(pod: &Pod, node: Option<&Node>, deadline: Duration) -> bool {
    has_identity(pod) && fencing::promise(pod, node, None, deadline).is_none()
}

fn is_out_of_service(node: &Object) -> bool {
    let node = objects::decode::<Node>(node);
    let taints = node.as_ref().and_then(|node| node.spec.as_ref()?.taints.as_deref()).unwrap_or_default();
    taints.iter().any(|taint| taint.key == fencing::OUT_OF_SERVICE)
}

/// How long a pod's node, which the cluster does not have, may still turn up: it does so by itself if it lives.
fn quarantine(pod: &Pod, seen: Option<Duration>, now: &Now) -> Duration {
    let silent = now.mono.saturating_sub(seen.unwrap_or_default());
    let age = pod.metadata.creation_timestamp.as_ref().map_or(QUARANTINE, |created| now.since(created.0));
    QUARANTINE.saturating_sub(silent.min(age))
}

/// Ends a pod for its node: whoever counts how pods end (a Job) is told that this one failed.
fn end(object: &Object, pod: &Pod, lost: bool, fenced: bool, now: &Now) -> Vec<Action> {
    let held = pod.metadata.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
    let marked = object.meta.deleting && pod.metadata.deletion_grace_period_seconds == Some(0);
    let mut chain = Vec::new();
    // A fenced pod that nothing holds goes in one write: until then its node may still be told to run it.
    let failed = !pods::is_terminal(pod) && (held || !fenced);
    if failed {
        let mut status = json!({ "phase": "Failed" });
        if lost {
            let why = "PodGC: node no longer exists";
            status["conditions"] = json!(pods::disrupted(pod, "DeletionByPodGC", why, now.time));
        }
        chain.push(Action::patch_status(object, json!({ "status": status })));
    }
    if failed && fenced {
        // It is looked at again before it goes.
        return chain;
    }
    if !(held && marked) {
        // As it was when it was looked at: a later word to its node keeps it.
        chain.push(delete(object, (!failed).then_some(object.revision)));
    }
    chain
}

impl PodGc {
    /// Ended pods beyond the threshold: evicted ones first, then the oldest. Told by extracted fields: nothing is decoded unless there are too many.
    fn ended(&self, view: &View) -> Vec<Arc<Object>> {
        let ended = |pod: &&Arc<Object>| pods::has_ended(pod);
        let mut pods: Vec<Arc<Object>> = view.list(&PODS, None).filter(ended).cloned().collect();
        let excess = pods.len().saturating_sub(self.terminated_threshold);
        if self.terminated_threshold == 0 || excess == 0 {
            return Vec::new();
        }
        pods.sort_by_cached_key(|pod| {
            let pod_of = objects::decode::<Pod>(pod);
            let status = pod_of.as_ref().and_then(|pod| pod.status.as_ref());
            let evicted = status.is_some_and(|status| status.reason.as_deref() == Some("Evicted"));
            let created = pod_of.as_ref().and_then(|pod| pod.metadata.creation_timestamp.as_ref());
            (!evicted, created.map(|time| time.0), pod.key.clone())
        });
        pods.truncate(excess);
        pods
    }
}

fn delete(pod: &Object, revision: Option<u64>) -> Action {
    let (key, uid) = (pod.key.clone(), pod.meta.uid.clone());
    Action::Delete { key, uid, revision, grace: Some(0), propagation: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use serde_json::{Value, json};

    const DEADLINE: Duration = Duration::from_secs(30);

    fn controller(terminated_threshold: usize) -> PodGc {
        let heartbeats = Arc::new(crate::HeartbeatTable::default());
        PodGc { terminated_threshold, heartbeats, fencing_deadline: DEADLINE }
    }

    fn pod(name: &str, node: Option<&str>, deleting: bool, phase: &str) -> Value {
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x"},
            "spec": {"containers": []}, "status": {"phase": phase},
        });
        if let Some(node) = node {
            pod["spec"]["nodeName"] = node.into();
        }
        if deleting {
            pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
            pod["metadata"]["deletionGracePeriodSeconds"] = 30.into();
        }
        pod
    }

    #[test]
    fn only_what_nobody_will_end() {
        let mut cluster = Cluster::default();
        cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
        for (name, node, deleting) in [
            ("kept", Some("n1"), false),
            ("kept-ending", Some("n1"), true),
            ("kept-waiting", None, false),
            ("kept-fenced", Some("n2"), false),
            ("lost", Some("n2"), false),
            ("lost-ending", Some("n2"), true),
            ("unscheduled-ending", None, true),
        ] {
            let mut pod = pod(name, node, deleting, "Running");
            if name == "kept-fenced" {
                pod["metadata"]["annotations"] = json!({"raftsman.io/fencing": "freeze"});
            }
            cluster.put(pod);
        }
        cluster.pass(40);
        cluster.settle(&[&PodGc { fencing_deadline: Duration::from_secs(60), ..controller(0) }]);
        assert_eq!(cluster.names(&PODS), ["kept", "kept-ending", "kept-fenced", "kept-waiting"]);
    }

    #[test]
    fn a_node_that_was_removed_and_lives_has_time_to_register_again() {
        let mut cluster = Cluster::default();
        let beats = Arc::new(crate::HeartbeatTable::default());
        let controller = PodGc { heartbeats: beats.clone(), ..controller(0) };
        cluster.put(pod("p", Some("n1"), false, "Running"));
        cluster.pass(3600);
        beats.beat("n1", cluster.mono);
        cluster.pass(39);
        let key = Key::new(&PODS, "x", "p");
        let plan = cluster.step(&controller, &key);
        assert!(plan.is_empty(), "{plan}");
        assert_eq!(plan.requeue_after, Some(Duration::from_secs(1)));
        // A pod that was given to a node before that one came.
        cluster.pass(3600);
        let early = cluster.put(pod("early", Some("n3"), false, "Pending")).key.clone();
        assert_eq!(cluster.step(&controller, &early).requeue_after, Some(QUARANTINE));
        let told = cluster.step(&controller, &key).to_string();
        assert!(told.contains("DeletionByPodGC") && told.contains("Failed"), "{told}");
        assert_eq!(cluster.names(&PODS), ["early"]);
    }

    #[test]
    fn a_held_pod_that_nobody_will_end_has_failed_and_one_on_a_lost_node_waits() {
        let mut cluster = Cluster::default();
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
            "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]},
        }));
        for (name, node) in [("gone", Some("n2")), ("silent", Some("n1")), ("nowhere", None)] {
            let mut pod = pod(name, node, true, "Running");
            pod["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
            cluster.put(pod);
        }
        let controller = self::controller(0);
        cluster.pass(40);
        cluster.settle(&[&controller]);
        let phase =
            |cluster: &Cluster, name: &str| cluster.json(&Key::new(&PODS, "x", name))["status"]["phase"].clone();
        assert_eq!(["gone", "nowhere", "silent"].map(|name| phase(&cluster, name)), ["Failed", "Failed", "Running"]);
        let gone = cluster.json(&Key::new(&PODS, "x", "gone"));
        assert_eq!(gone["status"]["conditions"][0]["reason"], "DeletionByPodGC");
        // An administrator vouches for the silent node: from then on its pods have ended.
        cluster.edit(&Key::new(&NODES, "", "n1"), |node| {
            node["spec"]["taints"] = json!([{"key": fencing::OUT_OF_SERVICE, "effect": "NoExecute"}]);
        });
        cluster.settle(&[&controller]);
        assert_eq!(phase(&cluster, "silent"), "Failed");
    }

    #[test]
    fn pods_of_a_node_that_a_restored_cluster_does_not_have_go() {
        let mut cluster = Cluster::default();
        for name in ["n1", "n2", "n3"] {
            cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}));
            cluster.put(json!({
                "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                "metadata": {"name": name, "namespace": "kube-node-lease"},
            }));
        }
        let floor = cluster.state.revision() + 1000;
        let ops = vec![raftsman_state::Op::BeginEpoch { revision: floor, epoch: 7 }];
        cluster.state.apply(1, &raftsman_state::Txn { ops, ..raftsman_state::Txn::default() });
        cluster
            .edit(&Key::new(&LEASES, "kube-node-lease", "n3"), |lease| lease["spec"]["holderIdentity"] = "n3".into());
        for name in ["n1", "n2", "n3"] {
            cluster.put(pod(&format!("on-{name}"), Some(name), true, "Running"));
        }
        let mut set = pod("set-0", Some("n2"), true, "Running");
        set["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "set", "uid": "s", "controller": true}]);
        cluster.put(set);
        let beats = Arc::new(crate::HeartbeatTable::default());
        let controller = PodGc { heartbeats: beats.clone(), ..controller(0) };
        cluster.pass(39);
        beats.beat("n1", cluster.mono);
        cluster.settle(&[&controller]);
        assert_eq!(cluster.names(&PODS), ["on-n1", "on-n2", "on-n3", "set-0"], "they may still turn up");
        cluster.pass(1);
        cluster.settle(&[&controller]);
        // The third is silent, but was heard of after the restore; and nobody knows whether the set's pod has ended.
        assert_eq!(cluster.names(&PODS), ["on-n1", "on-n3", "set-0"]);
    }

    #[test]
    fn the_out_of_service_taint_releases_pods_of_a_node_that_is_silent_since_a_restore() {
        let mut cluster = Cluster::default();
        cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "spec": {}}));
        cluster.put(json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "n1", "namespace": "kube-node-lease"},
        }));
        let ops = vec![raftsman_state::Op::BeginEpoch { revision: cluster.state.revision() + 1000, epoch: 7 }];
        cluster.state.apply(1, &raftsman_state::Txn { ops, ..raftsman_state::Txn::default() });
        let mut with_claim = pod("db", Some("n1"), true, "Running");
        with_claim["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        cluster.put(with_claim);
        cluster.pass(100);
        cluster.settle(&[&controller(0)]);
        assert_eq!(cluster.names(&PODS), ["db"]);
        cluster.edit(&Key::new(&NODES, "", "n1"), |node| {
            node["spec"]["taints"] = json!([{"key": fencing::OUT_OF_SERVICE, "effect": "NoExecute"}]);
        });
        cluster.settle(&[&controller(0)]);
        assert!(cluster.names(&PODS).is_empty());
    }

    #[test]
    fn evicted_and_then_the_oldest_ended_pods_go_first() {
        let mut cluster = Cluster::default();
        for name in ["c", "b", "a"] {
            cluster.put(pod(name, None, false, "Succeeded"));
            cluster.pass(1);
        }
        cluster.put(pod("z", None, false, "Running"));
        let mut evicted = pod("d", None, false, "Failed");
        evicted["status"]["reason"] = "Evicted".into();
        cluster.put(evicted);
        cluster.settle(&[&controller(2)]);
        assert_eq!(cluster.names(&PODS), ["a", "b", "z"]);
    }
}

#[cfg(test)]
#[path = "fenced_pods_tests.rs"]
mod fenced_pods_tests;
