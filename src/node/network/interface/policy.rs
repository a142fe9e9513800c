//! Desired NetworkPolicy state of one node, as plain values.

use crate::interface::Protocol;
use ipnet::IpNet;
use std::net::IpAddr;
use std::sync::Arc;

/// Host processes with this group ID work for a pod, so ingress policies apply to them.
pub const CONFINED_GID: u32 = 65520;

/// The traffic allowed between a pod and any peer other than its own node. `None` allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Isolation {
    pub ingress: Option<Vec<AllowRule>>,
    pub egress: Option<Vec<AllowRule>>,
    /// The pod's namespace, if that is a tenant. Its pods cannot reach the hosts' services, and share one set of limits.
    pub tenant: Option<String>,
}

/// A rule that allows connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowRule {
    /// Matches any of these peers. Empty matches all peers.
    pub peers: Vec<Peer>,
    /// Destination ports.
    pub ports: Ports,
}

/// The other side of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// The addresses in the named [`AddressSet`].
    Pods(String),
    /// An `ipBlock`: a CIDR with exceptions.
    Block { cidr: IpNet, except: Vec<IpNet> },
}

/// Ports of a connection's destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ports {
    /// Every port of every protocol.
    All,
    /// Any of these inclusive port ranges.
    Any(Vec<(Protocol, u16, u16)>),
    /// The address, protocol and port are in the named [`AddressSet`].
    Endpoints(String),
}

/// A set element: an address, optionally with a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SetMember {
    pub ip: IpAddr,
    /// Present only in endpoint sets.
    pub port: Option<(Protocol, u16)>,
}

/// One slice of a named set; the set is the union of its slices. Sets and pods may arrive in any order: a set that has
/// not arrived yet is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressSet {
    /// The name of the set.
    pub set: String,
    pub members: Vec<SetMember>,
}

/// A full or incremental update of the NetworkPolicy state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyUpdate {
    /// This is the complete state. Entries that are not listed are removed.
    pub is_full: bool,
    /// Set slices, keyed by the slice's own name. `None` means deleted.
    pub addresses: Vec<(String, Option<Arc<AddressSet>>)>,
    /// Keyed by pod UID. `None` means the pod is no longer known; its isolation stays until it is detached.
    pub pods: Vec<(String, Option<Arc<Isolation>>)>,
}

impl PolicyUpdate {
    pub fn is_empty(&self) -> bool {
        !self.is_full && self.addresses.is_empty() && self.pods.is_empty()
    }
}
