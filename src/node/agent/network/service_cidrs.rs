//! Selects the additional ServiceCIDRs in which the node rejects unallocated addresses.
//!
//! A range that overlaps addresses in use is left out entirely, because it probably also contains routers, DNS servers
//! and future hosts, which the node does not know.

use super::ReconcilerContext;
use super::reserved::Reserved;
use ipnet::IpNet;
use raftsman_api::federation::overlaps;
use raftsman_config::NetworkConfig;
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeSet;

/// Keeps the network's additional ServiceCIDRs in sync with the cache.
#[derive(Default)]
pub struct ServiceCidrs {
    in_sync: bool,
    /// Why ranges are left out, as last reported.
    problems: Vec<String>,
}

impl ServiceCidrs {
    /// Call it when the ServiceCIDRs or the addresses in use may have changed.
    pub fn mark_dirty(&mut self) {
        self.in_sync = false;
    }

    /// Returns `false` if it must be retried.
    pub async fn sync(&mut self, context: &ReconcilerContext, reserved: &Reserved) -> bool {
        if self.in_sync {
            return true;
        }

        let selection = select(&context.cache.read(), &context.config.network, reserved);
        for problem in selection.problems.iter().filter(|problem| !self.problems.contains(problem)) {
            context.events.node_warning("ServiceCIDROverlap", problem.clone());
        }
        self.problems = selection.problems;

        let cidrs: Vec<IpNet> = selection.cidrs.into_iter().collect();
        match context.network.set_service_cidrs(&cidrs).await {
            Ok(()) => self.in_sync = true,
            Err(error) => tracing::error!(%error, "failed to program the rules for additional ServiceCIDRs"),
        }

        self.in_sync
    }
}

#[derive(Default)]
struct Selection {
    cidrs: BTreeSet<IpNet>,
    problems: Vec<String>,
}

fn select(cache: &ObjectCache, network: &NetworkConfig, reserved: &Reserved) -> Selection {
    let mut selection = Selection::default();

    for (name, cidr) in cache.service_cidrs() {
        if network.service_cidr.iter().any(|configured| configured.contains(&cidr)) {
            continue;
        }

        if let Some(conflict) = find_conflict(cidr, cache, network, reserved) {
            selection.problems.push(format!(
                "ServiceCIDR {name}: {cidr} overlaps {conflict}, so its unallocated addresses are not rejected. \
                 Replace it with an unused range."
            ));
        } else {
            selection.cidrs.insert(cidr);
        }
    }

    selection
}

/// Describes something in `cidr` that must stay reachable.
fn find_conflict(cidr: IpNet, cache: &ObjectCache, network: &NetworkConfig, reserved: &Reserved) -> Option<String> {
    if let Some(ip) = reserved.host_ip_in(cidr) {
        return Some(format!("the host address {ip}"));
    }

    if let Some(pods) = network.pod_cidr.iter().find(|pods| overlaps(pods, &cidr)) {
        return Some(format!("the pod CIDR {pods}"));
    }

    if let Some((ip, _)) = cache.announcers().range(cidr.network()..=cidr.broadcast()).next() {
        return Some(format!("the load balancer IP {ip}"));
    }

    let (cluster, _) = cache.cluster_networks().find(|(_, remote)| {
        remote.pod_cidrs.iter().any(|pods| overlaps(pods, &cidr))
            || remote.nodes.iter().any(|node| cidr.contains(&node.address))
    })?;

    Some(format!("the pods or nodes of cluster {cluster}"))
}
