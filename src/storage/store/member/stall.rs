//! Detects a stalled disk: one that neither completes nor fails an operation.
//!
//! A leader can continue without its own disk while the followers keep up, but its vote is then worthless. So it
//! transfers leadership, rejects requests if no member takes over, and finally stops as if the disk had failed.

use crate::member::{Core, Schedule};
use crate::rt;
use std::io;
use std::sync::Weak;
use std::time::Duration;

/// Interval of the checks. Time is counted in checks, so a period in which the process was stopped does not count as a
/// stall.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// After this many checks without progress (5 s), the member is not ready and transfers leadership if it can.
const STALLED_CHECKS: u32 = 20;

/// After this many checks (10 s), no member has taken over, and requests are rejected instead of waiting.
const STUCK_CHECKS: u32 = 2 * STALLED_CHECKS;

/// After this many checks (one minute), the disk counts as failed.
const HUNG_CHECKS: u32 = 240;

/// Tracks how long the current disk operation has taken.
#[derive(Debug, Default)]
struct StallDetector {
    progress: Option<u64>,
    checks: u32,
}

impl StallDetector {
    /// `progress` is the operation counter while a write is in progress, otherwise `None`.
    fn check(&mut self, progress: Option<u64>) {
        self.checks = if progress.is_some() && progress == self.progress { self.checks + 1 } else { 0 };
        self.progress = progress;
    }

    fn is_stalled(&self) -> bool {
        self.checks >= STALLED_CHECKS
    }

    /// True periodically while the disk is stalled.
    fn should_transfer(&self) -> bool {
        self.is_stalled() && self.checks.is_multiple_of(STALLED_CHECKS)
    }

    fn is_stuck(&self) -> bool {
        self.checks >= STUCK_CHECKS
    }

    fn is_hung(&self) -> bool {
        self.checks >= HUNG_CHECKS
    }
}

/// Watches the log writer until the store is dropped.
pub(crate) async fn watch_disk(core: Weak<Core>, schedule: Schedule) {
    let mut stall = StallDetector::default();
    loop {
        // Only checks that count towards a stall need a fixed interval.
        if stall.progress.is_some() {
            rt::sleep(CHECK_INTERVAL).await;
        } else {
            schedule.next_heartbeat(CHECK_INTERVAL).await;
        }

        let Some(core) = core.upgrade() else { break };
        let (None, Some(log)) = (core.ended.borrow().clone(), core.peer_handler.log()) else { break };
        stall.check(log.write_progress());
        core.peer_handler.set_stalled(stall.is_stalled(), stall.is_stuck());
        if stall.is_hung() {
            let seconds = (CHECK_INTERVAL * HUNG_CHECKS).as_secs();
            let error = io::Error::new(io::ErrorKind::TimedOut, format!("no write has completed for {seconds} s"));
            core.alarm.raise("failed to write the Raft log", &error);
            break;
        }
        if stall.should_transfer()
            && let Some(raft) = core.raft.get().cloned()
        {
            tracing::warn!(
                "a write to the Raft log has taken more than {} s",
                (CHECK_INTERVAL * STALLED_CHECKS).as_secs()
            );
            let core = core.clone();
            rt::spawn(async move { core.transfer_to_best_voter(&raft).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_operation_that_takes_long_is_a_stall() {
        let mut stall = StallDetector::default();
        for progress in 1..100 {
            for _ in 0..STALLED_CHECKS {
                stall.check(Some(progress));
                assert!(!stall.is_stalled(), "slow, but making progress");
            }
        }

        stall.check(None);
        let mut transfers = 0;
        for check in 0..=HUNG_CHECKS {
            let expected = (check > STALLED_CHECKS, check > 2 * STALLED_CHECKS, false);
            assert_eq!((stall.is_stalled(), stall.is_stuck(), stall.is_hung()), expected, "{check}");
            stall.check(Some(100));
            transfers += u32::from(stall.should_transfer());
        }
        assert_eq!((stall.is_hung(), transfers), (true, HUNG_CHECKS / STALLED_CHECKS));

        stall.check(None);
        assert!(!stall.is_stalled() && !stall.is_stuck() && !stall.is_hung(), "the disk has recovered");
    }
}
