//! Node IPAM controller: allocates each node its pod CIDRs from the cluster CIDRs.
//!
//! Mirrors Kubernetes' `pkg/controller/nodeipam/ipam/range_allocator.go`.

mod taken;

use crate::NodeSummary;
use crate::simulation::is_simulated;
use ipnet::IpNet;
use raftsman_reconciler::index::{TableIndex, TermIndex};
use raftsman_reconciler::objects::{self, NODES};
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use std::collections::BTreeSet;
use std::sync::Arc;
use taken::TakenRanges;

const WAITING: &str = "waiting";

/// Assigns `spec.podCIDRs`.
pub struct NodeIpam {
    /// One CIDR, or one per IP family.
    ranges: Vec<ClusterCidr>,
    /// The nodes that lack a CIDR, by [`WAITING`].
    waiting: TermIndex,
    taken: TableIndex<TakenRanges>,
}

struct ClusterCidr {
    cluster: IpNet,
    /// Prefix length of a node's subnet.
    prefix: u8,
}

/// One key for all nodes: two plans at once would choose the same range.
fn all_nodes() -> WorkKey {
    Key::new(&NODES, "", "")
}

/// Pods of simulated nodes have no addresses.
fn needs_cidr(node: &Object) -> bool {
    !is_simulated(node) && NodeSummary::of(node).lacks_pod_cidr
}

fn waiting_terms(node: &Object) -> Vec<String> {
    if needs_cidr(node) && !node.meta.deleting { vec![WAITING.to_owned()] } else { Vec::new() }
}

/// Each once, although `podCIDRs` repeats `podCIDR`.
fn pod_cidrs(node: &Object) -> Vec<IpNet> {
    let cidrs: BTreeSet<IpNet> = NodeSummary::of(node).pod_cidrs.iter().copied().collect();

    cidrs.into_iter().collect()
}

impl Controller for NodeIpam {
    fn name(&self) -> &'static str {
        "node-ipam-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *NODES
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let key = change.key();
        // Deleting a node frees a CIDR that another node may be waiting for.
        let is_relevant = key.resource == *NODES && (change.deleted || needs_cidr(&change.object));
        if is_relevant { vec![all_nodes()] } else { Vec::new() }
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        vec![all_nodes()]
    }

    fn plan(&self, view: &View, _key: &WorkKey, _now: &Now) -> Plan {
        let waiting = self.waiting.find(view, WAITING);
        if waiting.is_empty() {
            return Plan::none();
        }

        self.taken.read(view, |taken| self.assign(&waiting, taken))
    }
}

impl NodeIpam {
    /// Takes each cluster CIDR with the prefix length of a node's subnet.
    pub fn new(ranges: &[(IpNet, u8)]) -> Self {
        Self {
            ranges: ranges.iter().map(|(cluster, prefix)| ClusterCidr { cluster: *cluster, prefix: *prefix }).collect(),
            waiting: TermIndex::new(&NODES, waiting_terms),
            taken: TableIndex::new(&NODES, pod_cidrs),
        }
    }

    fn assign(&self, waiting: &[&Arc<Object>], taken: &TakenRanges) -> Plan {
        let mut plan = Plan::none();
        let mut free: Vec<_> =
            self.ranges.iter().map(|range| (range, taken.free_subnets(range.cluster, range.prefix))).collect();

        for object in waiting {
            // A node gets a subnet of every cluster CIDR, or none.
            let subnets: Result<Vec<String>, &ClusterCidr> = free
                .iter_mut()
                .map(|(range, free)| free.next().map(|subnet| subnet.to_string()).ok_or(*range))
                .collect();
            match subnets {
                Ok(cidrs) => {
                    plan.push(Action::AssignPodCidr { node: object.key.clone(), uid: object.meta.uid.clone(), cidrs })
                }
                Err(ClusterCidr { cluster, prefix }) => {
                    let message = format!(
                        "Node {} status is now: CIDRNotAvailable: no /{prefix} is left in {cluster}; make the cluster's pod range \
                         larger",
                        object.key.name(),
                    );
                    plan.push(objects::warning_event(object, TypeMeta::NODE, "CIDRNotAvailable", message));
                }
            }
        }

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Node;
    use proptest::prelude::*;
    use raftsman_reconciler::testing::{Cluster, was_decoded};
    use serde_json::{Value, json};

    fn node(name: &str, cidr: Option<&str>) -> Value {
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {"podCIDR": cidr}})
    }

    #[test]
    fn manually_assigned_cidrs_of_other_sizes_are_skipped() {
        let mut cluster = Cluster::default();
        let ipam = NodeIpam::new(&[("10.244.0.0/22".parse().unwrap(), 24)]);
        cluster.put(node("a", Some("10.244.0.0/23")));
        cluster.put(node("b", Some("10.244.2.128/25")));
        cluster.put(node("c", None));
        let now = cluster.now();
        assert_eq!(ipam.plan(&cluster.view(), &all_nodes(), &now).to_string(), "assign nodes c 10.244.3.0/24\n");
    }

    #[test]
    fn huge_taken_cidr_is_skipped_in_one_step() {
        let mut cluster = Cluster::default();
        let ipam = NodeIpam::new(&[("fd00::/16".parse().unwrap(), 112)]);
        cluster.put(node("a", Some("fd00::/17")));
        cluster.put(node("b", None));
        let now = cluster.now();
        let assigned = |cluster: &Cluster| ipam.plan(&cluster.view(), &all_nodes(), &now).to_string();
        assert_eq!(assigned(&cluster), "assign nodes b fd00:8000::/112\n");
        cluster.put(node("c", Some("fd00::/16")));
        assert!(assigned(&cluster).contains("CIDRNotAvailable"));
    }

    #[test]
    fn a_node_has_a_range_of_each_family_or_none() {
        let mut cluster = Cluster::default();
        let ipam = NodeIpam::new(&[("10.244.0.0/22".parse().unwrap(), 24), ("fd00::/63".parse().unwrap(), 64)]);
        for name in ["a", "b", "c"] {
            cluster.put(node(name, None));
        }

        cluster.step(&ipam, &all_nodes());
        let assigned = |name: &str| cluster.json(&Key::new(&NODES, "", name))["spec"].clone();
        assert_eq!(
            assigned("b"),
            json!({"podCIDR": "10.244.1.0/24", "podCIDRs": ["10.244.1.0/24", "fd00:0:0:1::/64"]})
        );

        let text = ipam.plan(&cluster.view(), &all_nodes(), &cluster.now()).to_string();
        assert!(text.contains("event nodes c Warning CIDRNotAvailable") && !text.contains("assign"), "{text}");
    }

    #[test]
    fn cidrs_are_unique_and_reused_when_freed() {
        let mut cluster = Cluster::default();
        let ipam = NodeIpam::new(&[("10.244.0.0/22".parse().unwrap(), 24)]);
        for (name, cidr) in [("a", None), ("b", Some("10.244.1.0/24")), ("c", None), ("d", None), ("e", None)] {
            cluster.put(node(name, cidr));
        }

        let now = cluster.now();
        let text = ipam.plan(&cluster.view(), &all_nodes(), &now).to_string();
        let expected = "assign nodes a 10.244.0.0/24\nassign nodes c 10.244.2.0/24\nassign nodes d 10.244.3.0/24\n";
        assert!(text.starts_with(expected), "{text}");
        assert!(text.contains("event nodes e Warning CIDRNotAvailable"), "{text}");

        cluster.step(&ipam, &all_nodes());
        cluster.remove(&Key::new(&NODES, "", "c"));
        cluster.step(&ipam, &all_nodes());
        let assigned = cluster.json(&Key::new(&NODES, "", "e"));
        assert_eq!(assigned["spec"]["podCIDR"], "10.244.2.0/24");
    }

    #[test]
    fn assigning_a_cidr_decodes_no_other_node() {
        let mut cluster = Cluster::default();
        let ipam = NodeIpam::new(&[("10.244.0.0/22".parse().unwrap(), 24)]);
        let other = cluster.put(node("a", Some("10.244.0.0/24")));
        cluster.put(node("b", None));
        let now = cluster.now();
        assert_eq!(ipam.plan(&cluster.view(), &all_nodes(), &now).to_string(), "assign nodes b 10.244.1.0/24\n");
        assert!(!was_decoded::<Node>(&other));
    }

    /// The assignments that a comparison of every subnet with every node gives.
    fn assignments_by_scan(view: &View, cluster_cidr: IpNet) -> Vec<(Key, Vec<String>)> {
        let taken: Vec<&IpNet> = view.list(&NODES, None).flat_map(|node| &NodeSummary::of(node).pod_cidrs).collect();
        let is_free = |subnet: &IpNet| !taken.iter().any(|cidr| cidr.contains(subnet) || subnet.contains(*cidr));

        let waiting = view.list(&NODES, None).filter(|node| needs_cidr(node));
        let free = cluster_cidr.subnets(24).unwrap().filter(is_free);
        waiting.zip(free).map(|(node, subnet)| (node.key.clone(), vec![subnet.to_string()])).collect()
    }

    fn assignments(plan: &Plan) -> Vec<(Key, Vec<String>)> {
        let assignments = plan.actions().filter_map(|action| match action {
            Action::AssignPodCidr { node, cidrs, .. } => Some((node.clone(), cidrs.clone())),
            _ => None,
        });
        assignments.collect()
    }

    proptest! {
        /// Manual CIDRs overlap, have other sizes and host bits, and lie outside the cluster's. Plans also see older
        /// Views, a compacted history and a new leader.
        #[test]
        fn assignments_match_a_scan(steps in prop::collection::vec((0..12_usize, 0..8_usize, 6..18_u8, 0..4_usize), 1..80)) {
            let cluster_cidr: IpNet = "10.244.8.0/21".parse().unwrap();
            let mut cluster = Cluster::default();
            let mut ipam = NodeIpam::new(&[(cluster_cidr, 24)]);
            let mut views = Vec::new();

            for (operation, number, subnet, variant) in steps {
                views.push(cluster.view());
                let name = number.to_string();

                match operation {
                    0 | 1 => cluster.remove(&Key::new(&NODES, "", &name)),
                    2 | 3 => {
                        cluster.put(node(&name, None));
                    }
                    4 | 5 => {
                        let cidr = format!("10.244.{subnet}.{}", ["0/24", "7/24", "128/25", "0/23"][variant]);
                        cluster.put(node(&name, Some(&cidr)));
                    }
                    6 => cluster.compact(&NODES),
                    7 if variant == 0 => ipam = NodeIpam::new(&[(cluster_cidr, 24)]),
                    8 => {
                        cluster.step(&ipam, &all_nodes());
                    }
                    _ => {
                        let view = &views[(views.len() - 1).saturating_sub(variant / 2 * 3)];
                        let plan = ipam.plan(view, &all_nodes(), &cluster.now());
                        prop_assert_eq!(assignments(&plan), assignments_by_scan(view, cluster_cidr));
                    }
                }
            }
        }
    }
}
