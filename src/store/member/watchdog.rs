//! Scheduling watchdog: boosts the Raft thread above all normal threads, but only while it is starved of CPU.
//!
//! With a permanent boost the thread handles each message as it arrives and nothing is batched, which costs two thirds
//! of the write throughput under load (`raftsman bench store`). Its nice value counts only within a session or cgroup,
//! so a few busy processes elsewhere can delay heartbeats beyond the election timeout.
//!
//! A thread cannot notice that it is waiting for a CPU. So a second, permanently boosted thread does nothing but check
//! the Raft thread's pulse, and boosts it before followers miss a heartbeat.

use parking_lot::Mutex;
use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// A kernel thread ID in this process.
pub(super) type ThreadId = i32;

/// The longest interval of the Raft thread's pulse. It exceeds the heartbeat interval of a LAN.
const PULSE_INTERVAL: Duration = Duration::from_millis(35);

/// From this age on, the pulse beats when the thread wakes for another reason. Heartbeats then spare it its own timer.
const MIN_PULSE_INTERVAL: Duration = Duration::from_millis(25);

/// The thread is boosted after this long without a pulse. Followers wait about five times as long for their leader.
const BOOST_THRESHOLD: Duration = Duration::from_millis(50);

/// Delays this long are logged, because followers may have elected another leader meanwhile.
const LOG_THRESHOLD: Duration = Duration::from_millis(150);

/// How long a boost lasts: enough for several heartbeats, but short, because the member's own work may have caused the
/// delay.
const BOOST_PERIOD: Duration = Duration::from_secs(1);

/// Shows that the Raft thread is running its tasks.
pub(super) struct Pulse {
    last: Mutex<Instant>,
    due: Notify,
}

impl Pulse {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { last: Mutex::new(Instant::now()), due: Notify::new() })
    }

    /// Called whenever the Raft thread wakes.
    pub(super) fn on_wake(&self, now: Instant) {
        if self.age(now) >= MIN_PULSE_INTERVAL {
            self.due.notify_one();
        }
    }

    /// Must run on the Raft thread.
    pub(super) async fn beat(self: Arc<Self>) {
        loop {
            let _ = tokio::time::timeout(PULSE_INTERVAL, self.due.notified()).await;
            let now = Instant::now();
            let before = std::mem::replace(&mut *self.last.lock(), now);
            let late = now.saturating_duration_since(before + PULSE_INTERVAL);
            if late >= LOG_THRESHOLD {
                tracing::info!(?late, "the Raft thread was delayed by machine load or by its own work");
            }
        }
    }

    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(*self.last.lock())
    }
}

/// Starts the watchdog for the thread `raft`; it exits when `pulse` is dropped. For `set_boost`, see
/// [`crate::StoreConfig::set_thread_priority`].
pub(super) fn spawn_watchdog(raft: ThreadId, pulse: Weak<Pulse>, set_boost: fn(ThreadId, bool)) -> io::Result<()> {
    let watch = move || {
        set_boost(rustix::thread::gettid().as_raw_nonzero().get(), true);
        let mut state = BoostState::default();
        while let Some(pulse) = pulse.upgrade() {
            let now = Instant::now();
            let age = pulse.age(now);
            if let Some(boost) = state.observe(age, now) {
                set_boost(raft, boost);
            }
            drop(pulse);
            std::thread::sleep(next_check(age));
        }
    };
    std::thread::Builder::new().name("raft-guard".into()).stack_size(64 << 10).spawn(watch).map(drop)
}

/// The time until a pulse of this age reaches the threshold, so that the watchdog wakes once per pulse.
fn next_check(age: Duration) -> Duration {
    if age < BOOST_THRESHOLD { BOOST_THRESHOLD.saturating_sub(age) } else { PULSE_INTERVAL }
}

#[derive(Debug, Default)]
struct BoostState {
    boosted_until: Option<Instant>,
}

impl BoostState {
    /// Takes the age of the last pulse, and returns the new boost setting if it changes.
    fn observe(&mut self, age: Duration, now: Instant) -> Option<bool> {
        let was_boosted = self.boosted_until.is_some();
        if age >= BOOST_THRESHOLD {
            self.boosted_until = Some(now + BOOST_PERIOD);
        } else if self.boosted_until.is_some_and(|until| now >= until) {
            self.boosted_until = None;
        }
        let is_boosted = self.boosted_until.is_some();
        (is_boosted != was_boosted).then_some(is_boosted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::sync::mpsc;

    #[test]
    fn boost_lasts_while_starved_and_for_a_period_after() {
        let (mut state, start) = (BoostState::default(), Instant::now());
        let mut observe =
            |age: u64, at: u64| state.observe(Duration::from_millis(age), start + Duration::from_millis(at));
        assert_eq!(observe(15, 0), None);
        assert_eq!(observe(50, 500), Some(true));
        assert_eq!(observe(0, 1_000), None);
        assert_eq!(observe(60, 1_250), None, "already boosted; the boost is extended");
        assert_eq!(observe(0, 2_000), None);
        assert_eq!(observe(0, 2_250), Some(false));
        assert_eq!(observe(0, 2_500), None);
    }

    #[test]
    fn watchdog_sleeps_until_the_pulse_is_overdue() {
        let waits = [0, 15, 49, 50, 900].map(|age| next_check(Duration::from_millis(age)).as_millis());
        assert_eq!(waits, [50, 35, 1, 35, 35]);
    }

    #[test]
    fn wake_up_beats_only_a_pulse_that_is_nearly_due() {
        let pulse = Pulse::new();
        let last = *pulse.last.lock();
        let beats = [0, 24, 25, 3].map(|age| {
            pulse.on_wake(last + Duration::from_millis(age));
            pulse.due.notified().now_or_never().is_some()
        });
        assert_eq!(beats, [false, false, true, false]);
    }

    /// A starved thread cannot boost itself: by the time it runs again, the followers have waited just as long.
    #[test]
    fn watchdog_boosts_starved_thread() {
        static CALLS: Mutex<Option<mpsc::Sender<(ThreadId, bool)>>> = Mutex::new(None);
        let (sender, calls) = mpsc::channel();
        *CALLS.lock() = Some(sender);
        // This pulse never beats.
        let pulse = Pulse::new();
        spawn_watchdog(7, Arc::downgrade(&pulse), |thread, boost| {
            if let Some(sender) = &*CALLS.lock() {
                sender.send((thread, boost)).unwrap_or_default();
            }
        })
        .unwrap();
        let (watchdog, boost) = calls.recv_timeout(Duration::from_secs(60)).unwrap();
        assert!(boost && watchdog != 7, "the watchdog boosts itself first");
        assert_eq!(calls.recv_timeout(Duration::from_secs(60)).unwrap(), (7, true));
    }
}
