//! Detects machine suspension.

use super::context::current;
use nix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Time for which this machine has been suspended since boot: `CLOCK_BOOTTIME` minus `CLOCK_MONOTONIC`; see
/// clock_gettime(2).
pub fn suspended_time() -> Duration {
    if let Some(member) = current() {
        return member.suspended();
    }
    // Linux always has these clocks; a missing one reports no suspension.
    let read = |clock| clock_gettime(clock).map(Duration::from).unwrap_or_default();
    clock_offset(|| read(ClockId::CLOCK_BOOTTIME), || read(ClockId::CLOCK_MONOTONIC))
}

/// Two readings count as simultaneous if at most this much time passed between them.
const MAX_READ_GAP: Duration = Duration::from_millis(1);

/// Returns how far `clock` is ahead of `steady`. Retries if the thread was preempted between the readings, which would
/// look like an offset.
fn clock_offset(clock: impl Fn() -> Duration, steady: impl Fn() -> Duration) -> Duration {
    let mut before = steady();
    loop {
        let reading = clock();
        let after = steady();
        if after.saturating_sub(before) <= MAX_READ_GAP {
            return reading.saturating_sub(after);
        }
        before = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// A clock that returns these readings, in microseconds, in order.
    fn fake_clock(readings: &[u64]) -> impl Fn() -> Duration {
        let next = Cell::new(0);
        move || Duration::from_micros(readings[next.replace(next.get() + 1)])
    }

    #[test]
    fn clocks_that_were_not_read_together_are_read_again() {
        assert_eq!(clock_offset(fake_clock(&[9_001]), fake_clock(&[1_000, 1_002])), Duration::from_micros(7_999));
        // The thread was preempted before the first reading of the clock, then after the second.
        let steady = fake_clock(&[1_000, 6_002, 20_000, 20_002]);
        assert_eq!(clock_offset(fake_clock(&[14_001, 14_003, 28_001]), steady), Duration::from_micros(7_999));
        // The machine was suspended between two readings: the steady clock stood still.
        assert_eq!(clock_offset(fake_clock(&[909_001]), fake_clock(&[1_000, 1_002])), Duration::from_micros(907_999));
    }
}
