#![allow(clippy::unwrap_used)]

use crate::SchedulerDriver;
use crate::testing::{cluster, merged, node, pod};
use raftsman_api::devices::FINALIZER;
use raftsman_api::meta;
use raftsman_api::value::{At, set};
use raftsman_controllers::objects::{DEVICE_CLAIMS, PODS};
use raftsman_controllers::testing::Cluster;
use raftsman_controllers::{Action, Controller, Key, Plan};
use serde_json::{Value, json};
use std::time::Duration;

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn cel(expression: &str) -> Value {
    json!([{"cel": {"expression": expression}}])
}

/// A pool of one slice with this name, on the node of that name.
fn slice(name: &str, devices: Value) -> Value {
    let pool = json!({"name": name, "generation": 1, "resourceSliceCount": 1});
    object("ResourceSlice", name, json!({"driver": "x.io", "nodeName": name, "pool": pool, "devices": devices}))
}

/// Devices `d0`, `d1`, … with these values of the attribute `numa`.
fn devices(numa: &[i64]) -> Value {
    let device = |(at, numa)| json!({"name": format!("d{at}"), "attributes": {"numa": {"int": numa}}});
    numa.iter().enumerate().map(device).collect()
}

fn request(name: &str, more: Value) -> Value {
    json!({"name": name, "exactly": merged(json!({"deviceClassName": "gpu"}), &more)})
}

fn one(more: Value) -> Value {
    json!({"requests": [request("r", more)]})
}

fn claim_key(name: &str) -> Key {
    Key::new(&DEVICE_CLAIMS, "x", name)
}

/// Two nodes, a class, and a scheduler.
struct World {
    cluster: Cluster,
    driver: SchedulerDriver,
}

impl World {
    fn new(slices: Vec<Value>) -> Self {
        let class = object("DeviceClass", "gpu", json!({"selectors": cel("device.driver == 'x.io'")}));
        let nodes = [node("n1", json!({})), node("n2", json!({"metadata": {"labels": {"rack": "a"}}}))];
        Self {
            cluster: cluster([class].into_iter().chain(nodes).chain(slices).collect()),
            driver: SchedulerDriver::default(),
        }
    }

    fn user(&mut self, name: &str, claim: &str) {
        self.cluster.put(pod(name, json!({"spec": {"resourceClaims": [{"name": "d", "resourceClaimName": claim}]}})));
    }

    /// A claim, and a pod of its name that uses it.
    fn ask(&mut self, name: &str, devices: Value) {
        let claim = object("ResourceClaim", name, json!({"devices": devices}));
        self.cluster.put(merged(claim, &json!({"metadata": {"namespace": "x"}})));
        self.user(name, name);
    }

    fn plan(&mut self) -> Plan {
        let now = self.cluster.now();
        self.driver.plan(&self.cluster.view(), &Key::new(&PODS, "", ""), &now)
    }

    /// Carries out plans until one is empty; no time passes.
    fn settle(&mut self) {
        while !self.cluster.step(&self.driver, &Key::new(&PODS, "", "")).is_empty() {}
    }

    /// Long enough for every back-off, and too short for pods to be tried without news.
    fn later(&mut self) {
        self.settle();
        self.cluster.pass(9);
        self.settle();
    }

    /// The pod's node with the devices of the claim of its name, or why it has none.
    fn outcome(&self, name: &str) -> String {
        let pod = self.cluster.json(&Key::new(&PODS, "x", name));
        if !pod.has("spec.nodeName") {
            let why = meta::condition(&pod, "PodScheduled").map_or("", |condition| condition.text("message"));
            return why
                .split(". preemption")
                .next()
                .unwrap()
                .trim_start_matches("0/2 nodes are available: ")
                .to_owned();
        }
        let claim = self.cluster.json(&claim_key(name));
        let results = claim.list("status.allocation.devices.results").iter();
        let results = results.map(|result| format!(" {}={}", result.text("request"), result.text("device")));
        format!("{}{}", pod.text("spec.nodeName"), results.collect::<String>())
    }

    fn given(&mut self, name: &str, devices: Value) -> String {
        self.ask(name, devices);
        self.settle();
        self.outcome(name)
    }
}

const NONE_LEFT: &str = "2 cannot allocate all claims";

#[test]
fn the_third_pod_waits_for_one_of_two_devices_and_gets_the_one_that_is_given_back() {
    let mut world = World::new(vec![slice("n2", devices(&[0, 0]))]);
    ["a", "b", "c"].iter().for_each(|name| world.ask(name, one(json!({}))));
    world.later();
    assert_eq!(["a", "b", "c"].map(|name| world.outcome(name)), ["n2 r=d0", "n2 r=d1", NONE_LEFT]);
    let claim = world.cluster.json(&claim_key("a"));
    assert_eq!(claim["metadata"]["finalizers"], json!([FINALIZER]));
    assert_eq!(claim["status"]["reservedFor"][0]["name"], "a");
    let only = json!({"key": "metadata.name", "operator": "In", "values": ["n2"]});
    assert_eq!(claim["status"]["allocation"]["nodeSelector"], json!({"nodeSelectorTerms": [{"matchFields": [only]}]}));
    world.cluster.put(pod("plain", json!({})));
    world.settle();
    world.cluster.pass(9);
    assert!(world.plan().is_empty(), "another pod's coming is no help");
    // A new leader knows what is taken.
    world.driver = SchedulerDriver::default();
    world.later();
    assert_eq!(world.outcome("c"), NONE_LEFT);
    world.cluster.edit(&claim_key("b"), |claim| claim["status"] = json!({}));
    world.later();
    assert_eq!(world.outcome("c"), "n2 r=d1");
}

#[test]
fn a_device_stays_taken_while_it_is_unknown_what_became_of_its_write() {
    let mut world = World::new(vec![slice("n1", devices(&[0]))]);
    world.ask("b", one(json!({})));
    world.cluster.step(&world.driver, &Key::new(&PODS, "", ""));
    let late = world.plan();
    let verbs: Vec<_> = late.chains[0].iter().map(Action::verb).collect();
    assert_eq!(verbs, ["patch", "bind", "record"], "the claim first, the pod only if that succeeds");
    assert_eq!(world.given("a", one(json!({}))), NONE_LEFT);
    late.actions().for_each(|action| world.cluster.execute(action).unwrap());
    world.later();
    assert_eq!([world.outcome("a"), world.outcome("b")], [NONE_LEFT, "n1 r=d0"]);
}

#[test]
fn a_claim_left_by_a_binding_that_failed_gives_its_device_back_if_its_pod_cannot_follow() {
    let mut world = World::new(vec![slice("n1", devices(&[0]))]);
    world.ask("a", one(json!({})));
    world.cluster.step(&world.driver, &Key::new(&PODS, "", ""));
    let plan = world.plan();
    world.cluster.execute(&plan.chains[0][0]).unwrap();
    world.cluster.put(node("n1", json!({"spec": {"unschedulable": true}})));
    world.cluster.put(slice("n2", devices(&[0])));
    world.later();
    world.later();
    assert_eq!(world.outcome("a"), "n2 r=d0");
}

#[test]
fn pods_that_share_a_claim_go_where_its_device_is() {
    let mut world = World::new(vec![slice("n1", devices(&[0])), slice("n2", devices(&[0]))]);
    world.ask("a", one(json!({})));
    ["b", "c", "d"].iter().for_each(|name| world.user(name, "a"));
    world.settle();
    let nodes =
        ["a", "b", "c", "d"].map(|name| world.cluster.json(&Key::new(&PODS, "x", name))["spec"]["nodeName"].clone());
    assert!(nodes.iter().all(|node| node.is_string() && *node == nodes[0]), "{nodes:?}");
    assert_eq!(world.cluster.json(&claim_key("a")).list("status.reservedFor").len(), 4);
}

#[test]
fn requests_are_served_by_count_selector_constraint_and_order_of_preference() {
    let numa = |value: i64| cel(&format!("device.attributes['x.io'].numa == {value}"));
    let given = |devices_asked: Value| World::new(vec![slice("n1", devices(&[0, 1, 1]))]).given("a", devices_asked);
    assert_eq!(given(one(json!({"count": 2}))), "n1 r=d0 r=d1");
    assert_eq!(given(one(json!({"count": 4}))), NONE_LEFT);
    assert_eq!(given(one(json!({"allocationMode": "All", "selectors": numa(1)}))), "n1 r=d1 r=d2");
    assert_eq!(given(one(json!({"allocationMode": "All", "selectors": numa(2)}))), NONE_LEFT);
    let two = json!([request("r", json!({})), request("s", json!({}))]);
    assert_eq!(given(json!({"requests": two, "constraints": [{"matchAttribute": "x.io/numa"}]})), "n1 r=d1 s=d2");
    assert_eq!(given(json!({"requests": two, "constraints": [{"matchAttribute": "y.io/numa"}]})), NONE_LEFT);
    let distinct = json!({"constraints": [{"distinctAttribute": "x.io/numa"}]});
    assert_eq!(given(merged(one(json!({"count": 3})), &distinct)), NONE_LEFT);
    let narrow = json!([request("r", json!({})), request("s", json!({"selectors": numa(0)}))]);
    assert_eq!(given(json!({"requests": narrow})), "n1 r=d1 s=d0", "the first gives way");
    let choice = |name: &str, count: i64| json!({"name": name, "deviceClassName": "gpu", "count": count});
    let listed =
        json!({"requests": [{"name": "r", "firstAvailable": [choice("many", 4), choice("two", 2), choice("one", 1)]}]});
    assert_eq!(given(listed.clone()), "n1 r/two=d0 r/two=d1");
    for (small, large) in [("n1", "n2"), ("n2", "n1")] {
        let mut world = World::new(vec![slice(small, devices(&[0])), slice(large, devices(&[0, 0]))]);
        assert_eq!(world.given("a", listed.clone()), format!("{large} r/two=d0 r/two=d1"));
    }
}

#[test]
fn all_devices_are_had_only_when_none_is_taken_or_with_admin_access() {
    let mut world = World::new(vec![slice("n1", devices(&[0, 0]))]);
    assert_eq!(world.given("a", one(json!({}))), "n1 r=d0");
    assert_eq!(world.given("b", one(json!({"allocationMode": "All"}))), NONE_LEFT);
    assert_eq!(world.given("c", one(json!({"allocationMode": "All", "adminAccess": true}))), "n1 r=d0 r=d1");
    assert_eq!(world.given("d", one(json!({}))), "n1 r=d1", "admin access takes nothing away");
}

#[test]
fn only_the_newest_generation_of_a_pool_counts_and_only_when_it_is_complete() {
    let part = |name: &str, device: &str| {
        let pool = json!({"generation": 2, "resourceSliceCount": 2});
        merged(slice("n1", json!([{"name": device}])), &json!({"metadata": {"name": name}, "spec": {"pool": pool}}))
    };
    let mut world = World::new(vec![slice("n1", json!([{"name": "old"}])), part("first", "new")]);
    assert_eq!(world.given("a", one(json!({}))), NONE_LEFT);
    let all = world.given("b", one(json!({"allocationMode": "All"})));
    assert!(all.ends_with("asks for all devices, but resource pool x.io/n1 is currently being updated"), "{all}");
    world.cluster.put(part("second", "new"));
    world.later();
    assert_eq!(world.outcome("a"), NONE_LEFT, "a name stands twice");
    world.cluster.put(part("second", "newer"));
    world.later();
    assert_eq!(world.outcome("a"), "n1 r=new");
}

#[test]
fn an_allocation_says_which_nodes_reach_it_and_how_its_devices_are_set_up() {
    let rack =
        json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "rack", "operator": "In", "values": ["a"]}]}]});
    let shared = |name: &str, spec: Value| {
        merged(slice(name, devices(&[0])), &json!({"spec": merged(json!({"nodeName": null}), &spec)}))
    };
    let mut world =
        World::new(vec![shared("all", json!({"allNodes": true})), shared("rack", json!({"nodeSelector": rack}))]);
    let opaque = |word: &str| json!({"driver": "x.io", "parameters": {"of": word}});
    world.cluster.put(object("DeviceClass", "gpu", json!({"config": [{"opaque": opaque("class")}]})));
    world.given("a", merged(one(json!({})), &json!({"config": [{"opaque": opaque("claim")}]})));
    let results = json!([{"request": "r", "driver": "x.io", "pool": "all", "device": "d0"}]);
    let config = json!([
        {"source": "FromClass", "requests": ["r"], "opaque": opaque("class")}, {"source": "FromClaim", "opaque": opaque("claim")},
    ]);
    assert_eq!(
        world.cluster.json(&claim_key("a"))["status"]["allocation"],
        json!({"devices": {"results": results, "config": config}})
    );
    assert_eq!(world.given("b", one(json!({}))), "n2 r=d0");
    assert_eq!(world.cluster.json(&claim_key("b"))["status"]["allocation"]["nodeSelector"], rack);
}

#[test]
fn tainted_small_and_unsupported_devices_are_passed_over() {
    let offered = json!([
        {"name": "part", "consumesCounters": [{"counterSet": "s", "counters": {}}]},
        {"name": "shared", "allowMultipleAllocations": true},
        {"name": "late", "bindingConditions": ["attached"]},
        {"name": "tainted", "taints": [{"key": "hot", "effect": "NoSchedule"}]},
        {"name": "small", "capacity": {"memory": {"value": "1Gi"}}},
        {"name": "large", "capacity": {"memory": {"value": "8Gi"}}},
    ]);
    let mut world = World::new(vec![slice("n1", offered)]);
    assert_eq!(world.given("a", one(json!({"capacity": {"requests": {"memory": "2Gi"}}}))), "n1 r=large");
    assert_eq!(world.given("b", one(json!({}))), "n1 r=small");
    assert_eq!(world.given("c", one(json!({}))), NONE_LEFT);
    assert_eq!(world.given("d", one(json!({"tolerations": [{"key": "hot", "operator": "Exists"}]}))), "n1 r=tainted");
}

#[test]
fn a_pod_says_what_is_wrong_with_its_claims() {
    let mut world = World::new(vec![slice("n1", devices(&[0]))]);
    assert_eq!(
        world.given("a", one(json!({"deviceClassName": "fpga"}))),
        "request r: device class fpga does not exist"
    );
    let many = "claim x/b: number of requested devices 9223372036854775807 exceeds the claim limit of 32";
    assert_eq!(world.given("b", one(json!({"count": i64::MAX}))), many);
    let wrong = world.given("c", one(json!({"selectors": cel("device.attributes['x.io'].model == 'a'")})));
    assert!(wrong.ends_with("1 claim x/c: selector #0: CEL runtime error: no such key: model"), "{wrong}");
    world.user("d", "absent");
    world.settle();
    assert_eq!(world.outcome("d"), "could not find ResourceClaim \"x/absent\"");
    world.cluster.put(object("DeviceClass", "fpga", json!({})));
    world.later();
    assert_eq!(world.outcome("a"), "n1 r=d0");
}

#[test]
fn a_pod_waits_in_silence_for_a_claim_that_is_being_made_and_is_placed_at_once_then() {
    let mut world = World::new(vec![slice("n1", devices(&[0]))]);
    let in_x = |object: Value| merged(object, &json!({"metadata": {"namespace": "x"}}));
    world.cluster.put(in_x(object("ResourceClaimTemplate", "t", json!({"spec": {}}))));
    let entries = json!([{"name": "d", "resourceClaimTemplateName": "t"}]);
    let pod = world.cluster.put(pod("a", json!({"spec": {"resourceClaims": entries}})));
    let plan = world.plan();
    assert!(plan.is_empty() && plan.requeue_after > Some(Duration::from_secs(1)), "{plan}");
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": &*pod.meta.uid, "controller": true});
    let claim = in_x(object("ResourceClaim", "a", json!({"devices": one(json!({}))})));
    world.cluster.put(merged(claim, &json!({"metadata": {"ownerReferences": [owner]}})));
    world.cluster.edit(&pod.key, |pod| {
        set(pod, "status.resourceClaimStatuses", json!([{"name": "d", "resourceClaimName": "a"}]))
    });
    world.settle();
    assert_eq!(world.outcome("a"), "n1 r=d0");
}

/// To try every way would take longer than anybody waits.
#[test]
fn a_search_without_end_is_given_up() {
    let mut world = World::new(vec![slice("n1", devices(&[0; 128]))]);
    let requests = json!([request("r", json!({"count": 16})), request("s", json!({}))]);
    let impossible = json!([{"requests": ["s"], "matchAttribute": "x.io/absent"}]);
    let told = world.given("a", json!({"requests": requests, "constraints": impossible}));
    assert_eq!(told, "1 cannot allocate all claims, 1 timed out trying to allocate devices");
}

#[test]
fn a_claim_that_cannot_be_written_holds_no_device_and_its_pod_says_so() {
    let mut world = World::new(vec![slice("n1", devices(&[0]))]);
    world.ask("a", one(json!({})));
    world.plan();
    world.cluster.pass(10);
    assert!(world.plan().to_string().contains("could not be given their finalizer"));
    world.cluster.remove(&Key::new(&PODS, "x", "a"));
    assert_eq!(world.given("b", one(json!({}))), "n1 r=d0");
}

#[test]
fn costly_selectors_of_many_pods_do_not_keep_others_waiting() {
    let mut world = World::new(vec![slice("n1", devices(&[0; 32]))]);
    // Texts cost by their length, and take little time.
    let (text, many) = ("a".repeat(5000), format!("[{}]", ["0"; 20].join(",")));
    let costly = cel(&format!("cel.bind(t, '{text}', {many}.exists(a, {many}.exists(b, (t + t).size() == 0)))"));
    ["a", "b", "c"].iter().for_each(|name| world.ask(name, one(json!({"selectors": costly}))));
    world.cluster.put(pod("plain", json!({})));
    let plan = world.plan().to_string();
    assert!(plan.contains("bind pods x/plain") && !plan.contains("pods x/c"), "{plan}");
}
