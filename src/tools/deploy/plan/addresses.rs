//! Checks the `vip` and the pool addresses that the cluster does not have yet.

use super::Facts;
use crate::problem::Problem;
use raftsman_config::{ClusterFile, HostConfig, Role};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// More could overflow a host's neighbor table. The last address of a range is checked as well.
const MAX_CHECKED_PER_RANGE: u128 = 256;

/// An address that the cluster is about to announce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClaimedAddress {
    pub address: IpAddr,
    /// Of the hosts that announce it.
    role: Role,
}

impl ClaimedAddress {
    fn setting(&self) -> &'static str {
        match self.role {
            Role::Master => "vip",
            Role::Node => "network.loadBalancer",
        }
    }

    pub fn in_use(&self, host: &str, owner: &str) -> Problem {
        Problem::new(
            host,
            format!("{}: {} belongs to {owner}", self.setting(), self.address),
            "Choose an unused address.",
        )
    }

    fn outside(&self, host: &str) -> Problem {
        let cause = format!("{}: {} is in none of this host's networks", self.setting(), self.address);

        Problem::new(host, cause, "Correct the address, or set network.addressHook for a provider's floating address.")
    }
}

/// The addresses that each host must look for in its network.
pub fn address_probes(file: &ClusterFile, facts: &Facts) -> Result<BTreeMap<String, Vec<ClaimedAddress>>, Problem> {
    let mut probes: BTreeMap<String, Vec<ClaimedAddress>> = BTreeMap::new();

    // A provider's floating address lies in no host's network, and may be configured on all of them.
    if file.network.address_hook.is_some() {
        return Ok(probes);
    }

    for claim in new_claims(file, facts) {
        if let Some((name, _)) = facts.iter().find(|(_, host)| host.addresses.contains(&claim.address)) {
            return Err(claim.in_use(name, "this host"));
        }

        let announcers = file.hosts.iter().filter(|host| host.roles.contains(&claim.role));
        let (inside, outside): (Vec<_>, Vec<_>) = announcers
            .filter_map(|host| facts.get_key_value(&host.name))
            .partition(|(_, host)| host.networks.iter().any(|network| network.contains(&claim.address)));

        // Any master may lead, so all need the vip's network. A pool may be routed to the nodes.
        if let Some((name, _)) = outside.first().filter(|_| claim.role == Role::Master) {
            return Err(claim.outside(name));
        }
        if let Some(&(name, _)) = inside.first() {
            probes.entry(name.clone()).or_default().push(claim);
        }
    }

    Ok(probes)
}

/// A mistyped pool cannot be told from one that a router sends to the nodes.
pub fn routed_pool_warning(file: &ClusterFile, facts: &Facts) -> Option<String> {
    if file.network.address_hook.is_some() {
        return None;
    }

    let nodes = file.hosts.iter().filter(|host| host.roles.contains(&Role::Node));
    let networks: Vec<_> = nodes.filter_map(|host| facts.get(&host.name)).flat_map(|host| &host.networks).collect();
    let outside = new_claims(file, facts)
        .into_iter()
        .find(|claim| claim.role == Role::Node && !networks.iter().any(|network| network.contains(&claim.address)))?;

    Some(format!(
        "network.loadBalancer: {} is in no node's network; correct the pool, or route it to the nodes",
        outside.address
    ))
}

fn new_claims(file: &ClusterFile, facts: &Facts) -> Vec<ClaimedAddress> {
    let mut claims = Vec::from_iter(file.vip.map(|address| ClaimedAddress { address, role: Role::Master }));
    for range in file.network.load_balancer.pools.iter().flat_map(|pool| &pool.addresses) {
        let last = range.size() - 1;
        let addresses = (0..last.min(MAX_CHECKED_PER_RANGE)).chain([last]).filter_map(|index| range.nth(index));

        claims.extend(addresses.map(|address| ClaimedAddress { address, role: Role::Node }));
    }

    let configs: Vec<&HostConfig> = facts.values().filter_map(|host| host.config.as_ref()).collect();
    claims.retain(|claim| {
        !configs.iter().any(|config| match claim.role {
            Role::Master => config.vip == Some(claim.address),
            Role::Node => config.network.load_balancer.range_containing(claim.address).is_some(),
        })
    });

    claims
}
