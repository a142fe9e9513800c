//! Suspends the heartbeats of a leader that has lost its quorum.
//!
//! A follower that receives heartbeats refuses to vote, so in a partial partition such a leader could prevent its own
//! replacement. After a lease duration without a quorum acknowledgement, it therefore alternates between periods without
//! heartbeats, in which the others can elect a leader, and periods with them, in which it can regain its quorum.
//!
//! openraft's `quorum_loss_probe_interval` does the same, but also counts the time for which the leader was paused, by a
//! hypervisor for example. That forces an election after a pause that the followers would have tolerated. Here a pause
//! counts as one heartbeat interval. Only availability depends on this: leases count all elapsed time.
//!
//! The idle interval leaves fewer retries before the suspension. So at its start the leader queries the others with
//! requests that renew no lease, and still sends a heartbeat if a quorum responds.

use crate::member::bootstrap::query_identity;
use crate::peers::Transport;
use crate::raft::config::Timing;
use crate::raft::types::Membership;
use crate::rt::Instant;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::time::Duration;

/// Decides whether a leader sends a heartbeat. The clients of all its followers share one.
#[derive(Debug)]
pub(super) struct HeartbeatGate {
    timing: Timing,
    /// The term and the time of the last heartbeat that was due.
    last_due: Option<(u64, Instant)>,
    /// Grows by at most one interval per heartbeat, and never exceeds the age of the last quorum acknowledgement. So
    /// consecutive pauses add up, and a leader that is persistently starved of CPU is replaced.
    unacknowledged: Duration,
}

impl HeartbeatGate {
    pub(super) fn new(timing: Timing) -> Self {
        Self { timing, last_due: None, unacknowledged: Duration::ZERO }
    }

    /// Makes the next [`Self::admit`] count a whole idle interval, which is not a pause. Otherwise the suspension would
    /// begin later than with the normal interval.
    pub(super) fn count_idle_interval(&mut self) {
        self.unacknowledged = self.unacknowledged.max(self.timing.idle_extension());
    }

    /// Whether the last heartbeat was one of the retries that an idle interval displaces into the suspension.
    pub(super) fn is_newly_suspended(&self) -> bool {
        let overdue = self.unacknowledged.checked_sub(self.timing.lease());
        overdue.is_some_and(|overdue| overdue < self.timing.idle_extension())
    }

    /// Records that a heartbeat is due, and returns whether to send it. `acknowledged` is the send time of the last
    /// request that a quorum acknowledged.
    pub(super) fn admit(&mut self, term: u64, acknowledged: Option<Instant>, now: Instant) -> bool {
        let interval = self.timing.heartbeat;
        self.unacknowledged = match self.last_due.replace((term, now)) {
            Some((last_term, at)) if last_term == term => self.unacknowledged + (now - at).min(interval),
            _ => Duration::ZERO,
        };
        if let Some(at) = acknowledged {
            self.unacknowledged = self.unacknowledged.min(now - at);
        }

        // One period of suspension, then one of probing. Later suspensions last two periods, because each probe restarts
        // a tiebreaker's campaign delay, which exceeds one.
        let period = self.timing.heartbeat_suspension().as_nanos();
        self.unacknowledged.checked_sub(self.timing.lease()).is_none_or(|overdue| overdue.as_nanos() / period % 3 == 1)
    }
}

/// Whether a quorum responds to a request that renews no lease. Returns as soon as one has.
pub(super) async fn reaches_quorum(transport: &dyn Transport, me: u64, members: &Membership) -> bool {
    let mut queries = FuturesUnordered::new();
    for (&id, node) in members.nodes() {
        if id != me {
            queries.push(async move { (id, query_identity(transport, me, id, node).await) });
        }
    }

    let mut responsive = BTreeSet::from([me]);
    while let Some((id, response)) = queries.next().await {
        if response.is_ok_and(|identity| !identity.is_other_member) {
            responsive.insert(id);
        }
        if is_quorum(members.get_joint_config(), &responsive) {
            return true;
        }
    }

    false
}

fn is_quorum(configs: &[BTreeSet<u64>], members: &BTreeSet<u64>) -> bool {
    configs.iter().all(|voters| voters.intersection(members).count() > voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Profile;

    /// Returns [`HeartbeatGate::admit`] for a LAN, with times in milliseconds.
    fn gate() -> impl FnMut(u64, Option<u64>, u64) -> bool {
        let mut gate = HeartbeatGate::new(Timing::from_profile(Profile::Lan));
        let start = Instant::now();
        let at = move |ms| start + Duration::from_millis(ms);
        move |term, acknowledged, now| gate.admit(term, acknowledged.map(at), at(now))
    }

    #[test]
    fn suspension_alternates_with_probing_at_any_heartbeat_rate() {
        for (step, acknowledged) in [(1, None), (7, Some(0)), (30, Some(0))] {
            let mut admit = gate();
            for now in (0..2_700).step_by(step) {
                assert_eq!(
                    admit(1, acknowledged, now),
                    !matches!(now, 160..480 | 800..1_440 | 1_760..2_400),
                    "{step}: {now}"
                );
            }
        }
    }

    #[test]
    fn pause_counts_as_one_interval() {
        let mut admit = gate();
        let admitted = [0, 200, 230, 260, 290, 320, 350].map(|now| admit(1, Some(0), now));
        assert_eq!(admitted, [true, true, true, true, true, true, false]);
    }

    #[test]
    fn idle_interval_does_not_delay_the_suspension() {
        let mut gate = HeartbeatGate::new(Timing::from_profile(Profile::Lan));
        let start = Instant::now();
        assert!(gate.admit(1, None, start));

        gate.count_idle_interval();
        let admitted = [90, 120, 150, 180].map(|ms| gate.admit(1, Some(start), start + Duration::from_millis(ms)));

        assert_eq!(admitted, [true, true, true, false]);
    }

    #[test]
    fn only_the_start_of_the_first_suspension_is_new() {
        let mut gate = HeartbeatGate::new(Timing::from_profile(Profile::Lan));
        let start = Instant::now();

        for now in (0..2_700).step_by(30) {
            gate.admit(1, Some(start), start + Duration::from_millis(now));
            assert_eq!(gate.is_newly_suspended(), matches!(now, 180 | 210), "{now}");
        }
    }

    #[test]
    fn quorum_is_a_majority_of_each_configuration() {
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];

        assert!(is_quorum(&joint[..1], &BTreeSet::from([1, 2])));
        assert!(!is_quorum(&joint[..1], &BTreeSet::from([1, 9])), "a learner does not count");
        assert!(!is_quorum(&joint, &BTreeSet::from([1, 2])));
        assert!(is_quorum(&joint, &BTreeSet::from([1, 2, 4])));
    }

    #[test]
    fn consecutive_pauses_add_up() {
        let mut admit = gate();
        assert_eq!((1..20).find(|n| !admit(1, Some((n - 1) * 170), n * 170)), Some(7));
    }

    #[test]
    fn recent_acknowledgement_or_new_term_ends_the_suspension() {
        for (term, acknowledged, expected) in [(1, Some(290), true), (2, None, true), (1, Some(60), false)] {
            let mut admit = gate();
            assert_eq!((0..300).step_by(30).filter(|now| admit(1, Some(0), *now)).count(), 6);
            assert_eq!(admit(term, acknowledged, 300), expected, "{term}, {acknowledged:?}");
        }
    }
}
