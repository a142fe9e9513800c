//! Chooses the voters that can take over from the leader.

use super::{MAX_PROMOTION_LAG, Roster};

impl Roster {
    /// A member's lag; the largest value if it is unknown.
    fn lag(&self, id: u64) -> u64 {
        self.members.get(&id).and_then(|status| status.lag).unwrap_or(u64::MAX)
    }

    /// Returns the responsive voter with the least lag. A tiebreaker is chosen only if no other voter has caught up.
    pub(crate) fn best_successor(&self, except: u64) -> Option<u64> {
        let others = self.voters.iter().copied().filter(|id| *id != except && self.is_responsive(*id));
        others.min_by_key(|id| (self.lag(*id) > MAX_PROMOTION_LAG, self.tiebreakers.contains(id), self.lag(*id), *id))
    }

    /// The voters that are not tiebreakers, without the leader and `except`.
    fn ordinary_voters(&self, except: Option<u64>) -> impl Iterator<Item = u64> {
        let others = self.voters.difference(&self.tiebreakers).copied();
        others.filter(move |id| *id != self.leader && Some(*id) != except)
    }

    /// Whether a tiebreaker that leads has any voter to wait for.
    pub(crate) fn has_ordinary_voter(&self, except: Option<u64>) -> bool {
        self.ordinary_voters(except).next().is_some()
    }

    /// The voters that could take over from a tiebreaker now, best first.
    pub(crate) fn handover_candidates(&self, except: Option<u64>, max_lag: u64) -> Vec<u64> {
        let is_ready = |id: &u64| self.is_responsive(*id) && self.lag(*id) <= max_lag;
        let mut candidates: Vec<u64> = self.ordinary_voters(except).filter(is_ready).collect();
        candidates.sort_by_key(|id| self.lag(*id));
        candidates
    }
}
