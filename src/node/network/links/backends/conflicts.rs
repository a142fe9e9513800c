//! Gives an address, pod CIDR or key that several nodes have to only one of them.
//!
//! The kernel has one route to a destination, so a plan with two would replace it at every pass. The other node loses
//! only what is contested: a node that reports another's address must not cut off that one's pods.

use super::{Neighbour, PeerPath};
use ipnet::IpNet;
use raftsman_api::backend::PublicKey;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

/// Two nodes need the same route, overlay address or key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Conflict {
    pub winner: String,
    pub loser: String,
}

#[derive(PartialEq, Eq, Hash)]
enum Resource {
    Destination(IpNet),
    Gateway(IpAddr),
    Mac([u8; 6]),
    Key(PublicKey),
}

/// A resource belongs to the first node that needs it.
#[derive(Default)]
pub(super) struct Owners<'a> {
    owners: HashMap<Resource, &'a str>,
    pub conflicts: BTreeSet<Conflict>,
}

impl<'a> Owners<'a> {
    /// The path to `node`, without what belongs to other nodes.
    pub fn restrict(&mut self, node: &'a str, mut path: PeerPath) -> PeerPath {
        path.routes.retain(|hop| self.acquire(node, Resource::Destination(hop.destination)));

        path.neighbour = path.neighbour.filter(|neighbour| self.acquire(node, Resource::Mac(neighbour.mac)));
        if let Some(Neighbour { gateways, .. }) = &mut path.neighbour {
            *gateways = gateways.map(|gateway| gateway.filter(|ip| self.acquire(node, Resource::Gateway(*ip))));
        }

        path.encrypted_peer = path.encrypted_peer.filter(|peer| self.acquire(node, Resource::Key(peer.key)));
        if let Some(peer) = &mut path.encrypted_peer {
            peer.allowed_ips.retain(|range| self.acquire(node, Resource::Destination(*range)));
        }

        path
    }

    /// Whether the resource belongs to `node`.
    fn acquire(&mut self, node: &'a str, resource: Resource) -> bool {
        let owner = *self.owners.entry(resource).or_insert(node);
        if owner != node {
            self.conflicts.insert(Conflict { winner: owner.to_owned(), loser: node.to_owned() });
        }

        owner == node
    }
}
