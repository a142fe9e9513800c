//! Compares the memory that a tenant's objects take with the estimates by which they are limited.

mod shapes;

use crate::plan::budget::peak_bytes;
use crate::watch::quota::estimated_bytes;
use crate::watch::reflector::Change;
use crate::watch::tests::Replica;
use crate::watch::tests::allocator::{LIVE_BYTES, PEAK_BYTES};
use crate::watch::tests::objects::{ca_config_map, object, secret, service, simple_gateway, simple_ingress, tenant};
use crate::watch::tests::outcome::find;
use serde_json::{Value, json};
use shapes::{foreign_route, gateway_with_named_listeners, numbered};
use std::sync::Arc;

/// Leaves 2 MiB for a namespace's rules.
const SMALL_MEMORY: usize = 64 << 20;
const DEFAULT_MEMORY: usize = 512 << 20;

/// Has the tenant `a`, to which `*.a.test` is assigned, and the tenant `b`.
fn replica(memory_bytes: usize) -> Replica {
    let mut assigned = tenant("a");
    assigned["metadata"]["annotations"] = json!({ "raftsman.io/hosts": "*.a.test" });

    let mut replica = Replica::new(memory_bytes);
    for object in [assigned, tenant("b"), service("a", "web", 0), secret("a", "web", 0), simple_gateway("a")] {
        replica.put(&object);
    }
    replica.plan();
    replica
}

#[derive(Debug)]
struct Growth {
    /// Between plans.
    live_bytes: usize,
    /// Includes a plan of everything, during which the previous table is still active.
    peak_bytes: usize,
    /// Counted against the tenant's quota of objects.
    object_bytes: usize,
    /// Charged to its share of the table.
    rule_bytes: usize,
}

impl Growth {
    fn of(replica: &mut Replica, objects: &[Value]) -> Self {
        let rule_bytes = |replica: &Replica| replica.cluster.planner.lock().rule_bytes();
        let rule_bytes_before = rule_bytes(replica);
        let start = LIVE_BYTES.get();

        objects.iter().for_each(|object| replica.put(object));
        PEAK_BYTES.set(start);

        // The second plan reads the host record of the first.
        replica.plan();
        replica.plan();
        let live_bytes = usize::try_from(LIVE_BYTES.get() - start).unwrap();
        replica.plan_everything();

        Self {
            live_bytes,
            peak_bytes: usize::try_from(PEAK_BYTES.get() - start).unwrap(),
            object_bytes: objects.iter().map(estimated_bytes).sum(),
            rule_bytes: rule_bytes(replica).saturating_sub(rule_bytes_before),
        }
    }

    fn fits_the_budget(&self) -> bool {
        self.peak_bytes <= peak_bytes(self.object_bytes, self.rule_bytes)
    }
}

fn over_limit(replica: &Replica) -> Vec<String> {
    replica.shared.routing().table.over_limit.iter().cloned().collect()
}

/// The objects after the leader has written their statuses.
fn with_statuses(mut objects: Vec<Value>) -> Vec<Value> {
    let mut replica = replica(DEFAULT_MEMORY);
    objects.iter().for_each(|object| replica.put(object));
    replica.plan();

    for object in objects.iter_mut().filter(|object| object["kind"] != "Service") {
        let change = replica.writes.statuses.iter().find(|change| object["metadata"]["name"] == change.name.name);
        object["status"] = change.unwrap().value();
    }
    objects
}

/// Prints the ratios to the estimates with `--nocapture`.
#[test]
fn no_shape_takes_more_than_the_budget_allows_for_its_estimates() {
    let written = [("listeners with statuses", shapes::listeners()), ("parents with statuses", shapes::parents())];
    let written = written.map(|(name, objects)| (name, with_statuses(objects)));

    let mut exceeding = Vec::new();
    for (name, objects) in shapes::all().into_iter().chain(written) {
        let growth = Growth::of(&mut replica(DEFAULT_MEMORY), &objects);

        let percent = |bytes| 100 * bytes / (growth.object_bytes + growth.rule_bytes);
        println!("{name}: {}% at rest, {}% at most", percent(growth.live_bytes), percent(growth.peak_bytes));

        if !growth.fits_the_budget() {
            exceeding.push((name, growth));
        }
    }
    assert!(exceeding.is_empty(), "{exceeding:#?}");
}

fn validating_gateway(number: usize, config_maps: &[&str]) -> Value {
    let certificate = json!({ "certificateRefs": [{ "name": "web" }] });
    let listeners = json!([{ "name": "https", "port": 1000, "protocol": "HTTPS", "tls": certificate }]);
    let references: Vec<_> = config_maps.iter().map(|name| json!({ "kind": "ConfigMap", "name": name })).collect();
    let tls = json!({ "frontend": { "default": { "validation": { "caCertificateRefs": references } } } });

    let spec = json!({ "gatewayClassName": "ours", "listeners": listeners, "tls": tls });
    object("Gateway", "a", &format!("g{number:02}"), spec)
}

#[test]
fn each_namespace_is_refunded_for_its_client_cas() {
    let mut replica = replica(DEFAULT_MEMORY);
    replica.put(&ca_config_map("a", 0));
    replica.put(&ca_config_map("b", 0));
    let before = replica.cluster.planner.lock().describe_memory();

    // Gateways are planned by age, so the namespaces alternate.
    let gateways = numbered(4, |number| {
        let mut gateway = validating_gateway(number, &vec!["web"; number + 1]);
        gateway["metadata"]["namespace"] = json!(["a", "b"][number % 2]);
        gateway["metadata"]["creationTimestamp"] = json!(format!("202{number}-01-01T00:00:00Z"));
        gateway
    });
    assert!(Growth::of(&mut replica, &gateways).rule_bytes > 0);

    gateways.iter().for_each(|gateway| replica.apply(gateway, Change::Delete));
    replica.plan();
    assert_eq!(replica.cluster.planner.lock().describe_memory(), before);
}

fn route_without_rules(name: &str, hosts: &[&str]) -> Value {
    foreign_route(name, hosts, &json!([]))
}

#[test]
fn a_host_from_a_listener_is_charged_only_for_its_rules() {
    let rule_bytes = |hosts: &[&str]| {
        let objects = [gateway_with_named_listeners("h"), foreign_route("web", hosts, &json!([{}]))];
        Growth::of(&mut replica(DEFAULT_MEMORY), &objects).rule_bytes
    };

    let for_one_host = rule_bytes(&["one.test"]);
    let for_each_host = rule_bytes(&["one.test", "two.test"]) - for_one_host;
    assert_eq!(rule_bytes(&[]), for_one_host + 63 * for_each_host);
}

#[test]
fn hosts_that_routes_get_from_listeners_are_limited() {
    let mut replica = replica(SMALL_MEMORY);
    replica.put(&gateway_with_named_listeners("h"));
    replica.plan();

    let routes = numbered(300, |number| route_without_rules(&format!("r{number}"), &[]));
    let growth = Growth::of(&mut replica, &routes);
    assert!(growth.fits_the_budget(), "{growth:?}");
    assert_eq!(over_limit(&replica), ["b"]);
}

#[test]
fn a_namespace_keeps_its_hosts_while_its_claims_do_not_fit() {
    let mut replica = replica(SMALL_MEMORY);
    let owner = |replica: &Replica| replica.record().owner("", "own.test").map(str::to_owned);

    let last_route = route_without_rules("z", &["own.test", "*.named.test"]);
    replica.put(&gateway_with_named_listeners("h"));
    replica.put(&last_route);
    replica.plan();

    let routes = numbered(200, |number| route_without_rules(&format!("r{number}"), &[]));
    routes.iter().for_each(|route| replica.put(route));
    replica.put(&simple_ingress("c", "web", "own.test"));
    replica.plan();
    assert_eq!(over_limit(&replica), ["b"]);
    assert_eq!(owner(&replica).as_deref(), Some("b"));

    for route in routes.iter().chain([&last_route]) {
        replica.apply(route, Change::Delete);
    }
    replica.plan();
    assert!(over_limit(&replica).is_empty());
    assert_eq!(owner(&replica).as_deref(), Some("c"));
}

#[test]
fn a_host_stays_shared_while_its_owners_claims_do_not_fit() {
    let mut replica = replica(SMALL_MEMORY);

    let mut last_route = route_without_rules("z", &["own.test", "*.named.test"]);
    last_route["metadata"]["annotations"] = json!({ "raftsman.io/share-hosts-with": "c" });
    replica.put(&gateway_with_named_listeners("h"));
    replica.put(&last_route);
    replica.plan();

    replica.put(&simple_ingress("c", "web", "own.test"));
    exceed_claims(&mut replica);

    assert_eq!(replica.record().owner("", "own.test"), Some("b"));
    assert!(find(&replica.shared.routing(), 80.into(), "own.test", "/").is_some());
}

/// Gives `b` more claims than its memory holds, by routes that precede all whose names follow `r`.
fn exceed_claims(replica: &mut Replica) {
    replica.put(&gateway_with_named_listeners("h"));
    numbered(200, |number| route_without_rules(&format!("r{number}"), &[])).iter().for_each(|route| replica.put(route));

    replica.plan();
    assert_eq!(over_limit(replica), ["b"]);
}

#[test]
fn a_namespace_keeps_its_certificates_while_its_claims_do_not_fit() {
    let mut replica = replica(SMALL_MEMORY);
    let with_tls = |namespace: &str, host: &str| {
        let mut ingress = simple_ingress(namespace, "web", host);
        ingress["spec"]["tls"] = json!([{ "hosts": [host], "secretName": "web" }]);
        ingress
    };

    let tls = json!({ "certificateRefs": [{ "name": "web" }] });
    let listener = json!({ "name": "https", "port": 443, "protocol": "HTTPS", "hostname": "gate.test", "tls": tls });
    replica.put(&object("Gateway", "b", "web", json!({ "gatewayClassName": "ours", "listeners": [listener] })));
    replica.put(&secret("b", "web", 1));
    replica.put(&with_tls("b", "ingress.test"));
    replica.put(&with_tls("a", "default.a.test"));
    replica.plan();

    let certificates = |replica: &Replica| {
        let routing = replica.shared.routing();
        let port = routing.table.port(443).unwrap();
        let default = port.certificate(None).unwrap();

        ["gate.test", "ingress.test"].map(|host| !Arc::ptr_eq(&port.certificate(Some(host)).unwrap(), &default))
    };
    assert_eq!(certificates(&replica), [true, true]);

    exceed_claims(&mut replica);
    assert_eq!(certificates(&replica), [true, true]);
}

#[test]
fn hosts_on_a_second_address_stay_owned_and_shared_while_claims_do_not_fit() {
    let mut replica = replica(SMALL_MEMORY);

    let all = json!({ "namespaces": { "from": "All" } });
    let listener = json!({ "name": "http", "port": 1000, "protocol": "HTTP", "allowedRoutes": all });
    replica.put(&object("Gateway", "a", "second", json!({ "gatewayClassName": "ours", "listeners": [listener] })));
    replica.put(&gateway_with_named_listeners("h"));

    let second_parent = json!({ "name": "second", "namespace": "a" });
    let mut last_route = route_without_rules("z", &["one.test", "two.test", "*.named.test"]);
    last_route["spec"]["parentRefs"].as_array_mut().unwrap().push(second_parent.clone());
    last_route["metadata"]["annotations"] = json!({ "raftsman.io/share-hosts-with": "c" });
    replica.put(&last_route);
    replica.plan();

    for namespace in ["c", "d"] {
        let spec = json!({ "parentRefs": [second_parent], "hostnames": ["one.test", "two.test"] });
        replica.put(&tenant(namespace));
        replica.put(&object("HTTPRoute", namespace, "web", spec));
    }
    exceed_claims(&mut replica);

    let record = replica.record();
    assert_eq!(["one.test", "two.test"].map(|host| record.owner("a/second", host)), [Some("b"); 2]);

    let refused = replica.writes.warnings.iter().filter(|warning| warning.reason == "HostNotOwned");
    assert_eq!(refused.map(|warning| &warning.object.namespace).collect::<Vec<_>>(), ["d"]);
}

#[test]
fn a_list_of_sharers_takes_a_small_multiple_of_its_text() {
    let sharers = (0..270).map(|number| number.to_string()).collect::<Vec<_>>().join(",");
    let live_bytes = |annotation: &str| {
        let mut ingress = simple_ingress("a", "web", "one.a.test");
        ingress["metadata"]["annotations"] = json!({ annotation: sharers });
        Growth::of(&mut replica(DEFAULT_MEMORY), &[ingress]).live_bytes
    };

    let added = live_bytes("raftsman.io/share-hosts-with") - live_bytes("example.com/other");
    assert!(added < 4 * sharers.len(), "{added}");
}
