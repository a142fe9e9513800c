//! Tells whether the paths to some peers can change without a look at the others.

use super::{PeerPath, Plan};
use raftsman_api::backend::PublicKey;
use std::collections::HashSet;
use std::net::IpAddr;

/// What the kernel or the tunnel can have for only one peer.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Claim {
    /// The first address of a route's destination, by which the tunnel looks its peers up.
    Destination(IpAddr),
    Gateway(IpAddr),
    Mac([u8; 6]),
    Key(PublicKey),
}

/// What the peers claim, while no two claim the same. Otherwise, removing one could remove what another needs.
#[derive(Debug, Default)]
pub struct Claims {
    claims: HashSet<Claim>,
    paths: usize,
    /// The routes that apply only to pods' traffic.
    pod_routes: usize,
}

impl Claims {
    /// `None` if two peers claim the same, as when a node has the address of one that was not deleted.
    pub fn of(plan: &Plan) -> Option<Self> {
        Self::default().with(plan)
    }

    /// Replaces the plan of some peers. `None` if that causes a conflict, or alters what all peers share: whether the
    /// node sends at all, and whether pods' traffic has its own routing table.
    pub fn replace(mut self, old: &Plan, new: &Plan) -> Option<Self> {
        let sent = self.paths > 0;
        let had_pod_routes = self.pod_routes > 0;

        for (_, path) in old.paths.values() {
            self.paths = self.paths.checked_sub(1)?;
            self.pod_routes = self.pod_routes.checked_sub(pod_routes(path))?;
            for claim in claims(path) {
                self.claims.remove(&claim);
            }
        }

        self.with(new).filter(|next| (next.paths > 0) == sent && (next.pod_routes > 0) == had_pod_routes)
    }

    fn with(mut self, plan: &Plan) -> Option<Self> {
        // The plan has left out what the loser claims, and gives it back only in a pass over all peers.
        if !plan.conflicts.is_empty() {
            return None;
        }

        for (_, path) in plan.paths.values() {
            self.paths += 1;
            self.pod_routes += pod_routes(path);
            if !claims(path).all(|claim| self.claims.insert(claim)) {
                return None;
            }
        }

        Some(self)
    }
}

fn pod_routes(path: &PeerPath) -> usize {
    path.routes.iter().filter(|hop| hop.pod_traffic_only).count()
}

fn claims(path: &PeerPath) -> impl Iterator<Item = Claim> {
    let destinations = path.routes.iter().map(|hop| Claim::Destination(hop.destination.network()));
    let gateways = path.neighbour.iter().flat_map(|neighbour| neighbour.gateways).flatten().map(Claim::Gateway);
    let mac = path.neighbour.map(|neighbour| Claim::Mac(neighbour.mac));
    let key = path.encrypted_peer.as_ref().map(|peer| Claim::Key(peer.key));

    destinations.chain(gateways).chain(mac).chain(key)
}
