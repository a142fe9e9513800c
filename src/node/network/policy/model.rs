//! Model of the policy rule set: chains, the sets that they look up, and changes to them.

use crate::interface::Protocol;
use crate::interface::policy::SetMember;
use crate::policy::ranges::Range;
use std::net::IpAddr;

/// Which pod's policies apply to a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// The destination pod's.
    Ingress,
    /// The source pod's.
    Egress,
}

/// A set in which an address or port is looked up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lookup {
    /// Pods' addresses, by the name of their set.
    Pods(String),
    /// Pods' addresses with protocol and port, by the name of their set.
    Endpoints(String),
    /// Ranges of addresses.
    Blocks(Vec<Range>),
    /// Ranges of ports.
    Ports(Vec<Range>),
}

/// Allows the connections that match all fields. `None` matches anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AllowMatch {
    /// The set that contains the peer's address.
    pub peer: Option<Lookup>,
    pub protocol: Option<Protocol>,
    /// The set that contains the destination port or, for endpoint sets, the address, protocol and port.
    pub port: Option<Lookup>,
}

/// The traffic allowed for pods with the same policies. Everything else is dropped.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Chain {
    pub direction: Direction,
    /// Tried in order.
    pub allows: Vec<AllowMatch>,
}

impl Chain {
    /// The sets that the chain references, once per reference.
    pub fn lookups(&self) -> impl Iterator<Item = &Lookup> {
        self.allows.iter().flat_map(|allow| allow.peer.iter().chain(&allow.port))
    }
}

/// One change to the kernel's table. Sets and chains are identified by ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates a set with its members.
    AddSet(u32, Lookup, Vec<SetMember>),
    DeleteSet(u32, Lookup),
    AddKey(u32, SetMember),
    DeleteKey(u32, SetMember),
    /// Creates a chain. The IDs are those of its sets, in the order of [`Chain::lookups`].
    AddChain(u32, Chain, Vec<u32>),
    DeleteChain(u32, Direction),
    /// Lets an isolated pod reach itself.
    AddSelf(IpAddr),
    DeleteSelf(IpAddr),
    /// Sends this address's packets through a chain.
    AddBinding(Direction, IpAddr, u32),
    DeleteBinding(Direction, IpAddr),
}

/// Changes in three transactions. A packet may look up its pod before a commit and traverse the pod's chain after it,
/// so chains must exist before they are bound and remain for a while after they are unbound.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StagedChanges {
    /// New chains and sets, and changes to set members.
    pub prepare: Vec<Change>,
    /// Changes to the bindings.
    pub switch: Vec<Change>,
    /// Removal of unreferenced chains and sets.
    pub cleanup: Vec<Change>,
}
