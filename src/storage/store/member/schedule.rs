//! A common schedule for a member's periodic checks. They run when a heartbeat has woken the Raft thread, and without
//! heartbeats one wake-up serves all that are due.

use crate::peers::LeaderContacts;
use crate::rt::{self, Instant};
use std::sync::Arc;
use std::time::Duration;

/// How early a check may run, in percent of its period.
///
/// It is below half, so that the following check waits for the next multiple. It is almost half, so that even an idle
/// leader's heartbeat falls into this window: on a LAN they are 90 ms apart, and the shortest period gives 120 ms.
const MAX_ADVANCE_PERCENT: u32 = 48;

#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    origin: Instant,
    contacts: Arc<LeaderContacts>,
}

impl Schedule {
    pub(crate) fn starting_now(contacts: Arc<LeaderContacts>) -> Self {
        Self { origin: Instant::now(), contacts }
    }

    /// Waits for the first multiple of `period` since the origin that is half a period away, or for a heartbeat shortly
    /// before it.
    pub(crate) async fn next(&self, period: Duration) {
        let due = Instant::now() + delay(self.origin.elapsed(), period);

        loop {
            let is_due = rt::timeout_at(due, self.contacts.next_heartbeat()).await.is_err();
            if is_due || Instant::now() + max_advance(period) >= due {
                return;
            }
        }
    }

    /// Waits for the next heartbeat, for at most `timeout`.
    pub(crate) async fn next_heartbeat(&self, timeout: Duration) {
        let _ = rt::timeout(timeout, self.contacts.next_heartbeat()).await;
    }
}

fn max_advance(period: Duration) -> Duration {
    period * MAX_ADVANCE_PERCENT / 100
}

fn delay(elapsed: Duration, period: Duration) -> Duration {
    let earliest = elapsed + period / 2;
    let phase = u64::try_from(earliest.as_nanos() % period.as_nanos()).unwrap_or(0);
    (period + period / 2).saturating_sub(Duration::from_nanos(phase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_end_on_multiples_of_the_period_and_never_repeat_at_once() {
        let due = |at: u64| u128::from(at) + delay(Duration::from_millis(at), Duration::from_millis(250)).as_millis();
        assert_eq!([0, 3, 124, 125, 249, 250, 10_001].map(due), [250, 250, 250, 500, 500, 500, 10_250]);
    }

    #[test]
    fn early_check_is_not_repeated_in_the_same_period() {
        let period = Duration::from_millis(250);
        let early = period - max_advance(period);

        assert_eq!(early + delay(early, period), period * 2);
    }
}
