use super::*;
use crate::HeartbeatTable;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{EVENTS, PODS};
use raftsman_reconciler::testing::{Cluster, was_decoded};
use raftsman_state::{Key, level};
use serde_json::Value;

struct Fixture {
    cluster: Cluster,
    heartbeats: Arc<HeartbeatTable>,
    lifecycle: NodeLifecycle,
}

fn node(name: &str) -> Key {
    Key::new(&NODES, "", name)
}

impl Fixture {
    fn new(nodes: &[&str]) -> Self {
        let heartbeats = Arc::new(HeartbeatTable::default());
        let lifecycle = NodeLifecycle { heartbeats: heartbeats.clone(), configured_grace_period: None };

        let mut cluster = Cluster::default();
        for name in nodes {
            cluster.put(json!({
                "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
                "spec": {"taints": [{"key": "own", "effect": "NoExecute"}]},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            }));
            cluster.put(json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("on-{name}"), "namespace": "x"},
                "spec": {"containers": [], "nodeName": name},
                "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
            }));
        }

        Self { cluster, heartbeats, lifecycle }
    }

    fn advance(&mut self, seconds: u64, alive: &[&str]) {
        for _ in 0..seconds {
            self.cluster.advance(1);
            alive.iter().for_each(|name| self.heartbeats.record(name, self.cluster.mono));
        }
        self.cluster.settle(&[&self.lifecycle]);
    }

    fn ready(&self, key: &Key) -> String {
        let json = self.cluster.json(key);
        raftsman_apimachinery::meta::condition(&json, "Ready").unwrap().text("status").to_owned()
    }

    fn taints(&self, name: &str) -> Vec<String> {
        let json = self.cluster.json(&node(name));
        let text = |taint: &Value| format!("{}:{}", taint.text("key"), taint.text("effect"));
        json.list("spec.taints").iter().map(text).collect()
    }
}

const EVICTING_TAINT: &str = "node.kubernetes.io/unreachable:NoExecute";
const LOST: [&str; 3] = ["own:NoExecute", "node.kubernetes.io/unreachable:NoSchedule", EVICTING_TAINT];

#[test]
fn silent_node_is_lost_after_the_grace_period_and_recovers_with_a_status_report() {
    let mut fixture = Fixture::new(&["n1", "n2"]);

    fixture.advance(4, &["n2"]);
    assert_eq!(fixture.ready(&node("n1")), "True");
    let now = fixture.cluster.now();
    let plan = fixture.lifecycle.plan(&fixture.cluster.view(), &node("n1"), &now);
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(1)), "requeued for the end of the grace period");

    fixture.advance(1, &["n2"]);
    assert_eq!(fixture.ready(&node("n1")), "Unknown");
    assert_eq!(fixture.taints("n1"), LOST);
    assert_eq!(fixture.ready(&Key::new(&PODS, "x", "on-n1")), "False");
    assert_eq!(
        (fixture.ready(&node("n2")), fixture.ready(&Key::new(&PODS, "x", "on-n2"))),
        ("True".into(), "True".into())
    );
    assert_eq!(fixture.taints("n2"), ["own:NoExecute"]);

    let reasons: Vec<_> = fixture
        .cluster
        .view()
        .list(&EVENTS, None)
        .map(|event| fixture.cluster.json(&event.key).text("reason").to_owned())
        .collect();
    assert_eq!(reasons, ["NodeNotReady", "NodeNotReady"]);

    // A heartbeat alone does not make the node ready; its status report does.
    fixture.advance(1, &["n1", "n2"]);
    assert_eq!(fixture.ready(&node("n1")), "Unknown");
    fixture.cluster.edit(&node("n1"), |node| node["status"]["conditions"][0]["status"] = "True".into());
    fixture.advance(1, &["n1", "n2"]);
    assert_eq!(fixture.taints("n1"), ["own:NoExecute"]);
}

#[test]
fn new_leader_restarts_the_grace_period_and_keeps_lost_nodes_lost() {
    let mut fixture = Fixture::new(&["n1", "n2"]);
    fixture.advance(5, &["n2"]);
    assert_eq!(fixture.ready(&node("n1")), "Unknown");
    fixture.cluster.mono = Duration::ZERO;
    fixture.heartbeats = Arc::new(HeartbeatTable::default());
    fixture.lifecycle.heartbeats = fixture.heartbeats.clone();
    fixture.advance(4, &[]);
    assert_eq!((fixture.ready(&node("n1")), fixture.ready(&node("n2"))), ("Unknown".into(), "True".into()));
    fixture.advance(1, &[]);
    assert_eq!(fixture.ready(&node("n2")), "Unknown");
}

#[test]
fn silence_does_not_count_while_the_leader_has_no_quorum() {
    // n2 is on the leader's machine, so its heartbeats continue.
    let mut fixture = Fixture::new(&["n1", "n2"]);
    fixture.heartbeats.record_quorum(fixture.cluster.mono);
    fixture.advance(20, &["n2"]);
    for _ in 0..5 {
        assert_eq!(fixture.ready(&node("n1")), "True");
        fixture.heartbeats.record_quorum(fixture.cluster.mono);
        fixture.advance(1, &["n2"]);
    }
    assert_eq!(fixture.ready(&node("n1")), "Unknown", "a full grace period with a quorum");
}

#[test]
fn no_eviction_when_all_nodes_are_lost() {
    let mut fixture = Fixture::new(&["n1", "n2"]);
    fixture.advance(5, &[]);
    for name in ["n1", "n2"] {
        assert_eq!(fixture.taints(name), ["own:NoExecute", "node.kubernetes.io/unreachable:NoSchedule"]);
    }

    let now = fixture.cluster.now();
    let plan = fixture.lifecycle.plan(&fixture.cluster.view(), &eviction_key(), &now);
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(1)), "the decision is rechecked");

    // The leader itself was cut off: the other nodes' heartbeats may resume a moment later.
    fixture.advance(4, &["n2"]);
    for name in ["n1", "n2"] {
        assert_eq!(fixture.taints(name), ["own:NoExecute", "node.kubernetes.io/unreachable:NoSchedule"]);
    }
    let plan = fixture.lifecycle.plan(&fixture.cluster.view(), &eviction_key(), &fixture.cluster.now());
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(2)), "requeued for the end of n1's new grace period");

    fixture.advance(2, &["n2"]);
    assert_eq!(fixture.taints("n1"), LOST);
}

/// The names of the nodes with the `unreachable` `NoExecute` taint.
fn evicted(fixture: &Fixture) -> Vec<String> {
    let names = fixture.cluster.names(&NODES);
    names.into_iter().filter(|name| fixture.taints(name).contains(&EVICTING_TAINT.to_owned())).collect()
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|index| format!("n{index:02}")).collect()
}

#[test]
fn disrupted_small_zone_is_not_evicted_until_nodes_recover() {
    let all = names(5);
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let mut fixture = Fixture::new(&all);
    fixture.advance(10, &all);

    // The network fails between the first node's heartbeat and those of the others.
    fixture.advance(1, &all[1..]);
    for _ in 0..30 {
        fixture.advance(1, &all[4..]);
        assert_eq!(evicted(&fixture), [""; 0], "{:?}", fixture.cluster.mono);
    }
    assert_eq!(all.iter().filter(|name| fixture.ready(&node(name)) == "Unknown").count(), 4);

    for name in &all[2..4] {
        fixture.cluster.edit(&node(name), |node| node["status"]["conditions"][0]["status"] = "True".into());
    }
    fixture.advance(1, &all[2..]);
    assert_eq!(evicted(&fixture), all[..2], "two of five is below the disruption threshold");
}

#[test]
fn restarted_grace_period_does_not_end_a_disruption() {
    let all = names(5);
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let mut fixture = Fixture::new(&all);
    fixture.cluster.edit(&node("n02"), |node| node["status"]["conditions"][0]["status"] = "False".into());
    let is_evicted = |fixture: &Fixture| fixture.taints("n02").iter().any(|taint| taint.ends_with("ready:NoExecute"));

    fixture.advance(5, &all[2..]);
    assert!(!is_evicted(&fixture), "three of five nodes are unhealthy");

    // The last confirmation by a quorum.
    fixture.heartbeats.record_quorum(fixture.cluster.mono);
    fixture.advance(3, &all[2..]);
    assert!(!is_evicted(&fixture), "n00 and n01 are still silent");

    fixture.advance(1, &all);
    assert!(is_evicted(&fixture));
}

#[test]
fn disrupted_large_zone_is_evicted_at_the_secondary_rate() {
    let all = names(60);
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let mut fixture = Fixture::new(&all);
    fixture.advance(6, &all[40..]);
    assert_eq!(evicted(&fixture), all[..1]);
    fixture.advance(98, &all[40..]);
    assert_eq!(evicted(&fixture), all[..1]);
    fixture.advance(2, &all[40..]);
    assert_eq!(evicted(&fixture), all[..2]);
}

#[test]
fn fully_lost_zone_is_evicted_immediately() {
    let all = names(6);
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let mut fixture = Fixture::new(&all);
    for (index, name) in all.iter().enumerate() {
        let zone = if index < 3 { "a" } else { "b" };
        fixture
            .cluster
            .edit(&node(name), |node| node["metadata"]["labels"] = json!({"topology.kubernetes.io/zone": zone}));
    }

    fixture.advance(5, &all[3..]);
    assert_eq!(evicted(&fixture), all[..3]);

    // When the remaining nodes are lost too, the pods have nowhere to go.
    fixture.advance(5, &[]);
    assert_eq!(evicted(&fixture), [""; 0]);
}

#[test]
fn taints_follow_conditions_and_cordons() {
    let mut fixture = Fixture::new(&["n1", "n2"]);
    fixture.cluster.edit(&node("n1"), |node| {
        set(
            node,
            "status.conditions",
            json!([{"type": "Ready", "status": "False"}, {"type": "DiskPressure", "status": "True"}]),
        );
        set(node, "spec.unschedulable", true);
    });
    fixture.advance(1, &["n1", "n2"]);
    assert_eq!(
        fixture.taints("n1"),
        [
            "own:NoExecute",
            "node.kubernetes.io/not-ready:NoSchedule",
            "node.kubernetes.io/disk-pressure:NoSchedule",
            "node.kubernetes.io/unschedulable:NoSchedule",
            "node.kubernetes.io/not-ready:NoExecute",
        ]
    );
    assert_eq!(fixture.ready(&Key::new(&PODS, "x", "on-n1")), "False");

    fixture.cluster.edit(&node("n1"), |node| {
        set(node, "status.conditions", json!([{"type": "Ready", "status": "True"}]));
        set(node, "spec.unschedulable", Value::Null);
    });
    fixture.advance(1, &["n1", "n2"]);
    assert_eq!(fixture.taints("n1"), ["own:NoExecute"]);
}

#[test]
fn huge_page_taint_begins_at_level_5_and_ends_with_its_condition() {
    let mut fixture = Fixture::new(&["n1"]);
    let tainted = vec!["own:NoExecute", "raftsman.io/huge-pages-unlimited:NoSchedule"];
    let untainted = vec!["own:NoExecute"];

    for (new_level, status, expected) in
        [(Some(4), "True", &untainted), (Some(5), "True", &tainted), (None, "False", &untainted)]
    {
        if let Some(new_level) = new_level {
            let state = &mut fixture.cluster.state;
            state.apply(1, &level::report(&state.view(), 1, new_level, "").unwrap());
            state.apply(1, &level::raise(&state.view(), &[1], 1).unwrap());
        }

        fixture.cluster.edit(&node("n1"), |node| {
            let conditions =
                json!([{"type": "Ready", "status": "True"}, {"type": "HugePagesUnlimited", "status": status}]);
            set(node, "status.conditions", conditions);
        });
        fixture.advance(1, &["n1"]);

        assert_eq!(fixture.taints("n1"), *expected, "{new_level:?}, {status}");
    }
}

#[test]
fn new_node_gets_the_full_grace_period() {
    let mut fixture = Fixture::new(&["n1"]);
    fixture.advance(60, &["n1"]);

    // Its agent has sent no heartbeat yet; an earlier node of that name may have.
    for (name, sent_heartbeat) in [("n2", false), ("n3", true)] {
        if sent_heartbeat {
            fixture.heartbeats.record(name, Duration::from_secs(1));
        }
        fixture
            .cluster
            .put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {}, "status": {}}));
    }

    let ready = |fixture: &Fixture, name: &str| {
        let json = fixture.cluster.json(&node(name));
        raftsman_apimachinery::meta::condition(&json, "Ready").map(|ready| ready.text("status").to_owned())
    };

    fixture.advance(4, &["n1"]);
    assert_eq!((ready(&fixture, "n2"), ready(&fixture, "n3")), (None, None));

    fixture.advance(1, &["n1"]);
    let unknown = || Some("Unknown".to_owned());
    assert_eq!((ready(&fixture, "n2"), ready(&fixture, "n3")), (unknown(), unknown()));
}

#[test]
fn a_cluster_that_has_just_started_waits_for_booting_nodes_and_a_new_leader_does_not() {
    for (case, uptime, lease_age, lost_after) in [
        ("the master has just booted", 2, 15, 60),
        ("there was no quorum for a while", 9000, 300, 60),
        ("the leader has changed", 9000, 12, 5),
        ("a master that was restarted a moment ago took over", 15, 8, 5),
    ] {
        let mut fixture = Fixture::new(&["n1", "n2"]);
        fixture.heartbeats = Arc::new(HeartbeatTable::after_uptime(Duration::from_secs(uptime)));
        fixture.lifecycle.heartbeats = fixture.heartbeats.clone();
        let renewed = raftsman_apimachinery::time::format_micros(fixture.cluster.time - Duration::from_secs(lease_age));
        fixture.cluster.put(json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "n1", "namespace": "kube-node-lease"}, "spec": {"renewTime": renewed},
        }));

        fixture.advance(lost_after - 1, &["n2"]);
        assert_eq!(fixture.ready(&node("n1")), "True", "{case}");

        fixture.advance(1, &["n2"]);
        assert_eq!(fixture.taints("n1"), LOST, "{case}");
    }
}

fn announce_shutdown(fixture: &mut Fixture, name: &str) {
    let ready = json!({"type": "Ready", "status": "False", "message": "node is shutting down"});
    fixture.cluster.edit(&node(name), |node| node["status"]["conditions"][0] = ready.clone());
    fixture.advance(0, &[]);
}

fn is_evicted(fixture: &Fixture, name: &str) -> bool {
    fixture.taints(name).iter().any(|taint| taint.starts_with("node.kubernetes.io/") && taint.ends_with(":NoExecute"))
}

#[test]
fn a_node_that_shuts_down_alone_is_evicted_after_the_grace_period() {
    let mut fixture = Fixture::new(&["n1", "n2"]);
    fixture.advance(1, &["n1", "n2"]);
    announce_shutdown(&mut fixture, "n1");
    fixture.advance(4, &["n1", "n2"]);
    assert!(!is_evicted(&fixture, "n1"));
    let plan = fixture.lifecycle.plan(&fixture.cluster.view(), &eviction_key(), &fixture.cluster.now());
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(1)));
    fixture.advance(1, &["n1", "n2"]);
    assert!(is_evicted(&fixture, "n1"));
}

#[test]
fn a_reboot_of_all_nodes_evicts_none_that_returns_within_the_startup_grace_period() {
    let mut fixture = Fixture::new(&["n1", "n2"]);
    for name in ["n1", "n2"] {
        fixture.advance(1, &["n1", "n2"]);
        announce_shutdown(&mut fixture, name);
        assert!(!is_evicted(&fixture, "n1"));
    }

    fixture.cluster.advance(100);
    fixture.cluster.mono = Duration::ZERO;
    fixture.heartbeats = Arc::new(HeartbeatTable::after_uptime(Duration::from_secs(2)));
    fixture.lifecycle.heartbeats = fixture.heartbeats.clone();
    fixture.cluster.edit(&node("n2"), |node| node["status"]["conditions"][0]["status"] = "True".into());

    // n1 sends heartbeats, but no status until its network is configured.
    fixture.advance(59, &["n1", "n2"]);
    assert!(!is_evicted(&fixture, "n1"));

    fixture.advance(1, &["n1", "n2"]);
    assert!(is_evicted(&fixture, "n1"));
}

#[test]
fn grace_period_follows_the_heartbeat_interval() {
    let mut fixture = Fixture::new(&["n1", "n2"]);
    fixture.heartbeats.record_interval(heartbeat::MAX_INTERVAL, fixture.cluster.mono);
    fixture.advance(1, &["n1", "n2"]);
    fixture.advance(49, &["n2"]);
    assert_eq!(fixture.ready(&node("n1")), "True");
    fixture.advance(1, &["n2"]);
    assert_eq!(fixture.ready(&node("n1")), "Unknown");
}

#[test]
fn pass_over_healthy_nodes_decodes_none() {
    let Fixture { mut cluster, heartbeats, lifecycle } = Fixture::new(&[]);
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    let object = cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "status": status}));
    heartbeats.record("n1", cluster.mono);
    for key in lifecycle.all_keys(&cluster.view()) {
        cluster.step(&lifecycle, &key);
    }
    assert!(!was_decoded::<Node>(&object));
}

#[test]
fn silent_node_is_lost_when_the_clock_is_before_its_creation() {
    let mut fixture = Fixture::new(&["n1", "n2"]);
    fixture.cluster.time -= Duration::from_secs(86_400);

    fixture.advance(4, &["n2"]);
    assert_eq!(fixture.ready(&node("n1")), "True");

    fixture.advance(1, &["n2"]);
    assert_eq!(fixture.taints("n1"), LOST);
    assert_eq!(fixture.ready(&node("n2")), "True");
}

#[test]
fn pods_of_a_silent_agent_stay_ready_while_their_machine_responds() {
    // The machine responds for this many seconds, and its pod is unready after that many.
    for (is_fenced, responds_for, unready_after) in [(false, 100, 50), (false, 20, 25), (true, 100, 30)] {
        let mut fixture = Fixture::new(&["n1", "n2"]);
        let pod = Key::new(&PODS, "x", "on-n1");
        let deadline = json!({raftsman_api::fencing::DEADLINE_ANNOTATION: "30"});
        fixture.cluster.edit(&node("n1"), |node| node["metadata"]["annotations"] = deadline);

        let grant =
            json!({"type": raftsman_api::fencing::CONDITION, "status": if is_fenced { "True" } else { "False" }});
        fixture.cluster.edit(&pod, |pod| pod["status"]["conditions"].as_array_mut().unwrap().push(grant));

        for second in 1..=unready_after {
            assert_eq!(fixture.ready(&pod), "True", "before second {second} of {unready_after}");
            fixture.heartbeats.record_machine("n1", Duration::from_secs(responds_for.min(second)));
            fixture.advance(1, &["n2"]);
        }

        assert_eq!(fixture.ready(&pod), "False", "after {unready_after} s");
    }
}
