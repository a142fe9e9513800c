use super::*;
use crate::replicas::ReplicasController;
use raftsman_apimachinery::time::format_seconds;
use raftsman_reconciler::placement::FixedPlacement;
use raftsman_reconciler::pods;
use raftsman_reconciler::testing::Cluster;
use serde_json::{Value, json};

struct Scenario {
    cluster: Cluster,
    is_enabled: bool,
}

impl Scenario {
    /// Two replicas, both on `n1` since `n2` failed. `n2` has just returned.
    fn after_failover(volumes: Value) -> Self {
        let mut scenario = Self { cluster: Cluster::default(), is_enabled: true };
        scenario.set_ready("n1", "True");
        scenario.cluster.put(json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "web", "namespace": "x"},
            "spec": {
                "replicas": 2, "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [], "volumes": volumes}},
            },
        }));
        scenario.nodes_after(0);
        scenario.start_pod("n1");
        let lost = scenario.start_pod("n2");

        scenario.nodes_after(100);
        scenario.set_ready("n2", "Unknown");
        let time = format_seconds(scenario.cluster.time);
        scenario.cluster.edit(&lost, |pod| {
            pod["metadata"]["deletionTimestamp"] = json!(time);
            pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
            pod["status"]["conditions"] =
                json!([{"type": "DisruptionTarget", "status": "True", "lastTransitionTime": time}]);
        });
        scenario.nodes_after(0);
        scenario.start_pod("n1");
        assert_eq!(scenario.nodes_after(100), ["n1", "n1"]);

        scenario.set_ready("n2", "True");
        scenario.cluster.remove(&lost);
        scenario
    }

    fn set_ready(&mut self, name: &str, status: &str) {
        let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": format_seconds(self.cluster.time)});
        let status = json!({"conditions": [ready]});
        self.cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status}));
    }

    fn bind_pod(&mut self, node: &str) -> Key {
        let view = self.cluster.view();
        let key = view.list(&PODS, None).find(|pod| pods::bound_node(pod).is_none()).unwrap().key.clone();
        self.cluster.edit(&key, |pod| pod["spec"]["nodeName"] = node.into());

        key
    }

    fn start_pod(&mut self, node: &str) -> Key {
        let key = self.bind_pod(node);
        self.cluster.run_pod(&key, true);

        key
    }

    /// The nodes of the active pods, after a new leader's controllers have settled.
    fn nodes_after(&mut self, seconds: u64) -> Vec<String> {
        let rebalancer = Rebalancer::new(self.is_enabled, Arc::new(FixedPlacement { fits: true }));
        self.cluster.advance(seconds);
        self.cluster.settle(&[&ReplicasController::replica_sets(), &rebalancer]);

        let view = self.cluster.view();
        let active = view.list(&PODS, None).filter(|pod| !pod.meta.deleting);
        let mut nodes: Vec<_> = active.map(|pod| pods::bound_node(pod).unwrap_or("pending").to_owned()).collect();
        nodes.sort();

        nodes
    }
}

#[test]
fn the_old_pod_goes_after_the_new_one_is_ready() {
    let mut scenario = Scenario::after_failover(json!([]));
    assert_eq!(scenario.nodes_after(29), ["n1", "n1"]);
    assert_eq!(scenario.nodes_after(1), ["n1", "n1", "pending"]);

    let new_pod = scenario.bind_pod("n2");
    assert_eq!(scenario.nodes_after(1), ["n1", "n1", "n2"]);

    scenario.cluster.run_pod(&new_pod, true);
    assert_eq!(scenario.nodes_after(1), ["n1", "n2"]);
}

#[test]
fn a_move_waits_for_its_disruption_budget_and_charges_it() {
    let mut scenario = Scenario::after_failover(json!([]));
    let budget = scenario.cluster.put(json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web", "namespace": "x"},
        "spec": {"selector": {}}, "status": {"disruptionsAllowed": 0},
    }));
    scenario.nodes_after(30);
    scenario.start_pod("n2");
    assert_eq!(scenario.nodes_after(1), ["n1", "n1", "n2"]);

    scenario.cluster.edit(&budget.key, |budget| budget["status"]["disruptionsAllowed"] = json!(1));
    assert_eq!(scenario.nodes_after(1), ["n1", "n2"]);
    assert_eq!(scenario.cluster.json(&budget.key)["status"]["disruptionsAllowed"], 0);
}

#[test]
fn a_useless_or_stuck_move_removes_only_the_new_pod_and_is_not_repeated() {
    for (node, seconds) in [("n1", 1), ("n2", 601)] {
        let mut scenario = Scenario::after_failover(json!([]));
        scenario.nodes_after(30);
        let new_pod = scenario.bind_pod(node);
        assert_eq!(scenario.nodes_after(seconds), ["n1", "n1"]);

        scenario.cluster.remove(&new_pod);
        assert_eq!(scenario.nodes_after(100), ["n1", "n1"]);
    }
}

#[test]
fn nothing_moves_with_a_local_volume_or_when_disabled() {
    for (volumes, is_enabled) in [
        (json!([{"name": "v", "hostPath": {"path": "/data"}}]), true),
        (json!([{"name": "v", "emptyDir": {}}]), true),
        (json!([{"name": "v", "emptyDir": {"medium": "Memory"}}]), true),
        (json!([{"name": "v", "flexVolume": {"driver": "d"}}]), true),
        (json!([]), false),
    ] {
        let mut scenario = Scenario { is_enabled, ..Scenario::after_failover(volumes) };
        assert_eq!(scenario.nodes_after(100), ["n1", "n1"]);
    }
}

#[test]
fn a_pod_that_is_not_safe_to_evict_stays() {
    let mut scenario = Scenario::after_failover(json!([]));
    for pod in scenario.cluster.view().list(&PODS, None) {
        let annotations = json!({"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"});
        scenario.cluster.edit(&pod.key, |pod| pod["metadata"]["annotations"] = annotations);
    }

    assert_eq!(scenario.nodes_after(100), ["n1", "n1"]);
}

#[test]
fn a_failover_is_recorded_even_if_its_pod_is_gone_at_once() {
    let mut scenario = Scenario::after_failover(json!([]));
    scenario.set_ready("n1", "Unknown");

    let cluster = &mut scenario.cluster;
    let view = cluster.view();
    let pod = view.list(&PODS, None).next().unwrap().key.clone();
    let evicted =
        json!({"type": "DisruptionTarget", "status": "True", "lastTransitionTime": format_seconds(cluster.time)});
    cluster.edit(&pod, |pod| pod["status"]["conditions"] = json!([evicted]));

    let object = Arc::clone(cluster.view().get(&pod).unwrap());
    cluster.remove(&pod);

    let rebalancer = Rebalancer::new(true, Arc::new(FixedPlacement { fits: true }));
    let deletion = Change { revision: 0, object, previous: None, deleted: true };
    let owners = rebalancer.affected_keys(&deletion, &cluster.view());
    cluster.settle(&[&rebalancer]);

    let owner = read_owner::<ReplicaSet>(&cluster.view(), &owners[0]).unwrap();
    assert!(owner.rebalance.lost_nodes.contains_key("n1"));
}

#[test]
fn zones_rank_before_nodes() {
    let at = |node: &'static str| Location { node, zone: &node[..1] };
    let gains = |replicas: &[&'static str], from, to| {
        Spread::new(replicas.iter().copied().map(at)).gain(at(from), at(to)).is_some()
    };

    assert!(gains(&["a1", "a2"], "a2", "b1"));
    assert!(!gains(&["a1", "a2"], "a2", "a3"));
    assert!(!gains(&["a1", "a1", "b1", "b2"], "a1", "b3"));
}
