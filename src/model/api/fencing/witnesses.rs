//! Witness sets: the nodes that extend a node's fencing lease while no leader responds, and that the leader queries
//! before it releases one of that node's pods. The parent module has the safety argument.

use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// On a Node, written by the leader: the [`WitnessSet`]s that its agent may be using, oldest first, as JSON.
pub const WITNESSES_ANNOTATION: &str = "raftsman.io/fencing-witnesses";
/// On a Node, written by its agent: the id of the set that it uses, or 0. Only a Node that has it can be a witness.
pub const WITNESSES_IN_USE_ANNOTATION: &str = "raftsman.io/fencing-witnesses-in-use";

/// A witness node, with the address at which both the vouched-for node and the leader reach it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Witness {
    pub name: String,
    /// The address of its agent.
    pub address: SocketAddr,
}

/// The witnesses of one node. Sets are immutable and are replaced as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessSet {
    /// Increases with each new set of a node; never 0.
    pub id: u64,
    /// Sorted, without the node itself.
    pub members: Vec<Witness>,
}

impl WitnessSet {
    /// Number of vouches that extend a lease: together with the node itself they form a majority. A cluster's only node
    /// needs none.
    pub fn vouches_needed(&self) -> usize {
        self.members.len().div_ceil(2)
    }

    /// Whether the confirming members intersect every quorum of vouches. Always false for an empty set.
    pub fn is_confirmed(&self, confirms: impl Fn(&Witness) -> bool) -> bool {
        let confirming = self.members.iter().filter(|member| confirms(member)).count();
        confirming + self.vouches_needed() > self.members.len()
    }
}

/// Whether a witness's response shows that it did not vouch during the `wait` before the leader asked. `silent_for` was
/// measured at an unknown moment of the `round_trip`, which counts twice to cover the difference between the clocks.
pub fn confirms_silence(silent_for: Duration, round_trip: Duration, wait: Duration) -> bool {
    silent_for >= wait.saturating_add(round_trip.saturating_mul(2))
}

/// The sets that this node's agent may be using; empty until a leader has assigned one.
pub fn witness_sets(node: &Node) -> Vec<WitnessSet> {
    let text = node.metadata.annotations.as_ref().and_then(|all| all.get(WITNESSES_ANNOTATION));
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// The ID of the set that this node's agent reports. `None` if the agent does not support witnesses.
pub fn witnesses_in_use(node: &Node) -> Option<u64> {
    node.metadata.annotations.as_ref()?.get(WITNESSES_IN_USE_ANNOTATION)?.parse().ok()
}

/// The next list of sets for a Node. An older set is dropped only after the agent has reported a newer one, and only
/// one change is in progress at a time. If `desired` is `None`, no set is added. The new ID derives from the store's
/// `revision`.
pub fn next_witness_sets(
    listed: &[WitnessSet],
    in_use: u64,
    desired: Option<&[Witness]>,
    revision: u64,
) -> Vec<WitnessSet> {
    let retired = listed.iter().position(|set| set.id == in_use).unwrap_or(0);
    let mut sets: Vec<WitnessSet> = listed.iter().skip(retired).cloned().collect();

    if let Some(desired) = desired
        && sets.len() < 2
        && sets.last().is_none_or(|newest| newest.members != desired)
    {
        let id = revision.max(sets.last().map_or(0, |newest| newest.id).saturating_add(1));
        sets.push(WitnessSet { id, members: desired.to_vec() });
    }

    sets
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(count: u16) -> Vec<Witness> {
        (0..count).map(|n| Witness { name: format!("n{n}"), address: ([10, 0, 0, 1], n).into() }).collect()
    }

    #[test]
    fn every_confirming_quorum_intersects_every_vouching_quorum() {
        for count in 0..=7 {
            let set = WitnessSet { id: 1, members: members(count) };
            let subsets = || 0..1_u32 << count;
            let confirmed = |mask: &u32| set.is_confirmed(|member| (mask >> member.address.port()) & 1 == 1);
            assert_eq!(subsets().any(|mask| confirmed(&mask)), count > 0, "{count} witnesses");
            for vouching in subsets().filter(|mask| mask.count_ones() as usize >= set.vouches_needed()) {
                assert!(subsets().filter(confirmed).all(|confirming| confirming & vouching != 0), "{count} witnesses");
            }
        }
    }

    #[test]
    fn a_set_stays_listed_until_the_agent_reports_its_successor() {
        let ids = |sets: &[WitnessSet]| sets.iter().map(|set| set.id).collect::<Vec<_>>();
        let first = next_witness_sets(&[], 0, Some(&members(1)), 10);
        assert_eq!(ids(&first), [10]);
        assert_eq!(next_witness_sets(&first, 10, Some(&members(1)), 15), first);
        let both = next_witness_sets(&first, 10, Some(&members(2)), 20);
        assert_eq!(ids(&both), [10, 20]);
        for in_use in [0, 10, 99] {
            assert_eq!(next_witness_sets(&both, in_use, Some(&members(3)), 30), both, "{in_use} in use");
        }
        assert_eq!(ids(&next_witness_sets(&both, 20, None, 30)), [20]);
        assert_eq!(ids(&next_witness_sets(&both, 20, Some(&members(3)), 5)), [20, 21]);
    }
}
