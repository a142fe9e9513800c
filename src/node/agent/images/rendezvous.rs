//! Rendezvous for nodes that need the same blob, so that only one of them pulls it from the registry.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// After this long a node may no longer have the blob.
const ENTRY_TTL: Duration = Duration::from_secs(3600);
const MAX_DIGESTS: usize = 10_000;
const MAX_NODES_PER_DIGEST: usize = 100;

/// The nodes that have asked for each digest, and when.
#[derive(Debug, Default)]
pub struct Rendezvous(HashMap<String, Vec<(String, Instant)>>);

impl Rendezvous {
    /// Records that `node` needs the blob. Returns the nodes that asked before it, oldest first.
    pub fn join(&mut self, digest: &str, node: &str, now: Instant) -> Vec<String> {
        if self.0.len() >= MAX_DIGESTS && !self.0.contains_key(digest) {
            self.0.retain(|_, nodes| nodes.iter().any(|(_, since)| now.duration_since(*since) < ENTRY_TTL));
            if self.0.len() >= MAX_DIGESTS {
                // The table is full; the caller falls back to the registry.
                return Vec::new();
            }
        }

        let nodes = self.0.entry(digest.to_owned()).or_default();
        nodes.retain(|(_, since)| now.duration_since(*since) < ENTRY_TTL);

        let earlier: Vec<String> = nodes.iter().map(|(name, _)| name.clone()).take_while(|name| name != node).collect();
        if earlier.len() == nodes.len() && nodes.len() < MAX_NODES_PER_DIGEST {
            nodes.push((node.to_owned(), now));
        }
        earlier
    }
}

/// Rendezvous hashing: orders the candidate rendezvous nodes for a digest. The order is the same on every node and
/// differs per digest.
pub fn rank_nodes<'a>(digest: &str, nodes: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let weight = |node: &str| {
        use sha2::{Digest, Sha256};
        Sha256::digest(format!("{digest}/{node}"))
    };
    let mut weighted: Vec<_> = nodes.map(|node| (weight(node), node)).collect();
    weighted.sort_unstable();
    weighted.into_iter().map(|(_, node)| node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_returns_earlier_nodes() {
        let mut rendezvous = Rendezvous::default();
        let now = Instant::now();
        assert_eq!(rendezvous.join("a", "n1", now), [""; 0]);
        assert_eq!(rendezvous.join("b", "n2", now), [""; 0]);
        assert_eq!(rendezvous.join("a", "n2", now), ["n1"]);
        assert_eq!(rendezvous.join("a", "n3", now), ["n1", "n2"]);
        assert_eq!(rendezvous.join("a", "n2", now), ["n1"], "a repeated join must not wait for later nodes");
        assert_eq!(rendezvous.join("a", "n1", now), [""; 0]);
        assert_eq!(rendezvous.join("a", "n4", now + ENTRY_TTL), [""; 0]);
        assert_eq!(rendezvous.0.len(), 2);
    }

    #[test]
    fn memory_is_bounded() {
        let mut rendezvous = Rendezvous::default();
        let now = Instant::now();

        for number in 0..MAX_DIGESTS + 10 {
            rendezvous.join(&number.to_string(), "n1", now);
        }
        assert_eq!(rendezvous.0.len(), MAX_DIGESTS);

        rendezvous.join("new", "n1", now + ENTRY_TTL);
        assert_eq!(rendezvous.0.len(), 1);

        for number in 0..MAX_NODES_PER_DIGEST + 10 {
            rendezvous.join("new", &number.to_string(), now + ENTRY_TTL);
        }
        assert_eq!(rendezvous.0["new"].len(), MAX_NODES_PER_DIGEST);
    }

    #[test]
    fn ranking_is_deterministic_and_spread() {
        let nodes = ["n1", "n2", "n3"];
        let ranking = rank_nodes("sha256:a", nodes.into_iter());
        assert_eq!(ranking, rank_nodes("sha256:a", nodes.into_iter().rev()));
        assert_eq!(ranking.len(), 3);
        let first: std::collections::HashSet<_> =
            (0..50).map(|n| rank_nodes(&n.to_string(), nodes.into_iter())[0]).collect();
        assert_eq!(first.len(), 3, "every node should rank first for some digest");
    }
}
