//! The path to one peer node, as plain values.

use crate::interface::{IpFamily, PeerNode};
use crate::rules::FamilyConfig;
use ipnet::IpNet;
use raftsman_api::backend::PublicKey;
use std::fmt::{self, Display, Formatter};
use std::net::{IpAddr, SocketAddr};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerRoute {
    pub destination: IpNet,
    /// `None` routes directly through the backend's interface.
    pub gateway: Option<IpAddr>,
    /// Source address of the host's own traffic.
    pub source: IpAddr,
    /// Applies only to traffic from this host's pods.
    pub pod_traffic_only: bool,
}

impl PeerRoute {
    /// A route to a peer's pods.
    pub fn new(config: &FamilyConfig, destination: IpNet, gateway: Option<IpAddr>) -> Self {
        Self { destination, gateway, source: config.node_ip, pod_traffic_only: false }
    }

    /// A route from local pods to a peer's node address, because the underlay may not route pod addresses.
    pub fn to_node(config: &FamilyConfig, node: IpAddr, gateway: Option<IpAddr>) -> Self {
        Self { destination: node.into(), gateway, source: config.node_ip, pod_traffic_only: true }
    }
}

impl Display for PeerRoute {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.destination)?;
        self.gateway.iter().try_for_each(|gateway| write!(f, " by {gateway}"))?;
        write!(f, " from {}{}", self.source, if self.pod_traffic_only { " for pods" } else { "" })
    }
}

/// A peer on the VXLAN overlay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Neighbour {
    /// The peer's overlay addresses, one per IP family.
    pub gateways: [Option<IpAddr>; 2],
    /// The peer's overlay MAC address.
    pub mac: [u8; 6],
    /// The peer's underlay address.
    pub node: IpAddr,
}

/// A peer of an encrypting backend.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct EncryptedPeer {
    pub key: PublicKey,
    pub endpoint: SocketAddr,
    /// Only these CIDRs are sent to the peer or accepted from it.
    pub allowed_ips: Vec<IpNet>,
}

/// Everything needed to reach one peer's pods.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerPath {
    pub routes: Vec<PeerRoute>,
    /// For VXLAN.
    pub neighbour: Option<Neighbour>,
    /// For the encrypting backends.
    pub encrypted_peer: Option<EncryptedPeer>,
}

impl PeerNode {
    pub(super) fn pod_cidr(&self, family: IpFamily) -> Option<IpNet> {
        self.pod_cidrs.iter().find(|range| IpFamily::of_cidr(**range) == family).map(IpNet::trunc)
    }

    pub(super) fn ip(&self, family: IpFamily) -> Option<IpAddr> {
        self.ips.iter().copied().find(|ip| IpFamily::of(*ip) == family)
    }
}
