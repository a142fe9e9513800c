//! Assigns load balancer IPs to announcing nodes. Pure.

use super::endpoints::{LocalEndpoints, SERVICE_NAME, has_local_policy};
use crate::changes::alters;
use crate::reservations::reservations;
use raftsman_api::load_balancer::{EXCLUDED_LABEL, RESERVATIONS, Reservation, UNRESPONSIVE_NODES};
use raftsman_api::simulation::LABEL;
use raftsman_controllers::NodeSummary;
use raftsman_reconciler::objects::{ENDPOINT_SLICES, NODES, SERVICES};
use raftsman_state::{Body, Change, Key, Meta, Object, Op, Resource, View};
use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash as _, Hasher as _};
use std::net::IpAddr;
use std::sync::Arc;

/// The resources that the assignment depends on.
pub(super) const WATCHED: &[&str] = &[RESERVATIONS, "nodes", "services", "discovery.k8s.io/endpointslices"];

/// The reassignment of one IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Move {
    /// The key of the IP's reservation.
    pub key: Key,
    /// The reservation's observed revision.
    pub revision: u64,
    /// The previous announcer; empty if none.
    pub from: String,
    /// The new reservation.
    pub reservation: Reservation,
}

/// Plans only after a change that can move an IP. It is asked at every check of the heartbeats, several times a second.
#[derive(Default)]
pub(super) struct Planner {
    endpoints: LocalEndpoints,
    /// The revision and the lost nodes of the last plan, if that moved no IP.
    settled: Option<(u64, BTreeSet<String>)>,
}

impl Planner {
    /// The result of [`plan`].
    pub fn moves(&mut self, view: &View, lost: &BTreeSet<String>) -> Vec<Move> {
        let is_idle = !has_reservations(view) || self.is_settled(view, lost);
        let moves = if is_idle { Vec::new() } else { plan(view, lost, &self.endpoints) };

        self.settled = moves.is_empty().then(|| (view.revision(), lost.clone()));
        moves
    }

    fn is_settled(&self, view: &View, lost: &BTreeSet<String>) -> bool {
        let Some((revision, lost_before)) = &self.settled else { return false };

        lost == lost_before
            && WATCHED.iter().all(|resource| {
                let changes = view.changes_after(&Resource::from(*resource), *revision);
                changes.is_ok_and(|mut changes| !changes.any(|change| self.is_affected_by(change, view)))
            })
    }

    /// Whether a change of a watched resource, after a plan that moved no IP, can alter the result of a function in this
    /// module. `view` may be newer.
    pub fn is_affected_by(&self, change: &Change, view: &View) -> bool {
        let key = change.key();

        if key.resource == *NODES {
            alters(change, |object| {
                let node = NodeSummary::of(object);
                let is_simulated = object.meta.label(LABEL).is_some();
                (is_simulated, can_announce(object), &node.internal_ips, node.private_network.is_some())
            })
        } else if key.resource == *SERVICES {
            let was_local = change.previous.as_deref().is_some_and(has_local_policy);
            was_local != (!change.deleted && has_local_policy(&change.object))
        } else if key.resource == *ENDPOINT_SLICES {
            // If the Service had another policy at the time, its own change counts.
            let versions = change.previous.iter().chain([&change.object]);
            let mut services = versions.filter_map(|slice| slice.meta.label(SERVICE_NAME));
            services.any(|service| self.endpoints.has_misplaced_ip(view, key.namespace(), service))
        } else {
            true
        }
    }
}

pub(super) fn has_reservations(view: &View) -> bool {
    view.table(&Resource::from(RESERVATIONS)).is_some_and(|table| !table.is_empty())
}

/// The fields of a node that liveness tracking needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    /// The agent's address.
    pub address: Option<IpAddr>,
    pub is_announcer: bool,
}

/// All nodes except simulated ones.
pub(super) fn nodes(view: &View) -> BTreeMap<String, Node> {
    let announcers: BTreeSet<&str> = reservations(view).map(|(_, reservation)| reservation.node.as_str()).collect();
    let real = view.list(&Resource::from("nodes"), None).filter(|object| object.meta.label(LABEL).is_none());
    let all = real.map(|object| {
        let name = object.key.name();
        let address = NodeSummary::of(object).internal_ips.first().copied();
        (name.to_owned(), Node { address, is_announcer: announcers.contains(name) })
    });
    all.collect()
}

/// The writes that update the unresponsive-node records. A record from an earlier leader is removed only once this
/// leader has had a heartbeat from the node, or the node is deleted.
pub(super) fn unresponsive_ops(
    view: &View,
    silent: &BTreeSet<String>,
    has_heartbeat: impl Fn(&str) -> bool,
) -> Vec<Op> {
    let resource = Resource::from(UNRESPONSIVE_NODES);
    let key = |name: &str| Key::new(&resource, "", name);

    let new = silent.iter().filter(|name| view.get(&key(name)).is_none());
    let put = |name: &String| Op::Put { key: key(name), meta: Arc::new(Meta::default()), body: Body::plain("{}") };

    let known = view.list(&resource, None).map(|object| object.key.clone());
    let is_node = |name: &str| view.get(&Key::new(&Resource::from("nodes"), "", name)).is_some();
    let recovered =
        known.filter(|key| !silent.contains(key.name()) && (has_heartbeat(key.name()) || !is_node(key.name())));

    new.map(put).chain(recovered.map(|key| Op::Delete { key })).collect()
}

/// Whether a node is ready, capable and not excluded.
fn can_announce(object: &Object) -> bool {
    let node = NodeSummary::of(object);
    node.is_ready && node.can_announce && !object.meta.deleting && object.meta.label(EXCLUDED_LABEL).is_none()
}

/// The IP families (`true` for IPv4) that each node may announce if it can, and is not lost.
/// A node behind NAT gets a family only if no other has it, because the pool is most likely on the others' network.
fn eligible_nodes(view: &View, lost: &BTreeSet<String>) -> BTreeMap<String, Vec<bool>> {
    let fits = |object: &&Arc<Object>| can_announce(object) && !lost.contains(object.key.name());

    let nodes = view.list(&Resource::from("nodes"), None).filter(fits).map(|object| {
        let node = NodeSummary::of(object);
        let families: Vec<bool> = node.internal_ips.iter().map(IpAddr::is_ipv4).collect();
        (node.private_network.is_some(), object.key.name().to_owned(), families)
    });

    let (behind_nat, others): (Vec<_>, Vec<_>) = nodes.partition(|(behind_nat, ..)| *behind_nat);
    let covered: BTreeSet<bool> = others.iter().flat_map(|(_, _, families)| families).copied().collect();

    let mut eligible: BTreeMap<_, _> = others.into_iter().map(|(_, name, families)| (name, families)).collect();
    for (_, name, mut families) in behind_nat {
        families.retain(|family| !covered.contains(family));
        eligible.insert(name, families);
    }

    eligible
}

fn rank(node: &str, address: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (node, address).hash(&mut hasher);
    hasher.finish()
}

/// Moves each IP whose announcer is no longer eligible to the eligible node with the fewest IPs. Other IPs stay.
fn plan(view: &View, lost: &BTreeSet<String>, endpoints: &LocalEndpoints) -> Vec<Move> {
    let mut unassigned = Vec::new();
    let mut load_by_node: BTreeMap<String, usize> = BTreeMap::new();
    let mut eligible_cache = None;

    for (object, current) in reservations(view) {
        let eligible = eligible_cache.get_or_insert_with(|| eligible_nodes(view, lost));
        let ipv4 = !object.key.name().contains(':');
        let fits = |node: &str| eligible.get(node).is_some_and(|families| families.contains(&ipv4));

        let local = endpoints.nodes(view, current);
        let local = local.filter(|local| local.iter().any(|node| fits(node)));
        let is_allowed = |node: &str| fits(node) && local.as_ref().is_none_or(|local| local.contains(node));

        if is_allowed(&current.node) {
            *load_by_node.entry(current.node.clone()).or_default() += 1;
        } else {
            let candidates: Vec<String> = eligible.keys().filter(|node| is_allowed(node)).cloned().collect();
            unassigned.push((object, current, candidates));
        }
    }

    let mut moves = Vec::new();
    for (object, current, candidates) in unassigned {
        let address = object.key.name();
        let load = |node: &String| (load_by_node.get(node).copied().unwrap_or(0), rank(node, address));
        // Without a candidate, the IP stays where it is.
        let Some(node) = candidates.into_iter().min_by_key(load) else { continue };
        *load_by_node.entry(node.clone()).or_default() += 1;

        let from = current.node.clone();
        let reservation = Reservation { node, ..current.clone() };
        moves.push(Move { key: object.key.clone(), revision: object.revision, from, reservation });
    }

    moves
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::load_balancer::ANNOUNCER_ANNOTATION;
    use raftsman_api::nat::NAT_ANNOTATION;
    use raftsman_state::{State, Txn};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::{Value, json};

    #[derive(Default)]
    struct Fixture(State);

    impl Fixture {
        fn put(&mut self, resource: &str, namespace: &str, name: &str, json: Value) {
            let key = Key::new(&Resource::from(resource), namespace, name);
            let labels = json["metadata"]["labels"].as_object().cloned().unwrap_or_default();
            let labels = labels.into_iter().map(|(key, value)| (key.into(), value.as_str().unwrap().into())).collect();
            let deleting = json["metadata"]["deletionTimestamp"].is_string();
            let meta = Arc::new(Meta { labels, deleting, ..Meta::default() });
            let op = Op::Put { key, meta, body: Body::plain(json.to_string()) };
            self.0.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        }

        fn node(&mut self, name: &str, ready: &str, labels: Value) {
            let annotations = json!({ ANNOUNCER_ANNOTATION: "true" });
            let number = name.trim_start_matches('n');
            let address = json!([{ "type": "InternalIP", "address": format!("192.0.2.{number}") }]);

            self.put(
                "nodes",
                "",
                name,
                json!({
                    "metadata": { "name": name, "labels": labels, "annotations": annotations },
                    "status": { "addresses": address, "conditions": [{ "type": "Ready", "status": ready }] },
                }),
            );
        }

        fn address(&mut self, ip: &str, service: &str, node: &str) {
            self.put(RESERVATIONS, "", ip, json!({ "namespace": "x", "service": service, "node": node }));
        }

        /// Applies the plan and returns each IP with its announcer.
        fn settle(&mut self, lost: &[&str]) -> Vec<String> {
            let lost = lost.iter().map(|node| (*node).to_owned()).collect();
            for Move { key, reservation, .. } in Planner::default().moves(&self.0.view(), &lost) {
                self.address(key.name(), &reservation.service, &reservation.node);
            }
            assert!(Planner::default().moves(&self.0.view(), &lost).is_empty(), "the plan converges");
            let view = self.0.view();
            reservations(&view)
                .map(|(object, reservation)| format!("{} {}", object.key.name(), reservation.node))
                .collect()
        }
    }

    #[test]
    fn addresses_are_spread_and_move_only_when_they_must() {
        let mut fixture = Fixture::default();
        for name in ["n1", "n2", "n3"] {
            fixture.node(name, "True", json!({}));
        }
        for ip in 1..=6 {
            fixture.address(&format!("192.0.2.20{ip}"), "web", "");
        }

        let first = fixture.settle(&[]);
        for node in ["n1", "n2", "n3"] {
            assert_eq!(first.iter().filter(|line| line.ends_with(node)).count(), 2, "{first:?}");
        }

        let second = fixture.settle(&["n2"]);
        assert!(second.iter().all(|line| !line.ends_with("n2")), "{second:?}");
        let stayed = first.iter().filter(|line| second.contains(line)).count();
        assert_eq!(stayed, 4, "only the lost node's IPs moved");

        // Nothing moves back when the node returns.
        assert_eq!(fixture.settle(&[]), second);

        // Without candidates, the IPs stay.
        assert_eq!(fixture.settle(&["n1", "n2", "n3"]), second);
    }

    #[test]
    fn only_eligible_nodes_announce() {
        let mut fixture = Fixture::default();
        fixture.node("n1", "Unknown", json!({}));
        fixture.node("n2", "True", json!({ EXCLUDED_LABEL: "" }));
        fixture.node("n3", "True", json!({}));
        fixture.put("nodes", "", "old", json!({ "status": { "conditions": [{ "type": "Ready", "status": "True" }] } }));
        fixture.address("192.0.2.200", "web", "n1");
        fixture.address("fd00::1", "web", "");

        assert_eq!(fixture.settle(&[]), ["192.0.2.200 n3", "fd00::1 "], "no node has an IPv6 address");

        let own: Option<IpAddr> = "192.0.2.3".parse().ok();
        let all = nodes(&fixture.0.view());
        assert_eq!(all.get("n3"), Some(&Node { address: own, is_announcer: true }));
        assert_eq!(all.values().filter(|node| node.is_announcer).count(), 1);
    }

    #[test]
    fn a_node_behind_nat_announces_only_if_no_other_can() {
        let mut fixture = Fixture::default();
        fixture.node("n1", "True", json!({}));
        let annotations = json!({ ANNOUNCER_ANNOTATION: "true", NAT_ANNOTATION: "203.0.113.1" });
        let status = json!({
            "addresses": [{ "type": "InternalIP", "address": "192.168.0.2" }],
            "conditions": [{ "type": "Ready", "status": "True" }],
        });
        fixture.put("nodes", "", "n2", json!({ "metadata": { "annotations": annotations }, "status": status }));
        fixture.address("192.0.2.200", "web", "n2");
        assert_eq!(fixture.settle(&[]), ["192.0.2.200 n1"]);
        assert_eq!(fixture.settle(&["n1"]), ["192.0.2.200 n2"]);
    }

    #[test]
    fn local_traffic_policy_prefers_nodes_with_endpoints() {
        let mut fixture = Fixture::default();
        for name in ["n1", "n2", "n3"] {
            fixture.node(name, "True", json!({}));
        }
        fixture.put("services", "x", "web", json!({ "spec": { "externalTrafficPolicy": "Local" } }));
        fixture.address("192.0.2.200", "web", "n1");

        let endpoints = |fixture: &mut Fixture, all: Value| {
            let labels = json!({ SERVICE_NAME: "web" });
            let slice = json!({ "metadata": { "labels": labels }, "addressType": "IPv4", "endpoints": all });
            fixture.put("discovery.k8s.io/endpointslices", "x", "web-1", slice);
        };

        assert_eq!(fixture.settle(&[]), ["192.0.2.200 n1"], "the Service has no endpoints");

        let terminating = json!({ "ready": false, "serving": true, "terminating": true });
        endpoints(&mut fixture, json!([{ "addresses": ["10.0.0.2"], "nodeName": "n2", "conditions": terminating }]));
        assert_eq!(fixture.settle(&[]), ["192.0.2.200 n2"], "a terminating endpoint is better than none");

        endpoints(
            &mut fixture,
            json!([
                { "addresses": ["10.0.0.2"], "nodeName": "n2", "conditions": terminating },
                { "addresses": ["10.0.0.3"], "nodeName": "n3" },
            ]),
        );
        assert_eq!(fixture.settle(&[]), ["192.0.2.200 n3"]);

        let mut planner = Planner::default();
        assert!(planner.moves(&fixture.0.view(), &BTreeSet::new()).is_empty());
        endpoints(&mut fixture, json!([{ "addresses": ["10.0.0.4"], "nodeName": "n3" }]));
        assert!(planner.is_settled(&fixture.0.view(), &BTreeSet::new()), "the announcer still has an endpoint");

        assert!(!fixture.settle(&["n3"])[0].ends_with("n3"), "another node can at least reject connections");
    }

    #[test]
    fn nodes_stay_unresponsive_until_a_heartbeat_arrives() {
        let mut fixture = Fixture::default();
        fixture.node("n1", "True", json!({}));
        fixture.node("n2", "True", json!({}));

        let silent = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<String>>();
        let mut step = |names: &[&str], heard: &[&str]| {
            let ops = unresponsive_ops(&fixture.0.view(), &silent(names), |name| heard.contains(&name));
            fixture.0.apply(1, &Txn { ops, ..Txn::default() });
            let view = fixture.0.view();
            view.list(&Resource::from(UNRESPONSIVE_NODES), None)
                .map(|object| object.key.name().to_owned())
                .collect::<Vec<_>>()
        };

        assert_eq!(step(&["n1", "gone"], &[]), ["gone", "n1"]);

        // A new leader has no heartbeat from it yet.
        assert_eq!(step(&[], &[]), ["n1"]);
        assert_eq!(step(&["n2"], &["n2"]), ["n1", "n2"]);
        assert_eq!(step(&[], &["n1", "n2"]), [""; 0]);
    }

    /// Most of its fields have their usual value, so that two versions often differ in only one.
    fn random_node(rng: &mut StdRng) -> Value {
        let mut is_unusual = || rng.random_bool(0.15);
        let ready = if is_unusual() { "False" } else { "True" };
        let address = if is_unusual() { "fd00::1" } else { "192.0.2.1" };

        let mut metadata = json!({ "labels": {}, "annotations": {} });
        for label in [LABEL, EXCLUDED_LABEL, "unrelated"] {
            if is_unusual() {
                metadata["labels"][label] = "".into();
            }
        }
        if is_unusual() {
            metadata["annotations"][NAT_ANNOTATION] = "203.0.113.1".into();
        }
        if !is_unusual() {
            metadata["annotations"][ANNOUNCER_ANNOTATION] = "true".into();
        }
        if is_unusual() {
            metadata["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        }

        let addresses = json!([{ "type": "InternalIP", "address": address }]);
        let conditions = json!([{ "type": "Ready", "status": ready }]);
        json!({ "metadata": metadata, "status": { "addresses": addresses, "conditions": conditions } })
    }

    fn change_at_random(fixture: &mut Fixture, rng: &mut StdRng) {
        let node = format!("n{}", rng.random_range(0..3));
        let service = format!("s{}", rng.random_range(0..2));

        let (key, object) = match rng.random_range(0..6) {
            0 => {
                let policy = if rng.random_bool(0.7) { "Local" } else { "Cluster" };
                (Key::new(&SERVICES, "x", &service), json!({ "spec": { "externalTrafficPolicy": policy } }))
            }
            1 | 2 => {
                let endpoints = json!([{ "addresses": ["10.0.0.2"], "nodeName": node }]);
                let metadata = json!({ "labels": { SERVICE_NAME: service } });
                let slice = json!({ "metadata": metadata, "addressType": "IPv4", "endpoints": endpoints });
                (Key::new(&ENDPOINT_SLICES, "x", &rng.random_range(0..2_u8).to_string()), slice)
            }
            3 => {
                let key = Key::new(&Resource::from(RESERVATIONS), "", &format!("192.0.2.20{}", rng.random_range(0..2)));
                (key, json!({ "namespace": "x", "service": service, "node": node }))
            }
            _ => (Key::new(&NODES, "", &node), random_node(rng)),
        };

        if rng.random_bool(0.1) {
            fixture.0.apply(1, &Txn { ops: vec![Op::Delete { key }], ..Txn::default() });
        } else {
            fixture.put(key.resource.as_str(), key.namespace(), key.name(), object);
        }
    }

    #[test]
    fn following_changes_gives_the_moves_of_a_new_planner() {
        let mut skipped = 0;

        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut fixture = Fixture::default();
            let mut planner = Planner::default();
            let mut lost = BTreeSet::new();

            for step in 0..300 {
                let before = fixture.0.view();
                for _ in 0..rng.random_range(1..3) {
                    change_at_random(&mut fixture, &mut rng);
                }
                if rng.random_bool(0.05) {
                    lost = BTreeSet::from([format!("n{}", rng.random_range(0..6))]);
                }

                let view = fixture.0.view();
                if planner.is_settled(&view, &lost) {
                    assert_eq!(nodes(&view), nodes(&before), "seed {seed}, step {step}");
                    skipped += 1;
                }

                let moves = planner.moves(&view, &lost);
                assert_eq!(moves, Planner::default().moves(&view, &lost), "seed {seed}, step {step}");

                // The write may fail.
                if !moves.is_empty() && rng.random_bool(0.8) {
                    for Move { key, reservation, .. } in moves {
                        fixture.address(key.name(), &reservation.service, &reservation.node);
                    }
                    assert!(planner.moves(&fixture.0.view(), &lost).is_empty(), "seed {seed}, step {step}");
                }
            }
        }

        assert!(skipped > 500, "only {skipped} passes were skipped");
    }
}
