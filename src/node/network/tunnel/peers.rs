//! Tunnel peers, indexed by allowed IP, session ID, public key and endpoint address.

use super::peer::{LocalNode, Peer};
use crate::links::backends::EncryptedPeer;
use ipnet::IpNet;
use raftsman_api::backend::PublicKey;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// Width of a session ID.
const INDEX_BITS: u32 = 24;

#[derive(Default)]
pub struct Peers {
    /// Keyed by the first address of each CIDR. The CIDRs do not overlap.
    ranges: BTreeMap<IpAddr, (IpNet, Arc<Peer>)>,
    indexes: HashMap<u32, Arc<Peer>>,
    keys: HashMap<PublicKey, (u32, Arc<Peer>)>,
    addresses: HashMap<IpAddr, Arc<Peer>>,
}

impl Peers {
    /// Builds the table for a new peer list. Unchanged peers keep their sessions.
    pub fn updated(&self, peers: &[EncryptedPeer], local: &LocalNode) -> Self {
        let mut updated = Self::default();

        // Start at a random ID, so that packets of an earlier session are not attributed to a new one.
        let mut index = rand::random::<u32>() >> (32 - INDEX_BITS);
        for peer in peers {
            let same = self.keys.get(&peer.key).filter(|(_, existing)| existing.config == *peer);
            let (session_index, peer) = match same {
                Some((session_index, existing)) => (*session_index, Arc::clone(existing)),
                None => {
                    while self.indexes.contains_key(&index) || updated.indexes.contains_key(&index) {
                        index = (index + 1) % (1 << INDEX_BITS);
                    }
                    (index, Arc::new(Peer::new(peer.clone(), index, local)))
                }
            };

            updated
                .ranges
                .extend(peer.config.allowed_ips.iter().map(|range| (range.network(), (*range, Arc::clone(&peer)))));
            updated.indexes.insert(session_index, Arc::clone(&peer));
            updated.addresses.insert(peer.config.endpoint.ip(), Arc::clone(&peer));
            updated.keys.insert(peer.config.key, (session_index, peer));
        }

        updated
    }

    /// Finds the peer whose allowed IPs contain `ip`.
    pub fn by_allowed_ip(&self, ip: IpAddr) -> Option<&Arc<Peer>> {
        let (_, (range, peer)) = self.ranges.range(..=ip).next_back()?;
        range.contains(&ip).then_some(peer)
    }

    /// Finds the peer by a receiver index that this node assigned. The low eight bits select the session key.
    pub fn by_receiver_index(&self, index: u32) -> Option<&Arc<Peer>> {
        self.indexes.get(&(index >> 8))
    }

    pub fn by_key(&self, key: PublicKey) -> Option<&Arc<Peer>> {
        self.keys.get(&key).map(|(_, peer)| peer)
    }

    /// Finds the peer by its endpoint's IP address.
    pub fn by_endpoint_ip(&self, ip: IpAddr) -> Option<&Arc<Peer>> {
        self.addresses.get(&ip)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Peer>> {
        self.keys.values().map(|(_, peer)| peer)
    }
}

#[cfg(test)]
mod tests {
    use super::super::peer::{Decrypted, MAX_OVERHEAD};
    use super::*;
    use crate::tunnel::PrivateKey;

    /// Builds a node's peer table with one peer.
    fn node(own: &PrivateKey, other: &PrivateKey, ranges: &str) -> Peers {
        let peer = EncryptedPeer {
            key: other.public(),
            endpoint: "10.89.0.9:51821".parse().unwrap(),
            allowed_ips: ranges.split(' ').map(|range| range.parse().unwrap()).collect(),
        };
        Peers::default().updated(&[peer], &LocalNode::new(own, 100).unwrap())
    }

    /// Builds a minimal IPv4 packet.
    fn packet(from: [u8; 4], to: [u8; 4]) -> Vec<u8> {
        let mut packet = vec![0; 60];
        packet[0] = 0x45;
        packet[3] = 60;
        packet[12..16].copy_from_slice(&from);
        packet[16..20].copy_from_slice(&to);
        packet
    }

    /// Exchanges datagrams until neither side replies. Returns the packets decrypted on either side.
    fn deliver(nodes: [&Peer; 2], mut to: usize, first: Vec<u8>) -> Vec<(usize, Vec<u8>)> {
        let mut waiting = vec![first];
        let mut out = vec![0; 2048];
        let mut arrived = Vec::new();

        while !waiting.is_empty() {
            let mut replies = Vec::new();
            for datagram in waiting {
                let from = "10.89.0.9".parse().unwrap();
                match nodes[to].decrypt(from, &datagram, &mut out, |reply| replies.push(reply.to_vec())) {
                    Decrypted::Packet(length) => arrived.push((to, out[..length].to_vec())),
                    Decrypted::NoPacket => {}
                    Decrypted::UnknownSession => panic!("failed to decrypt"),
                }
            }

            waiting = replies;
            to = 1 - to;
        }

        arrived
    }

    #[test]
    fn rejects_replays_and_disallowed_sources() {
        let keys = [PrivateKey::generate(), PrivateKey::generate()];
        let a = node(&keys[0], &keys[1], "10.244.2.0/24");
        let b = node(&keys[1], &keys[0], "10.244.1.0/24 10.89.0.1/32");
        let to_b = a.by_allowed_ip("10.244.2.7".parse().unwrap()).unwrap();
        let to_a = b.by_allowed_ip("10.244.1.7".parse().unwrap()).unwrap();
        assert!(a.by_allowed_ip("10.244.3.1".parse().unwrap()).is_none());

        let first = packet([10, 244, 1, 7], [10, 244, 2, 7]);
        let second = packet([10, 89, 0, 1], [10, 244, 2, 7]);
        let mut out = vec![0; 60 + MAX_OVERHEAD];

        // The first packet is queued until the handshake completes.
        let handshake_len = to_b.encrypt(&first, &mut out).unwrap();
        assert_eq!(deliver([to_b, to_a], 1, out[..handshake_len].to_vec()), [(1, first)]);

        let length = to_b.encrypt(&second, &mut out).unwrap();
        let datagram = out[..length].to_vec();
        assert!(!datagram.windows(4).any(|part| part == [10, 244, 2, 7]), "the packet is not encrypted");
        assert_eq!(deliver([to_b, to_a], 1, datagram.clone()), [(1, second)]);

        let replayed = to_a.decrypt("10.89.0.9".parse().unwrap(), &datagram, &mut vec![0; 2048], |_| {});
        assert!(matches!(replayed, Decrypted::NoPacket), "a replay was accepted");

        let length = to_b.encrypt(&packet([10, 244, 9, 9], [10, 244, 2, 7]), &mut out).unwrap();
        assert!(
            deliver([to_b, to_a], 1, out[..length].to_vec()).is_empty(),
            "a source outside the allowed IPs was accepted"
        );
    }

    #[test]
    fn handshake_responses_from_all_peers_are_not_rate_limited() {
        let key = PrivateKey::generate();
        let own = LocalNode::new(&key, 2).unwrap();

        for number in 1..=5 {
            let other = PrivateKey::generate();
            let config = EncryptedPeer {
                key: other.public(),
                endpoint: "10.89.0.9:51821".parse().unwrap(),
                allowed_ips: vec!["10.244.2.0/24".parse().unwrap()],
            };
            let to_other = Peer::new(config, number, &own);
            let remote = node(&other, &key, "10.244.1.0/24");

            let first = packet([10, 244, 1, 7], [10, 244, 2, 7]);
            let mut out = vec![0; 60 + MAX_OVERHEAD];
            let handshake_len = to_other.encrypt(&first, &mut out).unwrap();
            let to_own = remote.by_key(key.public()).unwrap();
            assert_eq!(deliver([&to_other, to_own], 1, out[..handshake_len].to_vec()), [(1, first)], "node {number}");
        }
    }

    #[test]
    fn unchanged_peer_keeps_its_session() {
        let own = PrivateKey::generate();
        let other = PrivateKey::generate();
        let peers = node(&own, &other, "10.244.2.0/24");
        let own = LocalNode::new(&own, 100).unwrap();
        let before = Arc::clone(peers.by_key(other.public()).unwrap());
        let updated = peers.updated(std::slice::from_ref(&before.config), &own);
        assert!(Arc::ptr_eq(updated.by_key(other.public()).unwrap(), &before));
        let moved = EncryptedPeer { endpoint: "10.89.0.8:51821".parse().unwrap(), ..before.config.clone() };
        let updated = updated.updated(&[moved], &own);
        assert!(updated.by_endpoint_ip("10.89.0.9".parse().unwrap()).is_none());
        assert!(!Arc::ptr_eq(updated.by_key(other.public()).unwrap(), &before));
    }
}
