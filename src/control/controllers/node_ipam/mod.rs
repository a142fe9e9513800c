//! Node IPAM controller: allocates each node its pod CIDRs from the cluster CIDRs.
//!
//! Mirrors Kubernetes' `pkg/controller/nodeipam/ipam/range_allocator.go`.

use crate::NodeSummary;
use crate::simulation::is_simulated;
use ipnet::IpNet;
use raftsman_reconciler::objects::{self, NODES};
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Assigns `spec.podCIDRs`.
pub struct NodeIpam {
    /// One CIDR, or one per IP family.
    ranges: Vec<ClusterCidr>,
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
        let mut plan = Plan::none();
        let pending: Vec<_> = view.list(&NODES, None).filter(|node| needs_cidr(node) && !node.meta.deleting).collect();
        if pending.is_empty() {
            return plan;
        }

        let taken: HashSet<IpNet> =
            view.list(&NODES, None).flat_map(|node| &NodeSummary::of(node).pod_cidrs).copied().collect();
        let mut free: Vec<_> = self.ranges.iter().map(|range| (range, range.free_subnets(&taken))).collect();

        for object in pending {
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

impl NodeIpam {
    /// Takes each cluster CIDR with the prefix length of a node's subnet.
    pub fn new(ranges: &[(IpNet, u8)]) -> Self {
        Self {
            ranges: ranges.iter().map(|(cluster, prefix)| ClusterCidr { cluster: *cluster, prefix: *prefix }).collect(),
        }
    }
}

impl ClusterCidr {
    /// The subnets that overlap nothing in `taken`, in order. Manually assigned CIDRs may have other sizes; a wider one
    /// is skipped in one step, however many subnets it contains.
    fn free_subnets(&self, taken: &HashSet<IpNet>) -> impl Iterator<Item = IpNet> {
        let other_sizes: Vec<&IpNet> = taken.iter().filter(|range| range.prefix_len() != self.prefix).collect();
        let fits = self.prefix >= self.cluster.prefix_len();
        let mut next = fits.then(|| to_u128(self.cluster.network()));
        let last = to_u128(self.cluster.broadcast());

        std::iter::from_fn(move || {
            loop {
                let start = next.filter(|start| *start <= last)?;
                let subnet = IpNet::new(from_u128(start, self.cluster.network()), self.prefix).ok()?;

                let covering_end = other_sizes
                    .iter()
                    .filter(|range| range.contains(&subnet))
                    .map(|range| to_u128(range.broadcast()))
                    .max();
                next = covering_end.unwrap_or_else(|| to_u128(subnet.broadcast())).checked_add(1);

                if covering_end.is_none()
                    && !taken.contains(&subnet)
                    && !other_sizes.iter().any(|range| subnet.contains(*range))
                {
                    return Some(subnet);
                }
            }
        })
    }
}

fn to_u128(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

/// Converts a number to an address of the same IP family as `family`.
fn from_u128(to_u128: u128, family: IpAddr) -> IpAddr {
    match (family, u32::try_from(to_u128)) {
        (IpAddr::V4(_), Ok(to_u128)) => Ipv4Addr::from(to_u128).into(),
        _ => Ipv6Addr::from(to_u128).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Node;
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
}
