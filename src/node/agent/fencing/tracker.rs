//! Lease state machine: the node's side of the protocol in [`raftsman_api::fencing`]. No I/O: time is passed in.
//!
//! Fenced pods run only while the node's lease is valid. Three things extend it:
//!
//! - A *renewal*: a request that the leader acknowledges with a TTL.
//! - *Vouches*, while no leader responds. A vouch is the confirmation of a *witness* (a host that the leader has chosen
//!   for this node) that it has heard from the node. The leader asks the witnesses before it replaces the node's pods.
//! - A *thaw*: with `raftsman thaw`, an administrator keeps the lease valid without a leader or witnesses.
//!
//! An *epoch* numbers a period in which the lease was valid without a gap. A pod that was allowed to run in one epoch
//! stays frozen in the next until it is allowed again, because it may have been replaced during the gap.
//!
//! Points in time are readings of CLOCK_BOOTTIME.

use raftsman_api::fencing::WitnessSet;
use raftsman_runtime::interface::FencingLease;
use std::time::Duration;

/// Decides when the lease is extended and when a new epoch begins.
#[derive(Debug, Clone)]
pub struct LeaseTracker {
    lease: FencingLease,
    max_ttl: Duration,
    /// When the lease would expire without vouches: the latest expiry that a leader has acknowledged.
    leader_until: Duration,
    /// The TTL in the latest response of a leader. Vouches last no longer, even if `max_ttl` was raised while no
    /// leader could learn of it.
    granted_ttl: Duration,
    witnesses: Option<WitnessSet>,
    thawed: bool,
}

impl LeaseTracker {
    /// Starts from the lease that an earlier agent left. `max_ttl` caps the TTL, whatever a leader responds.
    pub fn new(lease: FencingLease, max_ttl: Duration) -> Self {
        Self { lease, max_ttl, leader_until: Duration::ZERO, granted_ttl: max_ttl, witnesses: None, thawed: false }
    }

    /// Restores the witness set and the thaw that an earlier agent recorded since the host booted. The thaw continues
    /// only if its epoch is still the current one.
    #[must_use]
    pub fn resuming(self, witnesses: Option<WitnessSet>, thawed_epoch: Option<u32>) -> Self {
        Self { witnesses, thawed: thawed_epoch == Some(self.lease.epoch), ..self }
    }

    /// Restores the leader's latest TTL, if an earlier agent recorded one.
    #[must_use]
    pub fn with_granted_ttl(self, granted_ttl: Option<Duration>) -> Self {
        Self { granted_ttl: granted_ttl.map_or(self.max_ttl, |granted_ttl| granted_ttl.min(self.max_ttl)), ..self }
    }

    /// The leader's latest TTL, which is also how long a quorum of vouches extends the lease.
    pub fn granted_ttl(&self) -> Duration {
        self.granted_ttl
    }

    pub fn lease(&self) -> FencingLease {
        self.lease
    }

    /// The witnesses whose vouches can extend the lease.
    pub fn witnesses(&self) -> Option<&WitnessSet> {
        self.witnesses.as_ref()
    }

    /// Whether an administrator has suspended fencing, and no leader has responded since.
    pub fn is_thawed(&self) -> bool {
        self.thawed
    }

    /// Whether the lease is still valid at `now`.
    pub fn is_valid(&self, now: Duration) -> bool {
        self.lease.admits(self.lease.epoch, now)
    }

    fn begin_epoch(&mut self, until: Duration) {
        self.lease = FencingLease { epoch: self.lease.epoch.wrapping_add(1).max(1), until };
    }

    /// Records that a leader acknowledged a renewal sent at `sent`: the lease lasts `ttl` from then. Begins a new epoch
    /// if the lease had expired or was thawed. `now` must be read after the response arrived: if the lease was valid
    /// until then, the leader has reassigned no pod.
    pub fn renewed(&mut self, sent: Duration, ttl: Duration, now: Duration) -> FencingLease {
        let until = sent.saturating_add(ttl.min(self.max_ttl));
        if until <= now {
            // The renewal has already expired.
            return self.lease;
        }

        if std::mem::take(&mut self.thawed) || !self.is_valid(now) {
            self.begin_epoch(until);
        }

        self.granted_ttl = ttl.min(self.max_ttl);
        self.leader_until = self.leader_until.max(until);
        self.lease.until = self.lease.until.max(until);
        self.lease
    }

    /// Records that `vouches` witnesses of the set with ID `set` confirmed a request sent at `sent`, and extends the
    /// lease if they are a quorum. Vouches cannot revive an expired lease, because the leader may have seen the expiry.
    pub fn vouched(&mut self, set: u64, vouches: usize, sent: Duration, now: Duration) {
        let quorum = self.witnesses.as_ref().is_some_and(|own| own.id == set && vouches >= own.vouches_needed());
        if quorum && self.is_valid(now) {
            self.lease.until = self.lease.until.max(sent.saturating_add(self.granted_ttl));
        }
    }

    /// Switches to another witness set, but only while the lease is valid and no vouch has extended it beyond the
    /// leader's renewals. After a switch the leader stops asking the old set, and would miss such a vouch.
    pub fn adopt(&mut self, witnesses: Option<WitnessSet>, now: Duration) {
        if self.is_valid(now) && self.lease.until <= self.leader_until {
            self.witnesses = witnesses;
        }
    }

    /// Handles `raftsman thaw`: begins an epoch that [`Self::extend_thaw`] keeps alive until a leader responds.
    pub fn thaw(&mut self, now: Duration) {
        self.begin_epoch(now.saturating_add(self.max_ttl));
        self.thawed = true;
    }

    /// Extends a thawed lease without a leader or witnesses.
    pub fn extend_thaw(&mut self, now: Duration) {
        if self.thawed {
            self.lease.until = now.saturating_add(self.max_ttl);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn timely_renewal_extends_lease_and_late_one_begins_new_epoch() {
        let mut tracker = LeaseTracker::new(FencingLease::default(), seconds(30));
        for (sent, now, epoch, until) in [
            (100, 101, 1, 130),
            (102, 103, 1, 132),
            (101, 104, 1, 132), // Responses may be reordered.
            (131, 132, 2, 161), // The old lease expired at 132.
            (131, 162, 2, 161), // Already expired on arrival.
            (170, 171, 3, 200),
        ] {
            let lease = tracker.renewed(seconds(sent), seconds(60), seconds(now));
            assert_eq!(lease, FencingLease { epoch, until: seconds(until) }, "sent at {sent}, answered at {now}");
        }
    }

    #[test]
    fn a_deadline_that_is_raised_during_an_outage_does_not_lengthen_vouches() {
        let mut before = LeaseTracker::new(FencingLease::default(), seconds(30));
        before.renewed(seconds(100), seconds(30), seconds(100));
        let set = WitnessSet { id: 1, members: Vec::new() };
        let mut tracker = LeaseTracker::new(before.lease(), seconds(120))
            .resuming(Some(set), None)
            .with_granted_ttl(Some(before.granted_ttl()));
        tracker.vouched(1, 0, seconds(110), seconds(110));
        assert_eq!(tracker.lease().until, seconds(140));
    }

    #[test]
    fn thaw_lasts_until_leader_responds_with_new_epoch() {
        let mut tracker = LeaseTracker::new(FencingLease { epoch: 4, until: seconds(50) }, seconds(30));
        tracker.extend_thaw(seconds(100));
        assert!(!tracker.is_valid(seconds(100)));
        tracker.thaw(seconds(100));
        let mut tracker = LeaseTracker::new(tracker.lease(), seconds(30)).resuming(None, Some(5));
        tracker.extend_thaw(seconds(120));
        assert_eq!(tracker.lease(), FencingLease { epoch: 5, until: seconds(150) });
        assert_eq!(tracker.renewed(seconds(121), seconds(30), seconds(122)).epoch, 6);
        tracker.extend_thaw(seconds(140));
        assert_eq!(tracker.lease().until, seconds(151));
    }
}
