//! CLOCK_BOOTTIME: advances during suspend and is unaffected by changes to the wall clock.

use nix::sys::time::TimeSpec;
use nix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Time since boot. Returns `Duration::MAX` if the clock is unreadable, so that every deadline counts as expired.
pub fn boottime() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::MAX, Duration::from)
}

/// Sleeps until `deadline` on CLOCK_BOOTTIME. May return early.
pub fn sleep_until(deadline: Duration) {
    let deadline = TimeSpec::from_duration(deadline);
    let flags = nix::time::ClockNanosleepFlags::TIMER_ABSTIME;
    let _ = nix::time::clock_nanosleep(ClockId::CLOCK_BOOTTIME, flags, &deadline);
}
