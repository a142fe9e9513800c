//! Describes the pod traffic that a third-party firewall drops, and the remedy.

use super::join;
use ipnet::IpNet;
use std::net::IpAddr;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", join(.dropped, "; "))]
pub struct Blockage {
    pub dropped: Vec<DroppedTraffic>,
}

/// `suspects` are the chains that are most likely to drop it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DroppedTraffic {
    #[error(
        "this host's firewall drops the packets that it forwards for pods ({}): let it accept forwarded packets from \
         and to {}",
        .suspects.join(", "),
        join(.cluster_cidrs, ", ")
    )]
    Forwarded { suspects: Vec<String>, cluster_cidrs: Vec<IpNet> },
    #[error(
        "this host's firewall drops the DNS queries of pods ({}): let it accept UDP and TCP port 53 from {} to \
         {resolver}",
        .suspects.join(", "),
        join(.cluster_cidrs, ", ")
    )]
    Dns { suspects: Vec<String>, cluster_cidrs: Vec<IpNet>, resolver: IpAddr },
}
