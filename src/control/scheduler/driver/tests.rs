use super::*;
use crate::config::DEFAULT_SCHEDULER_NAME;
use crate::extender::{ExtenderCall, ExtenderInput, ExtenderResponse};
use crate::{ClusterEvent, Decision, Plugin, PreFilterResult, testing};
use proptest::prelude::*;
use raftsman_api::volumes::SELECTED_NODE;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::{Action, pods};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

fn node(name: &str, cpu: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {},
        "status": {"allocatable": {"cpu": cpu, "memory": "8Gi", "pods": "110"}},
    })
}

fn pod(name: &str, cpu: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x"},
        "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}, "status": {"phase": "Pending"},
    })
}

fn key(name: &str) -> Key {
    Key::new(&objects::PODS, "x", name)
}

fn node_of(cluster: &Cluster, name: &str) -> String {
    cluster.json(&key(name)).text("spec.nodeName").to_owned()
}

fn step(cluster: &mut Cluster, driver: &SchedulerDriver) -> Plan {
    cluster.step(driver, &queue_key())
}

#[test]
fn binds_pod_and_emits_event() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "4"));
    cluster.put(pod("a", "1"));
    let text = step(&mut cluster, &SchedulerDriver::default()).to_string();
    assert!(
        text.starts_with("bind pods x/a to n1\nevent pods x/a Normal Scheduled: Successfully assigned x/a to n1\n"),
        "{text}"
    );
    assert_eq!(node_of(&cluster, "a"), "n1");
}

#[test]
fn new_leader_prefers_a_connected_node_within_a_margin_and_a_period() {
    let cases = [
        ("n1", "4", Duration::MAX, "n1"),
        ("n2", "4", Duration::MAX, "n2"),
        ("n1", "4500m", Duration::MAX, "n1"),
        ("n1", "4500m", Duration::ZERO, "n2"),
        ("n1", "8", Duration::MAX, "n2"),
    ];

    for (connected, other_cpu, period, expected) in cases {
        let mut cluster = Cluster::default();
        cluster.put(node("n1", "4"));
        cluster.put(node("n2", other_cpu));
        cluster.put(pod("a", "2"));

        step(&mut cluster, &SchedulerDriver::default().with_connected_nodes(period, move |name| name == connected));

        assert_eq!(node_of(&cluster, "a"), expected, "{connected} is connected, n2 has {other_cpu} CPUs, {period:?}");
    }
}

#[test]
fn decisions_in_one_plan_account_for_each_other() {
    let mut cluster = Cluster::default();
    for name in ["n1", "n2"] {
        cluster.put(node(name, "1"));
    }
    for name in ["a", "b", "c"] {
        cluster.put(pod(name, "800m"));
    }
    step(&mut cluster, &SchedulerDriver::default());
    let mut nodes: Vec<String> = ["a", "b", "c"].iter().map(|name| node_of(&cluster, name)).collect();
    nodes.sort();
    assert_eq!(nodes, ["", "n1", "n2"]);
}

#[test]
fn unschedulable_pod_is_reported_once_and_waits_for_a_relevant_event() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "1"));
    let mut big = pod("big", "2");
    set(&mut big, "metadata.generation", 1);
    cluster.put(big);

    let driver = SchedulerDriver::default();
    step(&mut cluster, &driver);
    let message = "0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: 1 Preemption is not \
                   helpful for scheduling.";

    let json = cluster.json(&key("big"));
    let condition = raftsman_apimachinery::meta::condition(&json, "PodScheduled").unwrap();
    let actual = (condition.text("status"), condition.text("reason"), condition.text("message"));
    assert_eq!(actual, ("False", "Unschedulable", message));
    assert_eq!(condition.int("observedGeneration"), Some(1));

    let event = cluster.view().list(&objects::EVENTS, None).next().map(|event| cluster.json(&event.key)).unwrap();
    assert_eq!((event.text("reason"), event.text("message")), ("FailedScheduling", message));

    cluster.advance(5);
    assert!(step(&mut cluster, &driver).is_empty(), "no relevant event occurred");

    cluster.edit(&Key::new(&objects::NODES, "", "n1"), |node| set(node, "status.allocatable.cpu", "2"));
    step(&mut cluster, &driver);
    assert_eq!(node_of(&cluster, "big"), "n1");
}

#[test]
fn freed_capacity_is_used_after_backoff() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "1"));
    cluster.put(pod("first", "1"));
    let driver = SchedulerDriver::default();
    step(&mut cluster, &driver);

    cluster.put(pod("second", "1"));
    step(&mut cluster, &driver);

    cluster.edit(&key("first"), |pod| set(pod, "status.phase", "Succeeded"));
    let plan = step(&mut cluster, &driver);
    assert!(plan.is_empty() && plan.requeue_after == Some(Duration::from_millis(250)), "{plan}");

    cluster.advance(1);
    step(&mut cluster, &driver);
    assert_eq!(node_of(&cluster, "second"), "n1");
}

#[test]
fn respects_priority_gates_and_scheduler_name() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "1"));
    for (name, field, value) in [
        ("a-low", "priority", json!(1)),
        ("b-high", "priority", json!(100)),
        ("c-gated", "schedulingGates", json!([{"name": "example.org/wait"}])),
        ("d-other", "schedulerName", json!("mine")),
    ] {
        let mut object = pod(name, "1");
        object["spec"][field] = value;
        cluster.put(object);
    }

    step(&mut cluster, &SchedulerDriver::default());
    let nodes = ["a-low", "b-high", "c-gated", "d-other"].map(|name| node_of(&cluster, name));
    assert_eq!(nodes, ["", "n1", "", ""]);

    let json = cluster.json(&key("c-gated"));
    assert_eq!(
        raftsman_apimachinery::meta::condition(&json, "PodScheduled").unwrap().text("reason"),
        "SchedulingGated"
    );
    assert!(raftsman_apimachinery::meta::condition(&cluster.json(&key("d-other")), "PodScheduled").is_none());
}

#[test]
fn failed_binding_holds_no_resources() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "1"));
    cluster.put(pod("a", "1"));

    let driver = SchedulerDriver::default();
    let now = cluster.now();
    let plan = driver.plan(&cluster.view(), &queue_key(), &now);
    assert_eq!(plan.actions().next().unwrap().verb(), "bind");

    // The plan is never executed, and the pod is deleted.
    cluster.remove(&key("a"));
    cluster.put(pod("b", "1"));
    step(&mut cluster, &driver);
    assert_eq!(node_of(&cluster, "b"), "n1");
}

#[derive(Debug, Clone)]
enum Step {
    Add(u8, u16),
    Remove(u8),
    Finish(u8),
    Node(u8, u16),
    NodeGone(u8),
    Schedule,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..12_u8, 1..1500_u16).prop_map(|(pod, cpu)| Step::Add(pod, cpu)),
        1 => (0..12_u8).prop_map(Step::Remove),
        1 => (0..12_u8).prop_map(Step::Finish),
        1 => (0..3_u8, 500..3000_u16).prop_map(|(node, cpu)| Step::Node(node, cpu)),
        1 => (0..3_u8).prop_map(Step::NodeGone),
        4 => Just(Step::Schedule),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    /// For any interleaving of changes and decisions: no binding overcommits a node, the incrementally updated index
    /// equals a rebuilt one, and no pod that fits stays pending.
    #[test]
    fn never_overcommits_or_leaves_a_fitting_pod_pending(steps in prop::collection::vec(any_step(), 0..80)) {
        let mut cluster = Cluster::default();
        let driver = SchedulerDriver::default();
        let name = |kind: char, number: u8| format!("{kind}{number}");

        for step_ in steps {
            cluster.advance(20);
            match step_ {
                Step::Add(number, cpu) => if cluster.view().get(&key(&name('p', number))).is_none() {
                    cluster.put(pod(&name('p', number), &format!("{cpu}m")));
                },
                Step::Remove(number) => cluster.remove(&key(&name('p', number))),
                Step::Finish(number) => if cluster.view().get(&key(&name('p', number))).is_some() {
                    cluster.edit(&key(&name('p', number)), |pod| set(pod, "status.phase", "Succeeded"));
                },
                Step::Node(number, cpu) => { cluster.put(node(&name('n', number), &format!("{cpu}m"))); }
                Step::NodeGone(number) => cluster.remove(&Key::new(&objects::NODES, "", &name('n', number))),
                Step::Schedule => schedule(&mut cluster, &driver)?,
            }
        }

        cluster.advance(120);
        schedule(&mut cluster, &driver)?;

        let fresh = testing::index(&cluster);
        {
            let mut state = driver.state.lock();
            let State { index, queue, .. } = &mut *state;
            index.sync(&cluster.view(), queue);
            let used = |index: &Index| -> BTreeMap<Arc<str>, i128> {
                index.nodes.iter().map(|node| (node.name.clone(), node.used.get("cpu"))).collect()
            };
            prop_assert_eq!(used(index), used(&fresh));
        }

        for object in cluster.view().list(&objects::PODS, None) {
            let pod: Arc<Pod> = object.typed(raftsman_decode::decoded).unwrap();
            if pods::node_name(&pod).is_none() && !pods::is_terminal(&pod) {
                let decision = Scheduler::default().schedule(&fresh, &PodInfo::for_pending(object, &pod), ExtenderInput::default());
                let waits = matches!(decision, Decision::Unschedulable { .. });
                prop_assert!(waits, "{} fits but is still pending", object.key);
            }
        }
    }
}

/// Runs one plan and checks that no node it binds to is overcommitted.
fn schedule(cluster: &mut Cluster, driver: &SchedulerDriver) -> Result<(), TestCaseError> {
    let plan = step(cluster, driver);
    let index = testing::index(cluster);
    for action in plan.actions() {
        if let Action::Bind { node, .. } = action {
            let node = index.nodes.find(node).unwrap();
            prop_assert!(node.used.get("cpu") <= node.allocatable.get("cpu"), "{} is overfull", node.name);
        }
    }
    Ok(())
}

fn with_claim(name: &str, claim: &str) -> Value {
    let mut pod = pod(name, "1");
    set(&mut pod, "spec.volumes", json!([{"name": "d", "persistentVolumeClaim": {"claimName": claim}}]));
    pod
}

fn claim(name: &str, class: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "x"},
        "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        "status": {"phase": "Pending"},
    })
}

fn volume_on(name: &str, node: &str, class: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {
            "storageClassName": class, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "local": {"path": "/d"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        },
    })
}

fn class(name: &str, provisioner: &str, mode: &str) -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
        "provisioner": provisioner, "volumeBindingMode": mode,
    })
}

fn storage_cluster() -> Cluster {
    let mut cluster = Cluster::default();
    for name in ["n1", "n2"] {
        let mut node = node(name, "8");
        set(&mut node, "metadata.labels", json!({"kubernetes.io/hostname": name}));
        cluster.put(node);
    }
    cluster
}

#[test]
fn selects_node_for_claim_and_binds_pod_once_the_claim_is_bound() {
    let mut cluster = storage_cluster();
    let driver = SchedulerDriver::default();

    cluster.put(with_claim("a", "data"));
    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("0/2 nodes are available: persistentvolumeclaim \"data\" not found."), "{text}");

    cluster.put(class("local", raftsman_api::volumes::LOCAL_PATH, "WaitForFirstConsumer"));
    let data = cluster.put(claim("data", "local")).key.clone();
    cluster.advance(1);
    step(&mut cluster, &driver);
    assert_eq!(node_of(&cluster, "a"), "", "the volume does not exist yet");

    let selected_node = cluster.json(&data).at("metadata.annotations")[SELECTED_NODE].as_str().unwrap().to_owned();
    assert!(step(&mut cluster, &driver).is_empty(), "the node is selected only once");

    // Provision the volume on the other node: the pod must follow the volume.
    let other = if selected_node == "n1" { "n2" } else { "n1" };
    cluster.put(volume_on("v", other, "local"));
    cluster.edit(&data, |claim| {
        set(claim, "spec.volumeName", "v");
        set(claim, "status.phase", "Bound");
    });

    step(&mut cluster, &driver);
    assert_eq!(node_of(&cluster, "a"), other);
}

#[test]
fn an_ephemeral_volume_needs_a_claim_that_its_pod_owns() {
    let mut cluster = storage_cluster();
    let driver = SchedulerDriver::default();

    cluster.put(volume_on("v", "n1", "local"));
    let mut existing = claim("db-data", "local");
    set(&mut existing, "spec.volumeName", "v");
    set(&mut existing, "status.phase", "Bound");
    let existing = cluster.put(existing).key.clone();

    let mut db = pod("db", "1");
    set(&mut db, "spec.volumes", json!([{"name": "data", "ephemeral": {}}]));
    let uid = cluster.put(db).meta.uid.to_string();

    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("pod is not owner") && node_of(&cluster, "db").is_empty(), "{text}");

    let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "db", "uid": uid, "controller": true}]);
    cluster.edit(&existing, |claim| set(claim, "metadata.ownerReferences", owner));
    cluster.advance(1);
    step(&mut cluster, &driver);
    assert_eq!(node_of(&cluster, "db"), "n1");
}

#[test]
fn local_path_class_respects_allowed_topologies() {
    for allowed in ["n1", "n2"] {
        let mut cluster = storage_cluster();
        let mut local = class("local", raftsman_api::volumes::LOCAL_PATH, "WaitForFirstConsumer");
        let term = json!({"matchLabelExpressions": [{"key": "kubernetes.io/hostname", "values": [allowed]}]});
        set(&mut local, "allowedTopologies", json!([term]));
        cluster.put(local);
        let data = cluster.put(claim("data", "local")).key.clone();
        cluster.put(with_claim("a", "data"));
        step(&mut cluster, &SchedulerDriver::default());
        assert_eq!(cluster.json(&data).at("metadata.annotations")[SELECTED_NODE], allowed);
    }
}

#[test]
fn static_volumes_determine_the_node_of_their_first_consumer() {
    let mut cluster = storage_cluster();
    let driver = SchedulerDriver::default();

    cluster.put(class("hand", "kubernetes.io/no-provisioner", "WaitForFirstConsumer"));
    cluster.put(class("now", "kubernetes.io/no-provisioner", "Immediate"));
    let data = cluster.put(claim("data", "hand")).key.clone();
    cluster.put(claim("unbound", "now"));
    cluster.put(with_claim("a", "data"));
    cluster.put(with_claim("b", "unbound"));

    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("2 node(s) didn't find available persistent volumes to bind"), "{text}");
    assert!(text.contains("pod has unbound immediate PersistentVolumeClaims"), "{text}");

    cluster.put(volume_on("v", "n2", "hand"));
    cluster.advance(1);
    step(&mut cluster, &driver);
    assert_eq!(cluster.json(&data).at("metadata.annotations")[SELECTED_NODE], "n2");

    // The claim is bound to a volume on a nonexistent node.
    cluster.put(volume_on("w", "n9", "hand"));
    cluster.edit(&data, |claim| {
        set(claim, "spec.volumeName", "w");
        set(claim, "status.phase", "Bound");
    });

    cluster.advance(1);
    let text = step(&mut cluster, &driver).to_string();
    assert!(
        text.contains("0/2 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity."),
        "{text}"
    );
}

#[test]
fn a_pod_reserves_static_volumes_for_all_of_its_claims_or_for_none() {
    let mut cluster = storage_cluster();
    cluster.put(class("hand", "kubernetes.io/no-provisioner", "WaitForFirstConsumer"));
    let volumes = [("v1", "n1"), ("v2", "n2"), ("v3", "n2"), ("v4", "n2")]
        .map(|(name, node)| cluster.put(volume_on(name, node, "hand")).key.clone());

    for name in ["a", "b"] {
        let mut sources = Vec::new();
        for suffix in [1, 2] {
            let name = format!("{name}{suffix}");
            cluster.put(claim(&name, "hand"));
            sources.push(json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
        }
        let mut pod = pod(name, "1");
        set(&mut pod, "spec.volumes", json!(sources));
        cluster.put(pod);
    }

    let text = step(&mut cluster, &SchedulerDriver::default()).to_string();
    assert!(text.contains("2 node(s) didn't find available persistent volumes to bind"), "{text}");
    let claims = volumes.map(|key| cluster.json(&key).text("spec.claimRef.name").to_owned());
    assert!(claims == ["", "a1", "a2", ""] || claims == ["", "b1", "b2", ""], "{claims:?}");
}

/// Panics for the pod named `wrong`.
struct PanickingPlugin;

impl Plugin for PanickingPlugin {
    fn name(&self) -> &'static str {
        "Panicking"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _index: &'a Index) -> PreFilterResult<'a> {
        assert_ne!(pod.key.name(), "wrong", "intentional panic");
        PreFilterResult::Skip
    }

    fn should_requeue(&self, _pod: &PodInfo, _event: &ClusterEvent, _index: &Index) -> bool {
        false
    }
}

#[test]
fn plugin_panic_does_not_block_other_pods() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "4"));
    for name in ["a", "wrong", "z"] {
        cluster.put(pod(name, "1"));
    }
    let mut driver = SchedulerDriver::default();
    driver.schedulers.profiles.insert(DEFAULT_SCHEDULER_NAME.into(), Scheduler::with_plugin(Box::new(PanickingPlugin)));
    let plan = step(&mut cluster, &driver);
    assert_eq!([node_of(&cluster, "a"), node_of(&cluster, "wrong"), node_of(&cluster, "z")], ["n1", "", "n1"]);
    assert!(plan.requeue_after.is_some_and(|delay| delay > Duration::ZERO), "retried after a delay");
}

fn pod_with_priority(name: &str, priority: i32, cpu: &str) -> Value {
    let mut pod = pod(name, cpu);
    set(&mut pod, "spec.priority", priority);
    pod
}

#[test]
fn preempts_lower_priority_pods_and_reserves_the_capacity() {
    let mut cluster = Cluster::default();
    let driver = SchedulerDriver::default();
    cluster.put(node("n1", "2"));
    for name in ["low-1", "low-2"] {
        cluster.put(pod_with_priority(name, 1, "1"));
    }
    step(&mut cluster, &driver);

    cluster.put(pod_with_priority("high", 10, "1"));
    cluster.put(pod_with_priority("also", 9, "1"));
    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("Normal Preempted: Preempted by pod u"), "{text}");
    let json = cluster.json(&key("high"));
    assert_eq!(json.text("status.nominatedNodeName"), "n1");

    // Each preemptor has its own victim.
    for name in ["low-1", "low-2"] {
        let json = cluster.json(&key(name));
        let target = raftsman_apimachinery::meta::condition(&json, "DisruptionTarget").unwrap();
        assert_eq!((target.text("status"), target.text("reason")), ("True", "PreemptionByScheduler"));
        assert!(json.has("metadata.deletionTimestamp"), "{json}");
    }

    // A pod that arrives while the victims terminate neither gets their capacity nor preempts more pods.
    cluster.put(pod_with_priority("late", 5, "1"));
    cluster.advance(1);
    let text = step(&mut cluster, &driver).to_string();
    assert!(!text.contains("delete"), "{text}");

    cluster.remove(&key("low-1"));
    step(&mut cluster, &driver);
    assert_eq!([node_of(&cluster, "high"), node_of(&cluster, "late")], ["n1", ""]);

    cluster.remove(&key("low-2"));
    cluster.advance(1);
    step(&mut cluster, &driver);
    assert_eq!([node_of(&cluster, "also"), node_of(&cluster, "late")], ["n1", ""]);
}

#[test]
fn higher_priority_pod_takes_over_a_nomination() {
    let mut cluster = Cluster::default();
    let driver = SchedulerDriver::default();
    cluster.put(node("n1", "1"));
    cluster.put(pod_with_priority("low", 1, "1"));
    step(&mut cluster, &driver);

    cluster.put(pod_with_priority("mid", 5, "1"));
    step(&mut cluster, &driver);
    assert_eq!(cluster.json(&key("mid")).text("status.nominatedNodeName"), "n1");

    cluster.put(pod_with_priority("high", 10, "1"));
    step(&mut cluster, &driver);
    let nominated = ["mid", "high"].map(|name| cluster.json(&key(name)).text("status.nominatedNodeName").to_owned());
    assert_eq!(nominated, ["", "n1"]);

    cluster.remove(&key("low"));
    cluster.advance(1);
    step(&mut cluster, &driver);
    assert_eq!([node_of(&cluster, "high"), node_of(&cluster, "mid")], ["n1", ""]);
}

#[test]
fn pod_is_requeued_only_by_events_relevant_to_its_plugin() {
    let mut cluster = Cluster::default();
    let driver = SchedulerDriver::default();
    cluster.put(node("n1", "4"));
    cluster.edit(&Key::new(&objects::NODES, "", "n1"), |node| set(node, "metadata.labels", json!({"h": "n1"})));

    let term = json!({"topologyKey": "h", "labelSelector": {"matchLabels": {"app": "db"}}});
    let mut web = pod("web", "1");
    set(&mut web, "spec.affinity.podAffinity", json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]}));
    cluster.put(web);
    step(&mut cluster, &driver);
    cluster.advance(5);

    let labelled = |name: &str, app: &str| {
        let mut pod = pod(name, "1");
        set(&mut pod, "metadata.labels", json!({"app": app}));
        set(&mut pod, "spec.nodeName", "n1");
        pod
    };

    cluster.put(labelled("other", "other"));
    assert!(step(&mut cluster, &driver).is_empty(), "another pod does not help");

    cluster.put(labelled("db", "db"));
    step(&mut cluster, &driver);
    assert_eq!(node_of(&cluster, "web"), "n1");
}

#[test]
fn equivalent_pods_get_the_same_rejection() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "1"));
    for n in 0..300 {
        cluster.put(pod(&format!("p{n:03}"), "800m"));
    }

    let driver = SchedulerDriver::default();
    let first = step(&mut cluster, &driver);
    assert!(!first.to_string().contains("Scheduled:"), "Scheduled Events are deferred while pods are pending");
    let second = step(&mut cluster, &driver).to_string();
    assert_eq!(second.matches("Normal Scheduled: Successfully assigned").count(), 1, "{second}");

    let pods = cluster.view().list(&objects::PODS, None).map(|pod| cluster.json(&pod.key)).collect::<Vec<_>>();
    let bound_count = pods.iter().filter(|pod| pod.has("spec.nodeName")).count();
    let is_rejected = |pod: &&Value| {
        raftsman_apimachinery::meta::condition(pod, "PodScheduled")
            .is_some_and(|condition| condition.text("message").contains("Insufficient cpu"))
    };
    assert_eq!((bound_count, pods.iter().filter(is_rejected).count()), (1, 299));
}

#[derive(Debug, Clone)]
enum Op {
    /// Adds a pod (number, app, priority) with anti-affinity to its own app.
    Add(u8, u8, u8),
    Remove(u8),
    Cordon(u8, bool),
    Schedule,
}

fn any_op() -> impl Strategy<Value = Op> {
    prop_oneof![
        5 => (0..20_u8, 0..3_u8, 0..3_u8).prop_map(|(pod, app, priority)| Op::Add(pod, app, priority)),
        2 => (0..20_u8).prop_map(Op::Remove),
        1 => (0..4_u8, any::<bool>()).prop_map(|(node, cordoned)| Op::Cordon(node, cordoned)),
        4 => Just(Op::Schedule),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]
    /// For any sequence of creations, deletions and preemptions: pods with anti-affinity never share a node, no node is
    /// overcommitted, and every nominated pod is eventually bound.
    #[test]
    fn anti_affinity_is_never_violated(ops in prop::collection::vec(any_op(), 0..60)) {
        let mut cluster = testing::cluster((0..4).map(|n| node(&format!("n{n}"), "2")).collect());
        for n in 0..4 {
            let key = Key::new(&objects::NODES, "", &format!("n{n}"));
            cluster.edit(&key, |node| set(node, "metadata.labels", json!({"host": n.to_string()})));
        }

        let driver = SchedulerDriver::default();
        for op in ops.into_iter().chain([Op::Schedule, Op::Schedule]) {
            cluster.advance(11);
            match op {
                Op::Add(number, app, priority) => if cluster.view().get(&key(&format!("p{number}"))).is_none() {
                    let mut pod = pod_with_priority(&format!("p{number}"), priority.into(), "1");
                    let term = json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app": app.to_string()}}});
                    set(&mut pod, "metadata.labels", json!({"app": app.to_string()}));
                    set(&mut pod, "spec.affinity.podAntiAffinity", json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]}));
                    cluster.put(pod);
                },
                Op::Remove(number) => cluster.remove(&key(&format!("p{number}"))),
                Op::Cordon(number, cordoned) => {
                    let key = Key::new(&objects::NODES, "", &format!("n{number}"));
                    cluster.edit(&key, |node| set(node, "spec.unschedulable", cordoned));
                }
                Op::Schedule => {
                    schedule(&mut cluster, &driver)?;

                    let mut held = std::collections::BTreeSet::new();
                    for pod in cluster.view().list(&objects::PODS, None).map(|pod| cluster.json(&pod.key)) {
                        let node = pod.text("spec.nodeName").to_owned();
                        let app = pod.text("metadata.labels.app").to_owned();
                        prop_assert!(node.is_empty() || held.insert((node, app)), "two pods of one app share a node: {pod}");
                    }

                    // Finish terminating pods.
                    let view = cluster.view();
                    view.list(&objects::PODS, None).filter(|pod| pod.meta.deleting).for_each(|pod| cluster.remove(&pod.key));
                }
            }
        }

        // With no new pods, every nominated pod gets its node.
        for _ in 0..3 {
            cluster.advance(61);
            schedule(&mut cluster, &driver)?;
            let view = cluster.view();
            view.list(&objects::PODS, None).filter(|pod| pod.meta.deleting).for_each(|pod| cluster.remove(&pod.key));
        }

        for pod in cluster.view().list(&objects::PODS, None).map(|pod| cluster.json(&pod.key)) {
            prop_assert!(pod.has("spec.nodeName") || !pod.has("status.nominatedNodeName"), "{pod}");
        }
    }
}

#[test]
fn extenders_are_called_between_plans() {
    let config = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "extenders": [{
            "urlPrefix": "http://extender", "filterVerb": "filter", "prioritizeVerb": "prioritize", "weight": 1, "bindVerb": "bind",
            "managedResources": [{"name": "example.com/coffee", "ignoredByScheduler": true}],
        }],
    });
    let extender_results = Arc::new(ExtenderResults::default());
    let driver = SchedulerDriver::new(&Configuration::parse(&config).unwrap(), extender_results.clone());

    let mut cluster = Cluster::default();
    for name in ["n1", "n2", "n3"] {
        cluster.put(node(name, "4"));
    }
    cluster.put(pod("plain", "1"));
    let mut thirsty = pod("thirsty", "1");
    set(
        &mut thirsty,
        "spec.containers",
        json!([{"name": "c", "resources": {"requests": {"example.com/coffee": "1"}}}]),
    );
    let uid = cluster.put(thirsty).meta.uid.clone();

    let plan = step(&mut cluster, &driver);
    assert!(!node_of(&cluster, "plain").is_empty(), "no extender is interested in this pod");
    assert_eq!(plan.requeue_after, Some(Duration::ZERO));

    let extender_call = |plan: &Plan| {
        let request = |action: &Action| match action {
            Action::Query { request, .. } => serde_json::from_value::<crate::ExtenderRequest>(request.clone()).ok(),
            _ => None,
        };
        plan.actions().find_map(request).map(|request| request.ask)
    };

    let Some(ExtenderCall::Nodes(mut nodes)) = extender_call(&plan) else { panic!("no extender call: {plan}") };
    nodes.sort_unstable();
    assert_eq!(nodes, ["n1", "n2", "n3"].map(Arc::from));

    let rejected = [("n3".into(), ("no beans".to_owned(), true))].into();
    let response = crate::NodeResults { scores: [("n1".into(), 0), ("n2".into(), 1000)].into(), rejected };
    extender_results.put(&key("thirsty"), uid.clone(), ExtenderResponse::Nodes(response));
    let plan = step(&mut cluster, &driver);
    assert_eq!(extender_call(&plan), Some(ExtenderCall::Bind("n2".into())), "the extender does the binding");

    extender_results.put(
        &key("thirsty"),
        uid,
        ExtenderResponse::Failed("extender http://extender/filter: gone".to_owned()),
    );
    cluster.advance(20);
    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("FailedScheduling: extender http://extender/filter: gone"), "{text}");
}

#[test]
fn ignores_pods_of_other_schedulers() {
    let config = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "profiles": [{"schedulerName": "one"}, {"schedulerName": "two"}],
    });
    let driver = SchedulerDriver::new(&Configuration::parse(&config).unwrap(), Arc::default());

    let mut cluster = Cluster::default();
    cluster.put(node("n1", "4"));
    for scheduler in ["one", "two", "three", ""] {
        let mut pod = pod(&format!("p{scheduler}"), "1");
        set(&mut pod, "spec.schedulerName", scheduler);
        cluster.put(pod);
    }

    step(&mut cluster, &driver);
    assert_eq!(["pone", "ptwo", "pthree", "p"].map(|name| node_of(&cluster, name)), ["n1", "n1", "", ""]);
}
