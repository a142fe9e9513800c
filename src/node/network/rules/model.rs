//! Model of the Service rule set: the desired contents of the kernel's maps.

use crate::interface::Protocol;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A destination that clients connect to: a Service address and port, or a node port on every local address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Frontend {
    /// `None` for node ports.
    pub address: Option<IpAddr>,
    pub protocol: Protocol,
    pub port: u16,
}

/// Where the client is. Matters only with `externalTrafficPolicy: Local`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    /// All clients or, if the frontend also has an `Outside` target, pods and this host.
    Inside,
    /// Clients from outside the cluster.
    Outside,
}

/// A chain that picks one of `count` endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Balancer {
    /// For node ports: the endpoints' key has no address.
    pub node_port: bool,
    /// Marks connections from outside the cluster for masquerade.
    pub mark: bool,
    /// Session affinity timeout, in seconds.
    pub affinity: Option<u32>,
    /// Chooses among the node's own endpoints.
    pub local: bool,
    /// Number of endpoints, at least 1.
    pub count: u32,
}

/// The action for a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// Forward it to an endpoint.
    Balance(Balancer),
    /// Drop it: a traffic policy restricts it to this node, which has no endpoint.
    Drop,
    /// Reject it: the Service has no endpoints.
    Reject,
}

/// A key of the endpoint map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot {
    pub frontend: Frontend,
    /// 0 and up for all endpoints, [`LOCAL_BASE`] and up for the node's own.
    pub index: u32,
}

/// Where the node's own endpoints begin in the index.
pub const LOCAL_BASE: u32 = 1 << 20;

impl Balancer {
    /// The first slot index that the balancer picks from.
    pub fn base_index(&self) -> u32 {
        if self.local { LOCAL_BASE } else { 0 }
    }

    pub fn chain_name(&self) -> String {
        let mut name = String::from(if self.node_port { "np" } else { "lb" });
        if self.mark {
            name.push_str("-ext");
        }
        if self.local {
            name.push_str("-local");
        }
        if let Some(seconds) = self.affinity {
            name.push_str(&format!("-aff{seconds}"));
        }
        format!("{name}-{}", self.count)
    }
}

/// The client CIDRs that may reach a frontend. Others are dropped.
pub type SourceRanges = Arc<BTreeSet<IpNet>>;

/// An element of a set that is keyed by address alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AddressEntry {
    /// A local endpoint, whose connections to itself are masqueraded.
    Hairpin(IpAddr),
    /// An address on which only Service ports are served; untranslated traffic is rejected. Otherwise a load balancer
    /// IP would expose the announcing host's own services, and a ClusterIP from an additional ServiceCIDR would be
    /// routed out of the cluster.
    Served(IpAddr),
}

/// The elements of the maps and sets for some or all services.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ruleset {
    /// The target of each frontend.
    pub targets: BTreeMap<(Frontend, Side), Target>,
    /// Endpoints by index.
    pub slots: BTreeMap<Slot, SocketAddr>,
    /// The `choices` map: endpoints by index, from which a new client of a frontend with session affinity gets one.
    pub choices: BTreeMap<Slot, SocketAddr>,
    /// The `pins` map: the endpoints to which a client may stay bound by session affinity.
    pub pins: BTreeSet<(Frontend, SocketAddr)>,
    /// Frontends that are restricted to source ranges.
    pub source_ranges: BTreeMap<Frontend, SourceRanges>,
    pub members: BTreeSet<AddressEntry>,
}

impl Ruleset {
    /// The chains that the targets reference.
    pub fn balancers(&self) -> BTreeSet<Balancer> {
        let balancers = self.targets.values().filter_map(|target| match target {
            Target::Balance(balancer) => Some(*balancer),
            Target::Drop | Target::Reject => None,
        });
        balancers.collect()
    }

    pub fn frontends(&self) -> BTreeSet<Frontend> {
        self.targets.keys().map(|(frontend, _)| *frontend).collect()
    }

    /// Removes everything that belongs to frontends for which `keep` is false.
    pub fn retain_frontends(&mut self, keep: impl Fn(&Frontend) -> bool) {
        self.targets.retain(|(frontend, _), _| keep(frontend));
        self.slots.retain(|slot, _| keep(&slot.frontend));
        self.choices.retain(|slot, _| keep(&slot.frontend));
        self.pins.retain(|(frontend, _)| keep(frontend));
        self.source_ranges.retain(|frontend, _| keep(frontend));
    }

    /// Adds everything of another rule set.
    pub fn merge(&mut self, other: &Self) {
        self.targets.extend(other.targets.iter().map(|(k, v)| (*k, *v)));
        self.slots.extend(other.slots.iter().map(|(k, v)| (*k, *v)));
        self.choices.extend(other.choices.iter().map(|(k, v)| (*k, *v)));
        self.pins.extend(other.pins.iter().copied());
        self.source_ranges.extend(other.source_ranges.iter().map(|(k, v)| (*k, v.clone())));
        self.members.extend(other.members.iter().copied());
    }
}
