use crate::SchedulerDriver;
use crate::testing::{cluster, merged, node, pod};
use raftsman_api::devices::FINALIZER;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{DEVICE_CLAIMS, PODS};
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::{Action, Controller, Plan};
use raftsman_state::Key;
use serde_json::{Value, json};
use std::time::Duration;

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn cel(expression: &str) -> Value {
    json!([{"cel": {"expression": expression}}])
}

/// A single-slice pool on a node; slice, pool and node share the name.
fn slice(name: &str, devices: Value) -> Value {
    let pool = json!({"name": name, "generation": 1, "resourceSliceCount": 1});
    object("ResourceSlice", name, json!({"driver": "x.io", "nodeName": name, "pool": pool, "devices": devices}))
}

/// Devices `d0`, `d1`, … with these values of the attribute `numa`.
fn devices(numa: &[i64]) -> Value {
    let device = |(position, numa)| json!({"name": format!("d{position}"), "attributes": {"numa": {"int": numa}}});
    numa.iter().enumerate().map(device).collect()
}

fn request(name: &str, overrides: Value) -> Value {
    json!({"name": name, "exactly": merged(json!({"deviceClassName": "gpu"}), &overrides)})
}

fn single_request(overrides: Value) -> Value {
    json!({"requests": [request("r", overrides)]})
}

fn claim_key(name: &str) -> Key {
    Key::new(&DEVICE_CLAIMS, "x", name)
}

/// Two nodes, a class, and a scheduler.
struct Fixture {
    cluster: Cluster,
    driver: SchedulerDriver,
}

impl Fixture {
    fn new(slices: Vec<Value>) -> Self {
        let class = object("DeviceClass", "gpu", json!({"selectors": cel("device.driver == 'x.io'")}));
        let nodes = [node("n1", json!({})), node("n2", json!({"metadata": {"labels": {"rack": "a"}}}))];
        Self {
            cluster: cluster([class].into_iter().chain(nodes).chain(slices).collect()),
            driver: SchedulerDriver::default(),
        }
    }

    fn add_pod(&mut self, name: &str, claim: &str) {
        self.cluster.put(pod(name, json!({"spec": {"resourceClaims": [{"name": "d", "resourceClaimName": claim}]}})));
    }

    /// Adds a claim and a pod of the same name that uses it.
    fn add_claim_and_pod(&mut self, name: &str, devices: Value) {
        let claim = object("ResourceClaim", name, json!({"devices": devices}));
        self.cluster.put(merged(claim, &json!({"metadata": {"namespace": "x"}})));
        self.add_pod(name, name);
    }

    fn plan(&mut self) -> Plan {
        let now = self.cluster.now();
        self.driver.plan(&self.cluster.view(), &Key::new(&PODS, "", ""), &now)
    }

    /// Executes plans until one is empty, without advancing time.
    fn settle(&mut self) {
        while !self.cluster.step(&self.driver, &Key::new(&PODS, "", "")).is_empty() {}
    }

    /// Advances time past any backoff, but not far enough for the periodic retry.
    fn settle_after_backoff(&mut self) {
        self.settle();
        self.cluster.advance(9);
        self.settle();
    }

    /// The pod's node and the devices of its claim, or why it is unschedulable.
    fn outcome(&self, name: &str) -> String {
        let pod = self.cluster.json(&Key::new(&PODS, "x", name));
        if !pod.has("spec.nodeName") {
            let reason = meta::condition(&pod, "PodScheduled").map_or("", |condition| condition.text("message"));
            return reason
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

    fn allocate(&mut self, name: &str, devices: Value) -> String {
        self.add_claim_and_pod(name, devices);
        self.settle();
        self.outcome(name)
    }
}

const NONE_LEFT: &str = "2 cannot allocate all claims";

#[test]
fn third_pod_waits_until_one_of_two_devices_is_released() {
    let mut fixture = Fixture::new(vec![slice("n2", devices(&[0, 0]))]);
    ["a", "b", "c"].iter().for_each(|name| fixture.add_claim_and_pod(name, single_request(json!({}))));
    fixture.settle_after_backoff();
    assert_eq!(["a", "b", "c"].map(|name| fixture.outcome(name)), ["n2 r=d0", "n2 r=d1", NONE_LEFT]);

    let claim = fixture.cluster.json(&claim_key("a"));
    assert_eq!(claim["metadata"]["finalizers"], json!([FINALIZER]));
    assert_eq!(claim["status"]["reservedFor"][0]["name"], "a");
    let only = json!({"key": "metadata.name", "operator": "In", "values": ["n2"]});
    assert_eq!(claim["status"]["allocation"]["nodeSelector"], json!({"nodeSelectorTerms": [{"matchFields": [only]}]}));

    fixture.cluster.put(pod("plain", json!({})));
    fixture.settle();
    fixture.cluster.advance(9);
    assert!(fixture.plan().is_empty(), "an unrelated pod does not trigger a retry");

    // A new leader rebuilds the allocations.
    fixture.driver = SchedulerDriver::default();
    fixture.settle_after_backoff();
    assert_eq!(fixture.outcome("c"), NONE_LEFT);

    fixture.cluster.edit(&claim_key("b"), |claim| claim["status"] = json!({}));
    fixture.settle_after_backoff();
    assert_eq!(fixture.outcome("c"), "n2 r=d1");
}

#[test]
fn device_stays_allocated_while_its_write_is_in_flight() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0]))]);
    fixture.add_claim_and_pod("b", single_request(json!({})));
    fixture.cluster.step(&fixture.driver, &Key::new(&PODS, "", ""));
    let late = fixture.plan();
    let verbs: Vec<_> = late.chains[0].iter().map(Action::verb).collect();
    assert_eq!(verbs, ["patch", "bind", "record"], "the claim first, the pod only if that succeeds");
    assert_eq!(fixture.allocate("a", single_request(json!({}))), NONE_LEFT);
    late.actions().for_each(|action| fixture.cluster.execute(action).unwrap());
    fixture.settle_after_backoff();
    assert_eq!([fixture.outcome("a"), fixture.outcome("b")], [NONE_LEFT, "n1 r=d0"]);
}

#[test]
fn claim_is_deallocated_after_a_failed_binding_if_its_node_is_unusable() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0]))]);
    fixture.add_claim_and_pod("a", single_request(json!({})));
    fixture.cluster.step(&fixture.driver, &Key::new(&PODS, "", ""));
    let plan = fixture.plan();
    fixture.cluster.execute(&plan.chains[0][0]).unwrap();
    fixture.cluster.put(node("n1", json!({"spec": {"unschedulable": true}})));
    fixture.cluster.put(slice("n2", devices(&[0])));
    fixture.settle_after_backoff();
    fixture.settle_after_backoff();
    assert_eq!(fixture.outcome("a"), "n2 r=d0");
}

#[test]
fn pods_sharing_a_claim_follow_its_device() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0])), slice("n2", devices(&[0]))]);
    fixture.add_claim_and_pod("a", single_request(json!({})));
    ["b", "c", "d"].iter().for_each(|name| fixture.add_pod(name, "a"));
    fixture.settle();
    let nodes =
        ["a", "b", "c", "d"].map(|name| fixture.cluster.json(&Key::new(&PODS, "x", name))["spec"]["nodeName"].clone());
    assert!(nodes.iter().all(|node| node.is_string() && *node == nodes[0]), "{nodes:?}");
    assert_eq!(fixture.cluster.json(&claim_key("a")).list("status.reservedFor").len(), 4);
}

#[test]
fn honours_count_selectors_constraints_and_preference_order() {
    let numa = |value: i64| cel(&format!("device.attributes['x.io'].numa == {value}"));
    let allocate = |requested: Value| Fixture::new(vec![slice("n1", devices(&[0, 1, 1]))]).allocate("a", requested);

    assert_eq!(allocate(single_request(json!({"count": 2}))), "n1 r=d0 r=d1");
    assert_eq!(allocate(single_request(json!({"count": 4}))), NONE_LEFT);
    assert_eq!(allocate(single_request(json!({"allocationMode": "All", "selectors": numa(1)}))), "n1 r=d1 r=d2");
    assert_eq!(allocate(single_request(json!({"allocationMode": "All", "selectors": numa(2)}))), NONE_LEFT);

    let two = json!([request("r", json!({})), request("s", json!({}))]);
    assert_eq!(allocate(json!({"requests": two, "constraints": [{"matchAttribute": "x.io/numa"}]})), "n1 r=d1 s=d2");
    assert_eq!(allocate(json!({"requests": two, "constraints": [{"matchAttribute": "y.io/numa"}]})), NONE_LEFT);
    let distinct = json!({"constraints": [{"distinctAttribute": "x.io/numa"}]});
    assert_eq!(allocate(merged(single_request(json!({"count": 3})), &distinct)), NONE_LEFT);

    let narrow = json!([request("r", json!({})), request("s", json!({"selectors": numa(0)}))]);
    assert_eq!(allocate(json!({"requests": narrow})), "n1 r=d1 s=d0", "the first request backtracks");

    let choice = |name: &str, count: i64| json!({"name": name, "deviceClassName": "gpu", "count": count});
    let listed =
        json!({"requests": [{"name": "r", "firstAvailable": [choice("many", 4), choice("two", 2), choice("one", 1)]}]});
    assert_eq!(allocate(listed.clone()), "n1 r/two=d0 r/two=d1");
    for (small, large) in [("n1", "n2"), ("n2", "n1")] {
        let mut fixture = Fixture::new(vec![slice(small, devices(&[0])), slice(large, devices(&[0, 0]))]);
        assert_eq!(fixture.allocate("a", listed.clone()), format!("{large} r/two=d0 r/two=d1"));
    }
}

#[test]
fn allocation_mode_all_needs_free_devices_or_admin_access() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0, 0]))]);
    assert_eq!(fixture.allocate("a", single_request(json!({}))), "n1 r=d0");
    assert_eq!(fixture.allocate("b", single_request(json!({"allocationMode": "All"}))), NONE_LEFT);
    assert_eq!(
        fixture.allocate("c", single_request(json!({"allocationMode": "All", "adminAccess": true}))),
        "n1 r=d0 r=d1"
    );
    assert_eq!(fixture.allocate("d", single_request(json!({}))), "n1 r=d1", "admin access does not consume devices");
}

#[test]
fn uses_only_the_newest_complete_generation_of_a_pool() {
    let part = |name: &str, device: &str| {
        let pool = json!({"generation": 2, "resourceSliceCount": 2});
        merged(slice("n1", json!([{"name": device}])), &json!({"metadata": {"name": name}, "spec": {"pool": pool}}))
    };

    let mut fixture = Fixture::new(vec![slice("n1", json!([{"name": "old"}])), part("first", "new")]);
    assert_eq!(fixture.allocate("a", single_request(json!({}))), NONE_LEFT);
    let all = fixture.allocate("b", single_request(json!({"allocationMode": "All"})));
    assert!(all.ends_with("asks for all devices, but resource pool x.io/n1 is currently being updated"), "{all}");

    fixture.cluster.put(part("second", "new"));
    fixture.settle_after_backoff();
    assert_eq!(fixture.outcome("a"), NONE_LEFT, "duplicate device name");

    fixture.cluster.put(part("second", "newer"));
    fixture.settle_after_backoff();
    assert_eq!(fixture.outcome("a"), "n1 r=new");
}

#[test]
fn allocation_has_node_selector_and_config() {
    let rack =
        json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "rack", "operator": "In", "values": ["a"]}]}]});
    let shared = |name: &str, spec: Value| {
        merged(slice(name, devices(&[0])), &json!({"spec": merged(json!({"nodeName": null}), &spec)}))
    };
    let mut fixture =
        Fixture::new(vec![shared("all", json!({"allNodes": true})), shared("rack", json!({"nodeSelector": rack}))]);

    let opaque = |source: &str| json!({"driver": "x.io", "parameters": {"of": source}});
    fixture.cluster.put(object("DeviceClass", "gpu", json!({"config": [{"opaque": opaque("class")}]})));
    fixture.allocate("a", merged(single_request(json!({})), &json!({"config": [{"opaque": opaque("claim")}]})));

    let results = json!([{"request": "r", "driver": "x.io", "pool": "all", "device": "d0"}]);
    let config = json!([
        {"source": "FromClass", "requests": ["r"], "opaque": opaque("class")}, {"source": "FromClaim", "opaque": opaque("claim")},
    ]);
    assert_eq!(
        fixture.cluster.json(&claim_key("a"))["status"]["allocation"],
        json!({"devices": {"results": results, "config": config}})
    );

    assert_eq!(fixture.allocate("b", single_request(json!({}))), "n2 r=d0");
    assert_eq!(fixture.cluster.json(&claim_key("b"))["status"]["allocation"]["nodeSelector"], rack);
}

#[test]
fn skips_tainted_small_and_unsupported_devices() {
    let offered = json!([
        {"name": "part", "consumesCounters": [{"counterSet": "s", "counters": {}}]},
        {"name": "shared", "allowMultipleAllocations": true},
        {"name": "late", "bindingConditions": ["attached"]},
        {"name": "tainted", "taints": [{"key": "hot", "effect": "NoSchedule"}]},
        {"name": "small", "capacity": {"memory": {"value": "1Gi"}}},
        {"name": "large", "capacity": {"memory": {"value": "8Gi"}}},
    ]);
    let mut fixture = Fixture::new(vec![slice("n1", offered)]);

    assert_eq!(
        fixture.allocate("a", single_request(json!({"capacity": {"requests": {"memory": "2Gi"}}}))),
        "n1 r=large"
    );
    assert_eq!(fixture.allocate("b", single_request(json!({}))), "n1 r=small");
    assert_eq!(fixture.allocate("c", single_request(json!({}))), NONE_LEFT);
    assert_eq!(
        fixture.allocate("d", single_request(json!({"tolerations": [{"key": "hot", "operator": "Exists"}]}))),
        "n1 r=tainted"
    );
}

#[test]
fn claim_errors_are_reported_on_the_pod() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0]))]);
    assert_eq!(
        fixture.allocate("a", single_request(json!({"deviceClassName": "fpga"}))),
        "request r: device class fpga does not exist"
    );

    let many = "claim x/b: number of requested devices 9223372036854775807 exceeds the claim limit of 32";
    assert_eq!(fixture.allocate("b", single_request(json!({"count": i64::MAX}))), many);

    let error =
        fixture.allocate("c", single_request(json!({"selectors": cel("device.attributes['x.io'].model == 'a'")})));
    assert!(error.ends_with("1 claim x/c: selector #0: CEL runtime error: no such key: model"), "{error}");

    fixture.add_pod("d", "absent");
    fixture.settle();
    assert_eq!(fixture.outcome("d"), "could not find ResourceClaim \"x/absent\"");

    fixture.cluster.put(object("DeviceClass", "fpga", json!({})));
    fixture.settle_after_backoff();
    assert_eq!(fixture.outcome("a"), "n1 r=d0");
}

#[test]
fn pod_waits_silently_for_a_generated_claim_and_is_then_bound_at_once() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0]))]);
    let in_x = |object: Value| merged(object, &json!({"metadata": {"namespace": "x"}}));
    fixture.cluster.put(in_x(object("ResourceClaimTemplate", "t", json!({"spec": {}}))));
    let entries = json!([{"name": "d", "resourceClaimTemplateName": "t"}]);
    let pod = fixture.cluster.put(pod("a", json!({"spec": {"resourceClaims": entries}})));

    let plan = fixture.plan();
    assert!(plan.is_empty() && plan.requeue_after > Some(Duration::from_secs(1)), "{plan}");

    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": &*pod.meta.uid, "controller": true});
    let claim = in_x(object("ResourceClaim", "a", json!({"devices": single_request(json!({}))})));
    fixture.cluster.put(merged(claim, &json!({"metadata": {"ownerReferences": [owner]}})));
    fixture.cluster.edit(&pod.key, |pod| {
        set(pod, "status.resourceClaimStatuses", json!([{"name": "d", "resourceClaimName": "a"}]))
    });

    fixture.settle();
    assert_eq!(fixture.outcome("a"), "n1 r=d0");
}

/// An exhaustive search would take far too long.
#[test]
fn search_stops_at_its_step_limit() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0; 128]))]);
    let requests = json!([request("r", json!({"count": 16})), request("s", json!({}))]);
    let impossible = json!([{"requests": ["s"], "matchAttribute": "x.io/absent"}]);
    let message = fixture.allocate("a", json!({"requests": requests, "constraints": impossible}));
    assert_eq!(message, "1 cannot allocate all claims, 1 timed out trying to allocate devices");
}

#[test]
fn failed_claim_write_holds_no_device_and_is_reported() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0]))]);
    fixture.add_claim_and_pod("a", single_request(json!({})));
    fixture.plan();
    fixture.cluster.advance(10);
    assert!(fixture.plan().to_string().contains("failed to add the finalizer"));
    fixture.cluster.remove(&Key::new(&PODS, "x", "a"));
    assert_eq!(fixture.allocate("b", single_request(json!({}))), "n1 r=d0");
}

#[test]
fn expensive_selectors_do_not_delay_other_pods() {
    let mut fixture = Fixture::new(vec![slice("n1", devices(&[0; 32]))]);
    // Long strings have a high CEL cost but evaluate quickly.
    let text = "a".repeat(5000);
    let many = format!("[{}]", ["0"; 20].join(","));
    let costly = cel(&format!("cel.bind(t, '{text}', {many}.exists(a, {many}.exists(b, (t + t).size() == 0)))"));
    ["a", "b", "c"]
        .iter()
        .for_each(|name| fixture.add_claim_and_pod(name, single_request(json!({"selectors": costly}))));
    fixture.cluster.put(pod("plain", json!({})));
    let plan = fixture.plan().to_string();
    assert!(plan.contains("bind pods x/plain") && !plan.contains("pods x/c"), "{plan}");
}
