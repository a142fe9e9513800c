//! Why a Service gets no load balancer IP from the pools. The texts appear in Events.

use super::allocator::IpFamily;
use raftsman_api::load_balancer::SHARING_ANNOTATION;
use std::net::{AddrParseError, IpAddr};

#[derive(Debug, thiserror::Error)]
pub(super) enum AllocationError {
    #[error("{text:?} is not a valid IP address")]
    InvalidAddress { text: String, source: AddrParseError },
    #[error("address {ip} is not in any pool (network.loadBalancer.pools)")]
    OutsidePools { ip: IpAddr },
    #[error("there is no pool {pool:?} with {family} addresses (network.loadBalancer.pools)")]
    UnknownPool { pool: String, family: IpFamily },
    #[error(
        "no {family} load balancer addresses are configured: set network.loadBalancer.pools in the masters' configuration"
    )]
    NoPools { family: IpFamily },
    #[error("all {family} addresses of {} are taken", .ranges.join(", "))]
    Exhausted { family: IpFamily, ranges: Vec<String> },
    /// The address is still reserved for a Service that cannot be read.
    #[error("address {ip} is in use by Service {namespace}/{name}")]
    Reserved { ip: IpAddr, namespace: String, name: String },
    #[error("address {ip} is in use by Service {namespace}/{name}, and {source}")]
    NotShareable { ip: IpAddr, namespace: String, name: String, source: SharingConflict },
}

/// Why two Services cannot share an address.
#[derive(Debug, thiserror::Error)]
pub(super) enum SharingConflict {
    #[error("only Services of one namespace with the same annotation {} share an address", SHARING_ANNOTATION)]
    DifferentKey,
    #[error("both Services use {protocol} port {port}")]
    SamePort { protocol: String, port: i32 },
    #[error("sharing it needs the same externalTrafficPolicy, and with Local the same selector")]
    TrafficPolicy,
}
