//! Troubleshooting advice: the traffic that each network backend needs between nodes.

use crate::check::plan::Node;
use raftsman_config::BackendName;
use std::collections::BTreeSet;

/// One line for each backend that the nodes use.
pub(super) fn advice(nodes: &[Node]) -> String {
    let used: BTreeSet<BackendName> = nodes.iter().flat_map(|node| &node.reach.sends).copied().collect();
    used.into_iter().map(|backend| format!("        {backend}: {}\n", requirements(backend))).collect()
}

fn requirements(backend: BackendName) -> &'static str {
    match backend {
        BackendName::HostGw => {
            "`ip route` on each node must show the other's pod CIDR via the other's address. Hosts must share a layer 2 network that does not drop packets with pod addresses (in clouds, disable the source/destination check); otherwise, set network.backend to vxlan."
        }
        BackendName::Vxlan => {
            "UDP packets to port 8472, or network.overlay.vxlanPort, must pass between the nodes' addresses, both ways."
        }
        BackendName::Wireguard => {
            "UDP packets to port 51820, or network.overlay.wireguardPort, must pass between the nodes' addresses, both ways."
        }
        BackendName::Tunnel => {
            "UDP packets to port 51821, or network.overlay.tunnelPort, must pass between the nodes' addresses, both ways."
        }
        BackendName::Cloud => {
            "the cloud's route table must have a route to each node's pod CIDR, and its source/destination check must be disabled for the nodes. The leader's log shows what could not be configured."
        }
    }
}
