//! Counts the allocations for one change, from its watch event to the active table. Parsing, compiling or copying
//! anything for each object would make them grow with the objects.

use crate::watch::reflector::Change;
use crate::watch::tests::allocator::ALLOCATIONS;
use crate::watch::tests::objects::{secret, service, simple_gateway, simple_ingress, simple_route, tenant};
use crate::watch::tests::{Replica, record_object};
use serde_json::{Value, json};

fn ingress(name: &str, host: &str, secret: &str) -> Value {
    let mut ingress = simple_ingress("a", name, host);
    ingress["spec"]["tls"] = json!([{ "hosts": [host, "*.test"], "secretName": secret }]);
    ingress["metadata"]["annotations"] = json!({ "nginx.ingress.kubernetes.io/unknown": "causes a warning" });
    ingress
}

/// The allocations of each kind of change, among `count` Ingresses and as many routes.
fn allocations_among(count: usize) -> Vec<(&'static str, usize)> {
    let mut replica = Replica::new(512 << 20);
    for object in [tenant("b"), service("a", "web", 0), secret("a", "web", 0), simple_gateway("a")] {
        replica.put(&object);
    }
    for number in 0..count {
        let name = format!("other-{number}");
        replica.put(&ingress(&name, &format!("i{number}.test"), "web"));
        replica.put(&simple_route("a", &name, &format!("r{number}.test")));
    }
    replica.plan();
    replica.plan();

    let mut own_backend = simple_route("a", "one", "third.test");
    own_backend["spec"]["rules"][0]["backendRefs"][0]["name"] = json!("own");
    let mut gateway = simple_gateway("a");
    gateway["status"] = json!({ "listeners": [] });
    let mut labelled = tenant("b");
    labelled["metadata"]["labels"]["team"] = json!("x");

    let put: fn(Value) -> Change = Change::Put;
    let changes = [
        ("new Ingress", ingress("one", "first.test", "own"), put),
        ("host of an Ingress", ingress("one", "second.test", "own"), put),
        ("Secret", secret("a", "own", 1), put),
        ("deleted Ingress", ingress("one", "second.test", "own"), Change::Delete),
        ("Ingress of a tenant", simple_ingress("b", "one", "tenant.test"), put),
        ("label of a tenant", labelled, put),
        ("new route", simple_route("a", "one", "first.test"), put),
        ("status of its Gateway", gateway, put),
        ("host and backend of a route", own_backend.clone(), put),
        ("Service", service("a", "own", 0), put),
        ("deleted route", own_backend, Change::Delete),
    ];

    let measured = changes.into_iter().map(|(name, object, change)| {
        let before = ALLOCATIONS.get();
        replica.apply(&object, change);
        assert!(replica.plan_if_requested(), "{name}");

        (name, ALLOCATIONS.get() - before)
    });
    measured.collect()
}

#[test]
fn one_change_costs_the_same_among_twenty_times_the_objects() {
    let few = allocations_among(50);
    let many = allocations_among(1000);

    // Trees are a level deeper. One allocation for each object would add 950.
    for ((name, among_few), (_, among_many)) in few.iter().zip(&many) {
        assert!(*among_many < among_few + 150, "{name}: {few:?} {many:?}");
    }
}

/// The allocations for a tenant's next two hosts, after another has claimed `count`. The record is stored between them.
fn allocations_after_hosts(count: usize) -> [usize; 2] {
    let mut replica = Replica::new(512 << 20);
    for object in [tenant("a"), tenant("b"), service("a", "web", 0)] {
        replica.put(&object);
    }
    replica.plan();

    let label = "x".repeat(60);
    let mut crowded = simple_ingress("b", "crowded", "");
    crowded["spec"]["rules"] =
        (0..count).map(|number| json!({ "host": format!("h{number:04}.{label}.test") })).collect();
    replica.put(&crowded);
    replica.plan();
    assert!(replica.writes.warnings.iter().any(|warning| warning.reason == "TooManyHosts"));

    ["first", "second"].map(|name| {
        replica.put(&simple_ingress("a", name, &format!("{name}.test")));
        let before = ALLOCATIONS.get();
        replica.plan();
        let allocations = ALLOCATIONS.get() - before;

        replica.put(&record_object(&replica.record()));
        allocations
    })
}

#[test]
fn recording_a_tenants_hosts_does_not_resolve_its_refused_ones_again() {
    let few = allocations_after_hosts(300);
    let many = allocations_after_hosts(1500);

    // One allocation for each refused host would add 1200.
    for (after_few, after_many) in few.iter().zip(&many) {
        assert!(*after_many < after_few + 150, "{few:?} {many:?}");
    }
}
