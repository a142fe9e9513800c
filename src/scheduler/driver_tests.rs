#![allow(clippy::unwrap_used, clippy::panic)]

use super::*;
use crate::config::USUAL;
use crate::{News, Prepared, Rule, testing};
use proptest::prelude::*;
use raftsman_api::value::{At, set};
use raftsman_api::volumes::SELECTED_NODE;
use raftsman_controllers::pods;
use raftsman_controllers::testing::Cluster;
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

fn placed(cluster: &Cluster, name: &str) -> String {
    cluster.json(&key(name)).text("spec.nodeName").to_owned()
}

fn step(cluster: &mut Cluster, driver: &SchedulerDriver) -> Plan {
    cluster.step(driver, &queue())
}

#[test]
fn a_pod_is_bound_and_told_of() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "4"));
    cluster.put(pod("a", "1"));
    let text = step(&mut cluster, &SchedulerDriver::default()).to_string();
    assert!(
        text.starts_with("bind pods x/a to n1\nevent pods x/a Normal Scheduled: Successfully assigned x/a to n1\n"),
        "{text}"
    );
    assert_eq!(placed(&cluster, "a"), "n1");
}

#[test]
fn decisions_of_one_plan_count_each_other() {
    let mut cluster = Cluster::default();
    for name in ["n1", "n2"] {
        cluster.put(node(name, "1"));
    }
    for name in ["a", "b", "c"] {
        cluster.put(pod(name, "800m"));
    }
    step(&mut cluster, &SchedulerDriver::default());
    let mut nodes: Vec<String> = ["a", "b", "c"].iter().map(|name| placed(&cluster, name)).collect();
    nodes.sort();
    assert_eq!(nodes, ["", "n1", "n2"]);
}

#[test]
fn what_fits_nowhere_says_so_once_and_waits_for_what_helps() {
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
    let condition = raftsman_api::meta::condition(&json, "PodScheduled").unwrap();
    let told = (condition.text("status"), condition.text("reason"), condition.text("message"));
    assert_eq!(told, ("False", "Unschedulable", message));
    assert_eq!(condition.int("observedGeneration"), Some(1));
    let event = cluster.view().list(&objects::EVENTS, None).next().map(|event| cluster.json(&event.key)).unwrap();
    assert_eq!((event.text("reason"), event.text("message")), ("FailedScheduling", message));
    cluster.pass(5);
    assert!(step(&mut cluster, &driver).is_empty(), "nothing happened that helps");
    cluster.edit(&Key::new(&objects::NODES, "", "n1"), |node| set(node, "status.allocatable.cpu", "2"));
    step(&mut cluster, &driver);
    assert_eq!(placed(&cluster, "big"), "n1");
}

#[test]
fn a_pod_that_leaves_makes_room_after_the_back_off() {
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
    cluster.pass(1);
    step(&mut cluster, &driver);
    assert_eq!(placed(&cluster, "second"), "n1");
}

#[test]
fn the_more_important_goes_first_and_gates_and_other_schedulers_are_respected() {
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
    let nodes = ["a-low", "b-high", "c-gated", "d-other"].map(|name| placed(&cluster, name));
    assert_eq!(nodes, ["", "n1", "", ""]);
    let json = cluster.json(&key("c-gated"));
    assert_eq!(raftsman_api::meta::condition(&json, "PodScheduled").unwrap().text("reason"), "SchedulingGated");
    assert!(raftsman_api::meta::condition(&cluster.json(&key("d-other")), "PodScheduled").is_none());
}

#[test]
fn a_binding_that_failed_takes_nothing() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "1"));
    cluster.put(pod("a", "1"));
    let driver = SchedulerDriver::default();
    let now = cluster.now();
    let plan = driver.plan(&cluster.view(), &queue(), &now);
    assert_eq!(plan.actions().next().unwrap().verb(), "bind");
    // It was never carried out, and the pod is gone.
    cluster.remove(&key("a"));
    cluster.put(pod("b", "1"));
    step(&mut cluster, &driver);
    assert_eq!(placed(&cluster, "b"), "n1");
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
    /// However changes and decisions interleave: no binding takes more than its node had left, the index kept from changes
    /// is the one made from scratch, and nothing is left waiting that fits.
    #[test]
    fn never_too_much_and_never_idle(steps in prop::collection::vec(any_step(), 0..80)) {
        let mut cluster = Cluster::default();
        let driver = SchedulerDriver::default();
        let name = |kind: char, number: u8| format!("{kind}{number}");
        for step_ in steps {
            cluster.pass(20);
            match step_ {
                Step::Add(at, cpu) => if cluster.view().get(&key(&name('p', at))).is_none() {
                    cluster.put(pod(&name('p', at), &format!("{cpu}m")));
                },
                Step::Remove(at) => cluster.remove(&key(&name('p', at))),
                Step::Finish(at) => if cluster.view().get(&key(&name('p', at))).is_some() {
                    cluster.edit(&key(&name('p', at)), |pod| set(pod, "status.phase", "Succeeded"));
                },
                Step::Node(at, cpu) => { cluster.put(node(&name('n', at), &format!("{cpu}m"))); }
                Step::NodeGone(at) => cluster.remove(&Key::new(&objects::NODES, "", &name('n', at))),
                Step::Schedule => schedule(&mut cluster, &driver)?,
            }
        }
        cluster.pass(120);
        schedule(&mut cluster, &driver)?;
        let fresh = testing::index(&cluster);
        {
            let mut kept = driver.state.lock();
            let State { index, pending, .. } = &mut *kept;
            index.sync(&cluster.view(), pending);
            let used = |index: &Index| -> BTreeMap<Arc<str>, i128> {
                index.nodes.iter().map(|node| (node.name.clone(), node.used.get("cpu"))).collect()
            };
            prop_assert_eq!(used(index), used(&fresh));
        }
        for object in cluster.view().list(&objects::PODS, None) {
            let pod: Arc<Pod> = object.typed(raftsman_api::kind::read).unwrap();
            if pods::node_name(&pod).is_none() && !pods::is_terminal(&pod) {
                let decision = Scheduler::default().schedule(&fresh, &Demand::of(object, &pod), Outside::default());
                let waits = matches!(decision, Decision::Unschedulable { .. });
                prop_assert!(waits, "{} fits and waits", object.key);
            }
        }
    }
}

/// One plan; every node that it binds to has room for all that it then holds.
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
fn a_claim_is_told_its_node_and_the_pod_follows_when_it_is_bound() {
    let mut cluster = storage_cluster();
    let driver = SchedulerDriver::default();
    cluster.put(with_claim("a", "data"));
    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("0/2 nodes are available: persistentvolumeclaim \"data\" not found."), "{text}");
    cluster.put(class("local", raftsman_api::volumes::LOCAL_PATH, "WaitForFirstConsumer"));
    let data = cluster.put(claim("data", "local")).key.clone();
    cluster.pass(1);
    step(&mut cluster, &driver);
    assert_eq!(placed(&cluster, "a"), "", "its volume is not there yet");
    let told = cluster.json(&data).at("metadata.annotations")[SELECTED_NODE].as_str().unwrap().to_owned();
    assert!(step(&mut cluster, &driver).is_empty(), "told once");
    // The volume is made, on the other node for the test's sake: the pod goes where the volume is.
    let other = if told == "n1" { "n2" } else { "n1" };
    cluster.put(volume_on("v", other, "local"));
    cluster.edit(&data, |claim| {
        set(claim, "spec.volumeName", "v");
        set(claim, "status.phase", "Bound");
    });
    step(&mut cluster, &driver);
    assert_eq!(placed(&cluster, "a"), other);
}

#[test]
fn an_ephemeral_volume_needs_a_claim_that_its_pod_owns() {
    let (mut cluster, driver) = (storage_cluster(), SchedulerDriver::default());
    cluster.put(volume_on("v", "n1", "local"));
    let mut existing = claim("db-data", "local");
    set(&mut existing, "spec.volumeName", "v");
    set(&mut existing, "status.phase", "Bound");
    let existing = cluster.put(existing).key.clone();
    let mut db = pod("db", "1");
    set(&mut db, "spec.volumes", json!([{"name": "data", "ephemeral": {}}]));
    let uid = cluster.put(db).meta.uid.to_string();
    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("pod is not owner") && placed(&cluster, "db").is_empty(), "{text}");
    let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "db", "uid": uid, "controller": true}]);
    cluster.edit(&existing, |claim| set(claim, "metadata.ownerReferences", owner));
    cluster.pass(1);
    step(&mut cluster, &driver);
    assert_eq!(placed(&cluster, "db"), "n1");
}

#[test]
fn a_local_path_class_keeps_to_its_allowed_topologies() {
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
fn volumes_made_by_hand_say_where_their_first_consumer_runs() {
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
    cluster.pass(1);
    step(&mut cluster, &driver);
    assert_eq!(cluster.json(&data).at("metadata.annotations")[SELECTED_NODE], "n2");
    // Bound to where the pod cannot be: it says so.
    cluster.put(volume_on("w", "n9", "hand"));
    cluster.edit(&data, |claim| {
        set(claim, "spec.volumeName", "w");
        set(claim, "status.phase", "Bound");
    });
    cluster.pass(1);
    let text = step(&mut cluster, &driver).to_string();
    assert!(
        text.contains("0/2 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity."),
        "{text}"
    );
}

/// A rule with a fault.
struct Clumsy;

impl Rule for Clumsy {
    fn name(&self) -> &'static str {
        "Clumsy"
    }

    fn prepare<'a>(&'a self, pod: &'a Demand, _index: &'a Index) -> Prepared<'a> {
        assert_ne!(pod.key.name(), "wrong", "as the test wants it");
        Prepared::Silent
    }

    fn helps(&self, _pod: &Demand, _news: &News, _index: &Index) -> bool {
        false
    }
}

#[test]
fn a_pod_over_which_a_rule_panics_keeps_no_other_from_its_node() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "4"));
    for name in ["a", "wrong", "z"] {
        cluster.put(pod(name, "1"));
    }
    let mut driver = SchedulerDriver::default();
    driver.schedulers.profiles.insert(USUAL.into(), Scheduler::with(Box::new(Clumsy)));
    let plan = step(&mut cluster, &driver);
    assert_eq!([placed(&cluster, "a"), placed(&cluster, "wrong"), placed(&cluster, "z")], ["n1", "", "n1"]);
    assert!(plan.requeue_after.is_some_and(|again| again > Duration::ZERO), "tried again, but not at once");
}

/// A pod of a priority.
fn important(name: &str, priority: i32, cpu: &str) -> Value {
    let mut pod = pod(name, cpu);
    set(&mut pod, "spec.priority", priority);
    pod
}

#[test]
fn less_important_pods_make_room_and_it_is_kept() {
    let mut cluster = Cluster::default();
    let driver = SchedulerDriver::default();
    cluster.put(node("n1", "2"));
    for name in ["low-1", "low-2"] {
        cluster.put(important(name, 1, "1"));
    }
    step(&mut cluster, &driver);
    cluster.put(important("high", 10, "1"));
    cluster.put(important("also", 9, "1"));
    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("Normal Preempted: Preempted by pod u"), "{text}");
    let json = cluster.json(&key("high"));
    assert_eq!(json.text("status.nominatedNodeName"), "n1");
    // Each of them has its own victim: nobody counts on the same room.
    for name in ["low-1", "low-2"] {
        let json = cluster.json(&key(name));
        let target = raftsman_api::meta::condition(&json, "DisruptionTarget").unwrap();
        assert_eq!((target.text("status"), target.text("reason")), ("True", "PreemptionByScheduler"));
        assert!(json.has("metadata.deletionTimestamp"), "{json}");
    }
    // What comes while they end is not given the room, and drives nobody else away.
    cluster.put(important("late", 5, "1"));
    cluster.pass(1);
    let text = step(&mut cluster, &driver).to_string();
    assert!(!text.contains("delete"), "{text}");
    cluster.remove(&key("low-1"));
    step(&mut cluster, &driver);
    assert_eq!([placed(&cluster, "high"), placed(&cluster, "late")], ["n1", ""]);
    cluster.remove(&key("low-2"));
    cluster.pass(1);
    step(&mut cluster, &driver);
    assert_eq!([placed(&cluster, "also"), placed(&cluster, "late")], ["n1", ""]);
}

#[test]
fn a_more_important_pod_takes_the_room_that_another_waits_for() {
    let mut cluster = Cluster::default();
    let driver = SchedulerDriver::default();
    cluster.put(node("n1", "1"));
    cluster.put(important("low", 1, "1"));
    step(&mut cluster, &driver);
    cluster.put(important("mid", 5, "1"));
    step(&mut cluster, &driver);
    assert_eq!(cluster.json(&key("mid")).text("status.nominatedNodeName"), "n1");
    cluster.put(important("high", 10, "1"));
    step(&mut cluster, &driver);
    let nominated = ["mid", "high"].map(|name| cluster.json(&key(name)).text("status.nominatedNodeName").to_owned());
    assert_eq!(nominated, ["", "n1"]);
    cluster.remove(&key("low"));
    cluster.pass(1);
    step(&mut cluster, &driver);
    assert_eq!([placed(&cluster, "high"), placed(&cluster, "mid")], ["n1", ""]);
}

#[test]
fn a_pod_waits_for_the_event_that_helps_its_rule() {
    let mut cluster = Cluster::default();
    let driver = SchedulerDriver::default();
    cluster.put(node("n1", "4"));
    cluster.edit(&Key::new(&objects::NODES, "", "n1"), |node| set(node, "metadata.labels", json!({"h": "n1"})));
    let term = json!({"topologyKey": "h", "labelSelector": {"matchLabels": {"app": "db"}}});
    let mut web = pod("web", "1");
    set(&mut web, "spec.affinity.podAffinity", json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]}));
    cluster.put(web);
    step(&mut cluster, &driver);
    cluster.pass(5);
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
    assert_eq!(placed(&cluster, "web"), "n1");
}

#[test]
fn many_pods_that_ask_for_the_same_are_refused_alike() {
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "1"));
    for n in 0..300 {
        cluster.put(pod(&format!("p{n:03}"), "800m"));
    }
    let driver = SchedulerDriver::default();
    let first = step(&mut cluster, &driver);
    assert!(!first.to_string().contains("Scheduled:"), "others have waited longer than this news can");
    let second = step(&mut cluster, &driver).to_string();
    assert_eq!(second.matches("Normal Scheduled: Successfully assigned").count(), 1, "{second}");
    let pods = cluster.view().list(&objects::PODS, None).map(|pod| cluster.json(&pod.key)).collect::<Vec<_>>();
    let placed = pods.iter().filter(|pod| pod.has("spec.nodeName")).count();
    let told = |pod: &&Value| {
        raftsman_api::meta::condition(pod, "PodScheduled")
            .is_some_and(|told| told.text("message").contains("Insufficient cpu"))
    };
    assert_eq!((placed, pods.iter().filter(told).count()), (1, 299));
}

#[derive(Debug, Clone)]
enum Turn {
    /// A pod of an application and a priority that keeps away from its like.
    Add(u8, u8, u8),
    Remove(u8),
    Cordon(u8, bool),
    Schedule,
}

fn any_turn() -> impl Strategy<Value = Turn> {
    prop_oneof![
        5 => (0..20_u8, 0..3_u8, 0..3_u8).prop_map(|(pod, app, priority)| Turn::Add(pod, app, priority)),
        2 => (0..20_u8).prop_map(Turn::Remove),
        1 => (0..4_u8, any::<bool>()).prop_map(|(node, closed)| Turn::Cordon(node, closed)),
        4 => Just(Turn::Schedule),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]
    /// Whoever comes, goes and is driven away: pods that keep away from each other never share a node, no node is overfull,
    /// and none waits for ever for a node that it was promised.
    #[test]
    fn pods_that_keep_apart_stay_apart(turns in prop::collection::vec(any_turn(), 0..60)) {
        let mut cluster = testing::cluster((0..4).map(|n| node(&format!("n{n}"), "2")).collect());
        for n in 0..4 {
            let key = Key::new(&objects::NODES, "", &format!("n{n}"));
            cluster.edit(&key, |node| set(node, "metadata.labels", json!({"host": n.to_string()})));
        }
        let driver = SchedulerDriver::default();
        for turn in turns.into_iter().chain([Turn::Schedule, Turn::Schedule]) {
            cluster.pass(11);
            match turn {
                Turn::Add(at, app, priority) => if cluster.view().get(&key(&format!("p{at}"))).is_none() {
                    let mut pod = important(&format!("p{at}"), priority.into(), "1");
                    let term = json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app": app.to_string()}}});
                    set(&mut pod, "metadata.labels", json!({"app": app.to_string()}));
                    set(&mut pod, "spec.affinity.podAntiAffinity", json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]}));
                    cluster.put(pod);
                },
                Turn::Remove(at) => cluster.remove(&key(&format!("p{at}"))),
                Turn::Cordon(at, closed) => {
                    let key = Key::new(&objects::NODES, "", &format!("n{at}"));
                    cluster.edit(&key, |node| set(node, "spec.unschedulable", closed));
                }
                Turn::Schedule => {
                    schedule(&mut cluster, &driver)?;
                    let mut held = std::collections::BTreeSet::new();
                    for pod in cluster.view().list(&objects::PODS, None).map(|pod| cluster.json(&pod.key)) {
                        let (node, app) = (pod.text("spec.nodeName").to_owned(), pod.text("metadata.labels.app").to_owned());
                        prop_assert!(node.is_empty() || held.insert((node, app)), "two of a kind on one node: {pod}");
                    }
                    // Those that are to end do so.
                    let view = cluster.view();
                    view.list(&objects::PODS, None).filter(|pod| pod.meta.deleting).for_each(|pod| cluster.remove(&pod.key));
                }
            }
        }
        // Nobody comes any more: whoever has a promise gets the node.
        for _ in 0..3 {
            cluster.pass(61);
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
fn extenders_are_heard_between_two_plans() {
    let config = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "extenders": [{
            "urlPrefix": "http://extender", "filterVerb": "filter", "prioritizeVerb": "prioritize", "weight": 1, "bindVerb": "bind",
            "managedResources": [{"name": "example.com/coffee", "ignoredByScheduler": true}],
        }],
    });
    let opinions = Arc::new(Opinions::default());
    let driver = SchedulerDriver::new(&Configuration::read(&config).unwrap(), opinions.clone());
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
    assert!(!placed(&cluster, "plain").is_empty(), "nobody else has a say about it");
    assert_eq!(plan.requeue_after, Some(Duration::ZERO));
    let asked = |plan: &Plan| {
        let question = |action: &Action| match action {
            Action::Ask { question, .. } => serde_json::from_value::<crate::Question>(question.clone()).ok(),
            _ => None,
        };
        plan.actions().find_map(question).map(|question| question.ask)
    };
    let Some(Ask::Nodes(mut nodes)) = asked(&plan) else { panic!("nobody is asked: {plan}") };
    nodes.sort_unstable();
    assert_eq!(nodes, ["n1", "n2", "n3"].map(Arc::from));

    let refused = [("n3".into(), ("no beans".to_owned(), true))].into();
    let said = crate::Said { points: [("n1".into(), 0), ("n2".into(), 1000)].into(), refused };
    opinions.put(&key("thirsty"), uid.clone(), Answer::Nodes(said));
    let plan = step(&mut cluster, &driver);
    assert_eq!(asked(&plan), Some(Ask::Bind("n2".into())), "it binds by itself");

    opinions.put(&key("thirsty"), uid, Answer::Silence("extender http://extender/filter: gone".to_owned()));
    cluster.pass(20);
    let text = step(&mut cluster, &driver).to_string();
    assert!(text.contains("FailedScheduling: extender http://extender/filter: gone"), "{text}");
}

#[test]
fn pods_of_other_schedulers_are_left_to_them() {
    let config = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "profiles": [{"schedulerName": "one"}, {"schedulerName": "two"}],
    });
    let driver = SchedulerDriver::new(&Configuration::read(&config).unwrap(), Arc::default());
    let mut cluster = Cluster::default();
    cluster.put(node("n1", "4"));
    for scheduler in ["one", "two", "three", ""] {
        let mut pod = pod(&format!("p{scheduler}"), "1");
        set(&mut pod, "spec.schedulerName", scheduler);
        cluster.put(pod);
    }
    step(&mut cluster, &driver);
    assert_eq!(["pone", "ptwo", "pthree", "p"].map(|name| placed(&cluster, name)), ["n1", "n1", "", ""]);
}
