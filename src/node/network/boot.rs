//! Keeps packets for pods and Services off the default route from before a host's network is up.
//!
//! A kernel that has just booted answers the connections of its previous boot with TCP resets, and may forward packets
//! for its former pods. Only the configuration is available this early. The agent or master later replaces these routes.

use crate::interface::NetworkError;
use crate::links::{Namespace, RouteConn};
use ipnet::IpNet;
use raftsman_api::backend::Backend;
use raftsman_config::{BackendName, HostConfig};
use std::path::PathBuf;

/// Adds blackhole routes for the configured ranges. `None` means the process's own network namespace.
///
/// # Errors
/// The kernel rejects a request.
pub async fn add_blackholes(config: &HostConfig, netns: Option<PathBuf>) -> Result<(), NetworkError> {
    let conn = RouteConn::open(&Namespace::new(netns)).await?;

    conn.add_boot_blackholes(&ranges(config)).await
}

fn ranges(config: &HostConfig) -> Vec<IpNet> {
    // Such a host shares its machine's routes with others.
    if config.address.is_loopback() {
        return Vec::new();
    }

    let mut ranges: Vec<IpNet> = config.network.service_cidr.iter().map(IpNet::trunc).collect();
    if Backend::resolve(&config.network, None).name != BackendName::Cloud {
        ranges.extend(config.network.pod_cidr.iter().map(IpNet::trunc));
    }

    let mut hosts = vec![config.address];
    hosts.extend(config.second_address);
    hosts.extend(config.vip);
    hosts.extend(config.masters.iter().map(|master| master.address));

    // A host inside a range may be reachable only by the default route.
    ranges.retain(|range| !hosts.iter().any(|host| range.contains(host)));

    ranges
}
