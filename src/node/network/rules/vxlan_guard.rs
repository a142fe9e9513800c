//! Keeps pods from sending to the VXLAN port of any node.
//!
//! VXLAN has no authentication, so the sender chooses the inner source address, on which NetworkPolicies rely. The
//! rules run after DNAT, and so also cover a Service that leads to the port. They do not match on the VNI, because they
//! see only the first datagram of a segmentation offload batch.

use crate::interface::Protocol;
use crate::links::backends::DEVICE_PREFIX;
use crate::nft::{BaseChain, Expr, Hook, Op, Verdict};
use crate::rules::family_config::FamilyConfig;
use crate::rules::parts::{arrives_on, destination_not_in, source_in, to_port};

/// The chains that protect `port`. There are none if the node does not use VXLAN.
pub fn ops(config: &FamilyConfig, pod_prefix: &str, port: Option<u16>) -> Vec<Op> {
    let Some(port) = port else { return Vec::new() };

    let mut to_this_host = vec![arrives_on(pod_prefix), arrives_on(DEVICE_PREFIX)];
    // If the cluster CIDR includes the nodes' network, this condition would match the nodes' own packets.
    if !config.cluster_cidr.contains(&config.node_ip) {
        to_this_host.push(source_in(config.cluster_cidr));
    }

    // After masquerading, the receiver could not tell these packets from this node's own.
    let to_other_hosts = vec![[arrives_on(pod_prefix), destination_not_in(config.cluster_cidr)].concat()];
    let chains = [("vxlan-input", Hook::Input, to_this_host), ("vxlan-forward", Hook::Forward, to_other_hosts)];

    let mut ops = Vec::new();
    for (chain, hook, conditions) in chains {
        let base = BaseChain { kind: "filter", hook, priority: 0 };
        ops.push(Op::AddChain { name: chain.to_owned(), base: Some(base) });

        for condition in conditions {
            let exprs =
                [to_port(Protocol::Udp, port), condition, vec![Expr::Counter, Expr::Verdict(Verdict::Drop)]].concat();
            ops.push(Op::AddRule { chain: chain.to_owned(), exprs });
        }
    }

    ops
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::IpFamily;

    #[test]
    fn the_source_rule_is_omitted_if_it_would_match_nodes() {
        for (cluster_cidr, expected) in [("10.244.0.0/16", true), ("10.0.0.0/8", false)] {
            let config = FamilyConfig {
                family: IpFamily::V4,
                node_ip: "10.89.0.21".parse().unwrap(),
                pod_cidr: "10.244.1.0/24".parse().unwrap(),
                cluster_cidr: cluster_cidr.parse().unwrap(),
                service_cidr: "172.20.0.0/16".parse().unwrap(),
                resolver: None,
            };
            let source = source_in(config.cluster_cidr);

            let has_source_rule = ops(&config, "rm", Some(8472)).iter().any(|op| match op {
                Op::AddRule { exprs, .. } => exprs.windows(source.len()).any(|part| part == source.as_slice()),
                _ => false,
            });

            assert_eq!(has_source_rule, expected, "{cluster_cidr}");
        }
    }
}
