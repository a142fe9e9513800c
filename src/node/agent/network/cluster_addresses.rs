//! Tells the cluster's own addresses from external ones.

use crate::host_addresses;
use ipnet::IpNet;
use parking_lot::RwLock;
use raftsman_config::{NetworkConfig, PerFamily};
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The addresses of the cluster's pods, Services and hosts, and of the pods of the federation's other clusters.
pub struct ClusterAddresses {
    pod_cidr: PerFamily<IpNet>,
    service_cidr: PerFamily<IpNet>,
    /// Every known address of a host.
    host_ips: RwLock<BTreeSet<IpAddr>>,
    cache: Arc<RwLock<ObjectCache>>,
}

impl ClusterAddresses {
    pub fn new(config: &NetworkConfig, cache: Arc<RwLock<ObjectCache>>) -> Self {
        Self { pod_cidr: config.pod_cidr, service_cidr: config.service_cidr, host_ips: RwLock::default(), cache }
    }

    pub(super) fn set_host_ips(&self, ips: BTreeSet<IpAddr>) {
        *self.host_ips.write() = ips;
    }

    pub fn contains(&self, ip: IpAddr) -> bool {
        if self.pod_cidr.contains(&ip)
            || self.service_cidr.contains(&ip)
            || host_addresses::own().contains(&ip)
            || self.host_ips.read().contains(&ip)
        {
            return true;
        }

        let cache = self.cache.read();
        cache.service_cidrs().any(|(_, range)| range.contains(&ip))
            || cache.cluster_networks().any(|(_, remote)| remote.pod_cidrs.iter().any(|range| range.contains(&ip)))
    }
}
