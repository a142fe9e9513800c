//! Transfers a tiebreaker's leadership to an ordinary voter as soon as one has caught up.
//!
//! Reads and writes work meanwhile. The leader tasks wait while a transfer is imminent, because they would stop again at
//! once. Otherwise they start, and the search for a successor goes on.

use crate::member::Core;
use crate::member::membership::{MAX_PROMOTION_LAG, Roster};
use crate::raft::config::Timing;
use crate::raft::types::Raft;
use crate::rt::{self, Instant};
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Weak;
use std::time::Duration;

/// A member that has transferred leadership to this one is about to stop or leave, so it does not get it back for this
/// long.
const PREDECESSOR_DELAY: Duration = Duration::from_secs(10);

const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Spaces out transfers, so that leadership does not flap when the successor keeps losing it.
#[derive(Debug, Default)]
struct Backoff {
    /// The last transfer, and the delay after it.
    last: Option<(Instant, Duration)>,
}

impl Backoff {
    fn allows(&self, now: Instant) -> bool {
        self.last.is_none_or(|(at, delay)| now >= at + delay)
    }

    fn record(&mut self, now: Instant) {
        let recent = self.last.filter(|(at, delay)| now < *at + *delay + MAX_BACKOFF);
        self.last = Some((now, recent.map_or(MIN_BACKOFF, |(_, delay)| (delay * 2).min(MAX_BACKOFF))));
    }
}

/// Runs on a tiebreaker until the store is dropped.
pub(crate) async fn hand_over_leadership(core: Weak<Core>) {
    let Some((me, mut states)) = core.upgrade().map(|core| (core.config.member, core.raft_state.subscribe())) else {
        return;
    };

    let mut backoff = Backoff::default();
    loop {
        let Ok(term) = states.wait_for(|state| state.leader == Some(me)).await.map(|state| state.term) else { return };
        let mut handover = Handover {
            term,
            started: Instant::now(),
            previous_log: None,
            has_transferred: false,
            backoff: &mut backoff,
        };

        loop {
            let Some(core) = core.upgrade() else { return };
            let Ok(raft) = core.raft().cloned() else { return };
            if !handover.is_current(&core) {
                break;
            }

            handover.poll(&core, &raft).await;

            let heartbeat = Timing::from_profile(core.config.profile).heartbeat;
            // Poll faster while the leader tasks wait.
            let interval = if *core.acting_term.borrow() == Some(term) { heartbeat * 2 } else { heartbeat / 2 };
            drop((core, raft));
            rt::sleep(interval).await;
        }
    }
}

/// One term in which this tiebreaker leads.
struct Handover<'a> {
    term: u64,
    started: Instant,
    /// The last log index at the previous poll.
    previous_log: Option<u64>,
    has_transferred: bool,
    backoff: &'a mut Backoff,
}

impl Handover<'_> {
    fn is_current(&self, core: &Core) -> bool {
        let state = core.raft_state.borrow();
        (state.term, state.leader) == (self.term, Some(core.config.member))
    }

    async fn poll(&mut self, core: &Core, raft: &Raft) {
        let timing = Timing::from_profile(core.config.profile);
        let Ok((roster, _)) = core.roster(raft, timing.heartbeat_round()).await else { return };
        let former = core.peer_handler.contacts().former();
        let predecessor = former.filter(|former| former.transferred && self.started.elapsed() < PREDECESSOR_DELAY);
        let except = predecessor.map(|former| former.leader);

        // Under constant writes no member's lag is zero. One has caught up if it has all entries of the previous poll.
        let last_log = raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let max_lag = self.previous_log.replace(last_log).map_or(0, |previous| last_log.saturating_sub(previous));
        if self.backoff.allows(Instant::now()) {
            self.transfer(core, raft, &roster, except, max_lag).await;
        }
        // Raft accepts no more writes in a term in which a transfer has begun, even if it failed.
        if self.has_transferred || self.expects_successor(timing, &roster, except) {
            return;
        }
        if core.acting_term.send_if_modified(|term| term.replace(self.term) != Some(self.term)) {
            tracing::info!(term = self.term, "no other master can take over; this tiebreaker leads until one can");
        }
    }

    /// Whether a transfer is likely so soon that the leader tasks should wait for it.
    fn expects_successor(&self, timing: Timing, roster: &Roster, except: Option<u64>) -> bool {
        let deadline = self.started + timing.unresponsive_after();
        // The voters need one round to respond to a new leader.
        let has_candidate = if self.started.elapsed() < timing.heartbeat_round() {
            roster.has_ordinary_voter(except)
        } else {
            !roster.handover_candidates(except, MAX_PROMOTION_LAG).is_empty()
        };
        has_candidate && Instant::now() < deadline && self.backoff.allows(deadline)
    }

    async fn transfer(&mut self, core: &Core, raft: &Raft, roster: &Roster, except: Option<u64>, max_lag: u64) {
        // A membership change finishes first.
        let Ok(_guard) = core.membership_lock.try_lock() else { return };
        for successor in roster.handover_candidates(except, max_lag) {
            // A transfer cannot be cancelled, and a member that has lost its disk needs a leader before it votes again.
            if core.probe_vote(raft, successor, roster).await.is_ok() && self.is_current(core) {
                self.has_transferred = true;
                self.backoff.record(Instant::now());
                core.transfer_leadership(raft, successor).await;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_transfers_back_off_until_leadership_is_stable() {
        let mut backoff = Backoff::default();
        let mut now = Instant::now();
        let mut transfer_after = |pause: Duration| {
            now += pause;
            assert!(backoff.allows(now));
            backoff.record(now);
            (1..).map(|step| MIN_BACKOFF * step).find(|delay| backoff.allows(now + *delay)).unwrap()
        };

        let mut delay = Duration::ZERO;
        for expected in [500, 1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000] {
            delay = transfer_after(delay);
            assert_eq!(delay, Duration::from_millis(expected));
        }

        assert_eq!(transfer_after(2 * MAX_BACKOFF), MIN_BACKOFF);
    }
}
