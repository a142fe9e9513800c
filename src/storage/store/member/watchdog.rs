//! Scheduling watchdog: boosts the Raft thread above all normal threads, but only while it is starved of CPU.
//!
//! With a permanent boost the thread handles each message as it arrives and nothing is batched, which costs two thirds
//! of the write throughput under load (`raftsman bench store`). Its nice value counts only within a session or cgroup,
//! so a few busy processes elsewhere can delay heartbeats beyond the election timeout.
//!
//! A thread cannot notice that it is waiting for a CPU. So a second, permanently boosted thread does nothing but check
//! the Raft thread's liveness timestamp, and boosts that thread before followers miss a heartbeat.
//!
//! The Raft thread refreshes the timestamp when it wakes for other work, and each refresh postpones a kernel timer on
//! which the watchdog sleeps. So while heartbeats flow, the check wakes neither thread. An idle thread wakes only for
//! idle heartbeats, so all limits are longer until it is busy or has been starved.

use crate::config::Profile;
use crate::raft::config::Timing;
use parking_lot::Mutex;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// A kernel thread ID in this process.
pub(super) type ThreadId = i32;

/// The watchdog wakes the Raft thread to refresh a timestamp of this age. It exceeds the normal heartbeat interval of a LAN.
const REFRESH_INTERVAL: Duration = Duration::from_millis(35);

/// The minimum age at which the timestamp is refreshed when the thread wakes for other work. Its sum with the heartbeat
/// interval is below [`REFRESH_INTERVAL`].
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(4);

/// The thread is boosted after this long without a refresh. Followers wait six times as long for their leader.
const BOOST_THRESHOLD: Duration = Duration::from_millis(50);

/// Delays this long, beyond [`REFRESH_INTERVAL`], are logged because they can cause an election. On a LAN, a leader
/// suspends its heartbeats if its followers have not responded for 180 ms.
const LOG_THRESHOLD: Duration = Duration::from_millis(75);

/// Added to the limits above while the thread is idle, so that idle heartbeats arrive before a refresh is due. Like those
/// limits, it is a LAN's value on every profile. On a WAN, the watchdog therefore wakes the thread between heartbeats.
const IDLE_ALLOWANCE: Duration = Timing::from_profile(Profile::Lan).idle_extension().saturating_add(IDLE_MARGIN);

/// By how much more than a normal heartbeat an idle one may be late.
const IDLE_MARGIN: Duration = Duration::from_millis(5);

/// The thread is busy after this many consecutive refreshes within [`REFRESH_INTERVAL`] of each other.
const BUSY_REFRESHES: u32 = 16;

/// How long the thread counts as busy after that, or after it was starved.
const BUSY_PERIOD: Duration = Duration::from_secs(3);

/// How long a boost lasts: enough for several heartbeats, but short, because the member's own work may have caused the
/// delay.
const BOOST_PERIOD: Duration = Duration::from_secs(1);

/// The history of the timestamp's refreshes.
#[derive(Debug)]
struct Refreshes {
    last: Instant,
    /// Consecutive refreshes within [`REFRESH_INTERVAL`] of each other.
    frequent: u32,
    busy_until: Instant,
}

impl Refreshes {
    fn starting_at(now: Instant) -> Self {
        Self { last: now, frequent: 0, busy_until: now + BUSY_PERIOD }
    }

    /// The time after the last refresh that does not count towards its age.
    fn allowance(&self) -> Duration {
        if self.last < self.busy_until { Duration::ZERO } else { IDLE_ALLOWANCE }
    }

    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last + self.allowance())
    }

    fn record(&mut self, now: Instant) {
        let is_frequent = now < self.last + REFRESH_INTERVAL;
        self.frequent = if is_frequent { self.frequent.saturating_add(1) } else { 0 };

        if self.frequent >= BUSY_REFRESHES || self.age(now) >= BOOST_THRESHOLD {
            self.busy_until = now + BUSY_PERIOD;
        }
        self.last = now;
    }
}

/// Records when the Raft thread last ran its tasks.
pub(super) struct Liveness {
    refreshes: Mutex<Refreshes>,
    due: Notify,
    /// The timerfd on which the watchdog sleeps.
    timer: OwnedFd,
}

impl Liveness {
    pub(super) fn new() -> io::Result<Arc<Self>> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        let refreshes = Mutex::new(Refreshes::starting_at(Instant::now()));

        Ok(Arc::new(Self { refreshes, due: Notify::new(), timer }))
    }

    /// Called whenever the Raft thread wakes.
    pub(super) fn on_wake(&self, now: Instant) {
        if now >= self.refreshes.lock().last + MIN_REFRESH_INTERVAL {
            self.due.notify_one();
        }
    }

    /// Refreshes the timestamp whenever that is due. Must run on the Raft thread.
    pub(super) async fn refresh_loop(self: Arc<Self>) {
        loop {
            self.due.notified().await;
            let now = Instant::now();
            let (age, allowance) = {
                let mut refreshes = self.refreshes.lock();
                let age = refreshes.age(now);
                refreshes.record(now);
                (age, refreshes.allowance())
            };

            // After a failure, the watchdog only wakes earlier.
            let _ = self.set_timer(allowance + REFRESH_INTERVAL);

            let late = age.saturating_sub(REFRESH_INTERVAL);
            if late >= LOG_THRESHOLD {
                tracing::info!(?late, "the Raft thread was delayed by machine load or by its own work");
            }
        }
    }

    fn age(&self, now: Instant) -> Duration {
        self.refreshes.lock().age(now)
    }

    /// `delay` must not be zero, which disarms the timer.
    fn set_timer(&self, delay: Duration) -> io::Result<()> {
        let it_value = Timespec::try_from(delay).map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
        timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }

    /// Blocks until the timer expires.
    fn wait_for_timer(&self) -> io::Result<()> {
        let mut expirations = [0_u8; 8];
        rustix::io::read(&self.timer, &mut expirations)?;
        Ok(())
    }
}

/// Starts the watchdog for the thread `raft`; it exits when `liveness` is dropped. For `set_boost`, see
/// [`crate::StoreConfig::set_thread_priority`].
pub(super) fn spawn_watchdog(
    raft: ThreadId,
    liveness: Weak<Liveness>,
    set_boost: fn(ThreadId, bool),
) -> io::Result<()> {
    let watch = move || {
        set_boost(rustix::thread::gettid().as_raw_nonzero().get(), true);

        let mut state = BoostState::default();
        while let Some(liveness) = liveness.upgrade() {
            let now = Instant::now();
            let age = liveness.age(now);
            if let Some(boost) = state.observe(age, now) {
                set_boost(raft, boost);
            }

            let delay = next_check(age);
            // A boost must end on time, so refreshes do not postpone its checks.
            let uses_timer = state.boosted_until.is_none() && liveness.set_timer(delay).is_ok();
            if age >= REFRESH_INTERVAL {
                liveness.due.notify_one();
            }

            if !uses_timer || liveness.wait_for_timer().is_err() {
                drop(liveness);
                std::thread::sleep(delay);
            }
        }
    };

    std::thread::Builder::new().name("raft-guard".into()).stack_size(64 << 10).spawn(watch).map(drop)
}

/// The time until a timestamp of this age is due for a refresh or, if it already is, reaches [`BOOST_THRESHOLD`]. Never
/// zero.
fn next_check(age: Duration) -> Duration {
    let next = [REFRESH_INTERVAL, BOOST_THRESHOLD].into_iter().find(|limit| age < *limit);
    next.map_or(REFRESH_INTERVAL, |limit| limit.saturating_sub(age))
}

#[derive(Debug, Default)]
struct BoostState {
    boosted_until: Option<Instant>,
}

impl BoostState {
    /// Takes the age of the timestamp, and returns the new boost setting if it changes.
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
        let mut state = BoostState::default();
        let start = Instant::now();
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
    fn watchdog_sleeps_until_the_refresh_is_overdue() {
        let waits = [0, 15, 35, 49, 50, 900].map(|age| next_check(Duration::from_millis(age)).as_millis());
        assert_eq!(waits, [35, 20, 15, 1, 35, 35]);
    }

    #[test]
    fn limits_are_longer_only_while_the_thread_is_idle() {
        let mut refreshes = Refreshes::starting_at(Instant::now());
        let mut allowance_after = |count: u32, gap: u64| {
            for _ in 0..count {
                refreshes.record(refreshes.last + Duration::from_millis(gap));
            }
            refreshes.allowance()
        };

        assert_eq!(allowance_after(200, 31), Duration::ZERO, "normal heartbeats");
        assert_eq!(allowance_after(100, 36), IDLE_ALLOWANCE, "woken only by the watchdog");
        assert_eq!(allowance_after(100, 91), IDLE_ALLOWANCE, "idle heartbeats");
        assert_eq!(allowance_after(1, 115), Duration::ZERO, "starved");
        assert_eq!(allowance_after(100, 36), IDLE_ALLOWANCE);
        assert_eq!(allowance_after(BUSY_REFRESHES, 5), Duration::ZERO, "under load");
    }

    #[test]
    fn wake_up_does_not_repeat_a_recent_refresh() {
        let liveness = Liveness::new().unwrap();
        let last = liveness.refreshes.lock().last;
        let refreshes = [0, 3, 4, 2].map(|age| {
            liveness.on_wake(last + Duration::from_millis(age));
            liveness.due.notified().now_or_never().is_some()
        });
        assert_eq!(refreshes, [false, false, true, false]);
    }

    /// A starved thread cannot boost itself: by the time it runs again, the followers have waited just as long.
    #[test]
    fn watchdog_boosts_starved_thread() {
        static CALLS: Mutex<Option<mpsc::Sender<(ThreadId, bool)>>> = Mutex::new(None);
        let (sender, calls) = mpsc::channel();
        *CALLS.lock() = Some(sender);

        // This timestamp is never refreshed.
        let liveness = Liveness::new().unwrap();
        spawn_watchdog(7, Arc::downgrade(&liveness), |thread, boost| {
            if let Some(sender) = &*CALLS.lock() {
                sender.send((thread, boost)).unwrap_or_default();
            }
        })
        .unwrap();

        let (watchdog, boost) = calls.recv_timeout(Duration::from_secs(60)).unwrap();
        assert!(boost && watchdog != 7, "the watchdog boosts itself first");
        assert_eq!(calls.recv_timeout(Duration::from_secs(60)).unwrap(), (7, true));
        // The watchdog has also requested a refresh.
        futures::executor::block_on(liveness.due.notified());
    }
}
