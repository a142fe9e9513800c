//! Assigns each node its fencing witnesses ([`raftsman_api::fencing::WitnessSet`]).
//!
//! Witnesses are ready nodes, picked round-robin from the other zones so that the nodes of a lost zone lose few
//! witnesses. Within a zone they are the successors on a hash ring, so adding or removing a node changes only a few
//! sets. A node behind NAT is a witness only for nodes behind the same NAT, because no other can ask it for a vouch.

use crate::{Heartbeats, NodeSummary};
use raftsman_api::fencing::{WITNESSES_ANNOTATION, Witness, next_witness_sets};
use raftsman_api::heartbeat;
use raftsman_api::nat::{PRIVATE_NETWORK_LABEL, can_dial};
use raftsman_reconciler::objects::{self, NODES};
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

const ZONE: &str = "topology.kubernetes.io/zone";
/// Bounds a node's traffic during an outage, whatever the size of the cluster.
const MAX_WITNESSES: usize = 6;

pub struct FencingWitnesses {
    /// Heartbeats under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
}

/// The only work key: every set depends on all nodes.
fn all_nodes() -> WorkKey {
    Key::new(&NODES, "", "")
}

/// The node as a witness, with its zone, if it can be one.
fn candidate(object: &Object) -> Option<(&str, Witness)> {
    let node = NodeSummary::of(object);
    let address = node.agent_address.filter(|_| node.is_ready && node.witnesses_in_use.is_some())?;
    let witness = Witness { name: object.key.name().to_owned(), address };
    Some((object.meta.label(ZONE).unwrap_or(""), witness))
}

fn network_of(object: &Object) -> Option<&str> {
    NodeSummary::of(object).private_network.as_deref()
}

/// The candidates of each zone, ordered by the hash of their names.
struct Rings<'a>(Vec<(&'a str, Vec<(u64, Witness)>)>);

impl<'a> Rings<'a> {
    fn new(candidates: impl Iterator<Item = (&'a str, Witness)>) -> Self {
        let mut zones: BTreeMap<&str, Vec<(u64, Witness)>> = BTreeMap::new();
        for (zone, witness) in candidates {
            zones.entry(zone).or_default().push((position(&witness.name), witness));
        }
        zones.values_mut().for_each(|ring| ring.sort());
        Self(zones.into_iter().collect())
    }

    fn choose(&self, name: &str, zone: &str) -> Vec<Witness> {
        let own = position(name);
        let successors = |ring: &[(u64, Witness)]| -> Vec<Witness> {
            let (before, after) = ring.split_at(ring.partition_point(|(position, _)| *position < own));
            let others = after.iter().chain(before).map(|(_, witness)| witness).filter(|witness| witness.name != name);
            others.take(MAX_WITNESSES).cloned().collect()
        };

        let (before, after) = self.0.split_at(self.0.partition_point(|(other, _)| *other <= zone));
        let foreign = after.iter().chain(before).filter(|(other, _)| *other != zone).take(MAX_WITNESSES);
        let foreign: Vec<Vec<Witness>> = foreign.map(|(_, ring)| successors(ring)).collect();
        let round_robin =
            (0..MAX_WITNESSES).flat_map(|rank| foreign.iter().filter_map(move |ring| ring.get(rank).cloned()));
        let local = before.last().filter(|(other, _)| *other == zone).map(|(_, ring)| successors(ring));

        let mut chosen: Vec<Witness> = round_robin.chain(local.into_iter().flatten()).take(MAX_WITNESSES).collect();
        chosen.sort();
        chosen
    }
}

/// A node's place on the ring. The multiplication scatters consecutive names, which often share a rack.
fn position(name: &str) -> u64 {
    let hash = objects::hash(&[name]);
    (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Controller for FencingWitnesses {
    fn name(&self) -> &'static str {
        "fencing-witness-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *NODES
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if change.key().resource != *NODES {
            return Vec::new();
        }

        let new = &change.object;
        let is_relevant = match change.previous.as_ref().filter(|_| !change.deleted) {
            Some(old) => {
                let before = NodeSummary::of(old);
                let after = NodeSummary::of(new);
                candidate(old) != candidate(new)
                    || before.witness_sets != after.witness_sets
                    || before.witnesses_in_use != after.witnesses_in_use
                    || before.private_network != after.private_network
            }
            None => candidate(new).is_some(),
        };

        if is_relevant { vec![all_nodes()] } else { Vec::new() }
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        vec![all_nodes()]
    }

    fn plan(&self, view: &View, _key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let candidates: Vec<_> =
            view.list(&NODES, None).filter_map(|object| Some((network_of(object), candidate(object)?))).collect();

        // Only a node with a recent heartbeat gets a new set: for a dead one, it would be one more quorum that has to
        // confirm.
        let max_heartbeat_age = heartbeat::overdue_after(self.heartbeats.interval());
        let mut rings_by_network = BTreeMap::new();
        for object in view.list(&NODES, None) {
            let node = NodeSummary::of(object);
            let Some(in_use) = node.witnesses_in_use else { continue };
            let listed = &node.witness_sets;

            let network = network_of(object);
            let rings = rings_by_network.entry(network).or_insert_with(|| {
                let reachable = candidates.iter().filter(|(other, _)| can_dial(network, *other));
                Rings::new(reachable.map(|(_, candidate)| candidate.clone()))
            });
            let wanted = candidate(object).map(|(zone, own)| rings.choose(&own.name, zone));

            let last_seen = self.heartbeats.last_seen(object.key.name());
            let is_alive = last_seen.is_some_and(|at| now.mono.saturating_sub(at) < max_heartbeat_age);
            if !is_alive && wanted.as_ref().is_some_and(|wanted| listed.last().is_none_or(|set| set.members != *wanted))
            {
                plan.requeue(max_heartbeat_age / 2);
            }

            let next = next_witness_sets(listed, in_use, wanted.as_deref().filter(|_| is_alive), view.revision());
            if next != *listed {
                let is_new_and_empty = next.last().is_some_and(|set| set.members.is_empty() && !listed.contains(set));
                if is_new_and_empty && candidates.len() > 1 {
                    let message = format!(
                        "all other nodes are behind NAT, so none can be this node's fencing witness, and its fenced pods do not move if it fails; if it can reach some, give them and it the same label {PRIVATE_NETWORK_LABEL}"
                    );
                    plan.push(objects::warning_event(object, TypeMeta::NODE, "NoFencingWitness", message));
                }
                let annotations = json!({ WITNESSES_ANNOTATION: json!(next).to_string() });
                plan.push(Action::patch(object, json!({ "metadata": { "annotations": annotations } })));
            }
        }

        plan.limit_burst()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HeartbeatTable;
    use k8s_openapi::api::core::v1::Node;
    use raftsman_api::fencing::{WITNESSES_IN_USE_ANNOTATION, witness_sets};
    use raftsman_reconciler::testing::Cluster;

    fn key(name: &str) -> Key {
        Key::new(&NODES, "", name)
    }

    fn sets(cluster: &Cluster, name: &str) -> Vec<String> {
        let node: Node = serde_json::from_value(cluster.json(&key(name))).unwrap();
        let names =
            |members: &[Witness]| members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(" ");
        witness_sets(&node).iter().map(|set| names(&set.members)).collect()
    }

    #[test]
    fn sets_need_a_report_and_change_only_for_live_nodes() {
        let mut cluster = Cluster::default();
        let heartbeats = Arc::new(HeartbeatTable::default());
        let controller = FencingWitnesses { heartbeats: heartbeats.clone() };
        for name in ["n1", "n2", "n3", "silent"] {
            let annotations = if name == "silent" { json!({}) } else { json!({ WITNESSES_IN_USE_ANNOTATION: "0" }) };
            cluster.put(json!({
                "apiVersion": "v1", "kind": "Node", "metadata": { "name": name, "annotations": annotations },
                "status": {
                    "conditions": [{ "type": "Ready", "status": "True" }],
                    "addresses": [{ "type": "InternalIP", "address": "10.0.0.1" }],
                    "daemonEndpoints": { "kubeletEndpoint": { "Port": 6445 } },
                },
            }));
            heartbeats.record(name, cluster.mono);
        }

        cluster.step(&controller, &all_nodes());
        assert_eq!(sets(&cluster, "n1"), ["n2 n3"]);
        assert!(sets(&cluster, "silent").is_empty());

        cluster.advance(5);
        heartbeats.record("n1", cluster.mono);
        cluster.edit(&key("n3"), |node| node["status"]["conditions"][0]["status"] = "Unknown".into());
        assert!(cluster.step(&controller, &all_nodes()).requeue_after.is_some());
        assert_eq!(sets(&cluster, "n1"), ["n2 n3", "n2"]);
        assert_eq!(sets(&cluster, "n2"), ["n1 n3"], "n2 sends no heartbeats");

        let node: Node = serde_json::from_value(cluster.json(&key("n1"))).unwrap();
        let newest = witness_sets(&node).pop().unwrap().id.to_string();
        cluster.edit(&key("n1"), |node| node["metadata"]["annotations"][WITNESSES_IN_USE_ANNOTATION] = newest.into());
        cluster.step(&controller, &all_nodes());
        assert_eq!(sets(&cluster, "n1"), ["n2"]);
    }

    #[test]
    fn a_node_behind_nat_is_a_witness_only_behind_the_same_nat() {
        let mut cluster = Cluster::default();
        let heartbeats = Arc::new(HeartbeatTable::default());

        for (name, nat) in [("a1", "203.0.113.1"), ("a2", "203.0.113.1"), ("b1", "203.0.113.2"), ("n1", ""), ("n2", "")]
        {
            let mut annotations = json!({ WITNESSES_IN_USE_ANNOTATION: "0" });
            if !nat.is_empty() {
                annotations[raftsman_api::nat::NAT_ANNOTATION] = nat.into();
            }
            cluster.put(json!({
                "apiVersion": "v1", "kind": "Node", "metadata": { "name": name, "annotations": annotations },
                "status": {
                    "conditions": [{ "type": "Ready", "status": "True" }],
                    "addresses": [{ "type": "InternalIP", "address": "10.0.0.1" }],
                    "daemonEndpoints": { "kubeletEndpoint": { "Port": 6445 } },
                },
            }));
            heartbeats.record(name, cluster.mono);
        }

        let controller = FencingWitnesses { heartbeats };
        let warnings = |plan: Plan| plan.actions().filter(|action| matches!(action, Action::Event(_))).count();
        assert_eq!(warnings(cluster.step(&controller, &all_nodes())), 0);
        assert_eq!(["n1", "a1", "b1"].map(|name| sets(&cluster, name).concat()), ["n2", "a2 n1 n2", "n1 n2"]);

        cluster.edit(&key("n2"), |node| node["metadata"]["labels"][PRIVATE_NETWORK_LABEL] = "office".into());
        assert_eq!(warnings(cluster.step(&controller, &all_nodes())), 1);
        assert_eq!(sets(&cluster, "n1"), ["n2", ""]);
        assert_eq!(warnings(cluster.step(&controller, &all_nodes())), 0);
    }

    #[test]
    fn witnesses_come_from_the_other_zones_and_few_sets_change_with_a_node() {
        let zone = |n: usize| ["a", "b", "c"][n % 3];
        let witness = |n: usize| Witness { name: n.to_string(), address: ([10, 0, 0, 1], 6445).into() };
        let rings = |count| Rings::new((0..count).map(|n| (zone(n), witness(n))));
        let before = rings(300);
        let after = rings(301);

        let mut changed = 0;
        for n in 0..300 {
            let chosen = before.choose(&n.to_string(), zone(n));
            for other in ["a", "b", "c"] {
                let count = chosen.iter().filter(|member| zone(member.name.parse().unwrap()) == other).count();
                assert_eq!(count, if other == zone(n) { 0 } else { 3 }, "node {n}, zone {other}");
            }
            changed += usize::from(chosen != after.choose(&n.to_string(), zone(n)));
        }

        assert!(changed <= 30, "{changed} sets changed");
    }
}
