//! Lease reads: linearizable reads without a quorum round trip while the leader's lease lasts.
//!
//! # Safety argument
//!
//! A member that accepts anything from a leader refuses votes, and does not campaign, for the lease duration on its own
//! clock ([`Timing::lease`]). So once a quorum has acknowledged what a leader sent at `t`, no other leader is elected
//! before `t` plus the lease on the fastest of their clocks. The leader trusts this for five eighths of the lease on
//! its own clock, counted from *sending*. openraft dates a response by the oldest request that it can belong to, so a
//! response that a partition has delayed does not extend the lease.
//!
//! Assumptions: the monotonic clocks of two masters differ in speed by less than a quarter (crystals differ by less
//! than a thousandth), and a master's clock keeps running while the master does not. That holds for a stopped process,
//! a busy CPU or a frozen container, but not for a suspended *machine*. A jump of the boot clock against the monotonic
//! clock therefore disables lease reads until existing leases have expired. A virtual machine whose hypervisor stops
//! its clocks undetectably, or that is resumed from a saved state, breaks the assumption. A master therefore sets
//! [`crate::StoreConfig::lease_reads`] only if its configuration has `timing.reads: lease`. All members must also have the
//! same timing profile, which nothing checks.
//!
//! Two further hazards are prevented. A restarted member forgets to whom it granted a lease, so it neither votes nor
//! campaigns for the lease duration ([`crate::RaftStore`]). A leadership transfer causes an immediate election, so the
//! term's lease is revoked before the transfer is sent ([`Lease::revoke`]).

use crate::raft::config::Timing;
use crate::raft::types::Raft;
use crate::rt::{Instant, suspended_time};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Apparent clock jump that is tolerated, because the two clocks are not read at the same instant.
const CLOCK_JITTER_TOLERANCE: Duration = Duration::from_millis(5);

/// The leader's view of its own lease.
#[derive(Debug)]
pub(crate) struct Lease {
    /// How long the lease is valid after a quorum acknowledgement; `None` if lease reads are disabled.
    valid_for: Option<Duration>,
    /// One more than the term in which this process leads and has applied its own entry; 0 if there is none.
    established: AtomicU64,
    /// One more than the newest term in which a leadership transfer was started.
    revoked_below: AtomicU64,
    clocks: Mutex<Clocks>,
}

#[derive(Debug)]
struct Clocks {
    /// The boot clock minus the monotonic clock.
    suspended: Duration,
    /// The lease is not trusted before this time.
    distrust_until: Option<Instant>,
}

impl Lease {
    pub(crate) fn new(timing: Timing, enabled: bool) -> Self {
        Self {
            valid_for: enabled.then(|| timing.lease() * 5 / 8),
            established: AtomicU64::new(0),
            revoked_below: AtomicU64::new(0),
            clocks: Mutex::new(Clocks { suspended: suspended_time(), distrust_until: None }),
        }
    }

    /// Records that this process leads in `term` and has applied its own entry in it. Writes that earlier leaders
    /// acknowledged are then applied here, and its own are applied before it acknowledges them.
    pub(crate) fn establish(&self, term: Option<u64>) {
        self.established.store(term.map_or(0, |term| term + 1), Ordering::Release);
    }

    /// Revokes the lease of `term`, before a leadership transfer.
    pub(crate) fn revoke(&self, term: u64) {
        self.revoked_below.fetch_max(term + 1, Ordering::AcqRel);
    }

    /// Whether this member is certainly the only leader, so that its applied state includes every acknowledged write.
    pub(crate) fn is_held(&self, raft: &Raft) -> bool {
        self.held_since(raft).is_some()
    }

    /// While the lease is held, when the last request that a quorum acknowledged was sent.
    pub(crate) fn held_since(&self, raft: &Raft) -> Option<Instant> {
        let valid_for = self.valid_for?;
        let term = self.established.load(Ordering::Acquire).checked_sub(1)?;
        if term < self.revoked_below.load(Ordering::Acquire) {
            return None;
        }

        let now = Instant::now();
        let metrics = raft.metrics();
        let acknowledged = {
            let metrics = metrics.borrow_watched();
            // Use one snapshot of the metrics: leadership that was lost and regained has another term.
            let in_term =
                metrics.current_term == term && metrics.vote.leader_id.term() == term && metrics.vote.committed;
            let is_leader = metrics.current_leader == Some(metrics.id);
            metrics.last_quorum_acked.filter(|_| in_term && is_leader).map(|at| *at)
        };

        acknowledged
            .filter(|at| now < *at + valid_for && self.clocks.lock().is_steady(suspended_time(), now, valid_for))
    }
}

impl Clocks {
    /// Whether the machine has not been suspended recently.
    fn is_steady(&mut self, suspended: Duration, now: Instant, valid_for: Duration) -> bool {
        if suspended.abs_diff(self.suspended) > CLOCK_JITTER_TOLERANCE {
            tracing::warn!("machine suspension detected; lease reads are temporarily disabled");
            // Acknowledgements from before the suspension may be older than they appear.
            *self = Self { suspended, distrust_until: Some(now + valid_for * 2) };
        }
        self.distrust_until.is_none_or(|distrust_until| now >= distrust_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspension_disables_lease_temporarily() {
        let start = Instant::now();
        let valid_for = Duration::from_millis(120);
        let mut clocks = Clocks { suspended: Duration::from_secs(9), distrust_until: None };
        let steady = |clocks: &mut Clocks, suspended: u64, at: u64| {
            clocks.is_steady(Duration::from_millis(suspended), start + Duration::from_millis(at), valid_for)
        };
        assert!(steady(&mut clocks, 9_003, 0));
        assert!(!steady(&mut clocks, 9_200, 10));
        assert!(!steady(&mut clocks, 9_200, 200));
        assert!(steady(&mut clocks, 9_200, 250));
    }
}
