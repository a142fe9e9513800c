//! The context of one simulated member process: its clock, its random numbers, and whether its tasks may run.

use super::executor::Executor;
use super::join::AbortHandle;
use parking_lot::Mutex;
use raftsman_util::splitmix::SplitMix64;
use std::cell::RefCell;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;
use tokio::time::Instant;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Context>>> = const { RefCell::new(None) };
}

/// The member whose task is running; `None` in a real master, and outside of members in a simulation.
pub fn current() -> Option<Arc<Context>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Runs a closure in a member's context.
pub fn enter<T>(context: &Arc<Context>, run: impl FnOnce() -> T) -> T {
    struct Guard(Option<Arc<Context>>);
    impl Drop for Guard {
        fn drop(&mut self) {
            CURRENT.set(self.0.take());
        }
    }
    let _guard = Guard(CURRENT.replace(Some(context.clone())));
    run()
}

pub struct Context {
    executor: Arc<Executor>,
    inner: Mutex<Inner>,
}

struct Inner {
    phase: Phase,
    /// Tasks that wanted to run while the member was frozen.
    parked: Vec<Waker>,
    tasks: Vec<AbortHandle>,
    clock: Clock,
    /// When the machine was suspended, in true time.
    suspended_since: Option<Instant>,
    /// Total time suspended.
    suspended: Duration,
    rng: SplitMix64,
    io_time: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    Frozen,
    Dead,
}

/// The member's clock: the true and local time of its last adjustment, and its speed in millionths.
#[derive(Clone, Copy)]
struct Clock {
    anchor: Instant,
    local: Instant,
    speed_ppm: u64,
}

impl Clock {
    fn local_time(&self, now: Instant) -> Instant {
        self.local + scale(now.saturating_duration_since(self.anchor), self.speed_ppm, 1_000_000)
    }

    fn reached_at(&self, local: Instant) -> Instant {
        self.anchor + scale(local.saturating_duration_since(self.local), 1_000_000, self.speed_ppm)
    }
}

fn scale(duration: Duration, numerator: u64, denominator: u64) -> Duration {
    let nanos = duration.as_nanos().saturating_mul(u128::from(numerator)).div_ceil(u128::from(denominator.max(1)));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

impl Context {
    /// Creates a running member with an exact clock.
    pub fn new(executor: Arc<Executor>, seed: u64) -> Arc<Self> {
        let now = executor.now();
        let clock = Clock { anchor: now, local: now, speed_ppm: 1_000_000 };
        let inner = Inner {
            phase: Phase::Running,
            parked: Vec::new(),
            tasks: Vec::new(),
            clock,
            suspended_since: None,
            suspended: Duration::ZERO,
            rng: SplitMix64::new(seed),
            io_time: Duration::ZERO,
        };

        Arc::new(Self { executor, inner: Mutex::new(inner) })
    }

    /// Whether a task may run now. If the member is frozen, the task is woken on thaw.
    pub fn may_run(&self, waker: &Waker) -> bool {
        let mut inner = self.inner.lock();
        match inner.phase {
            Phase::Running => true,
            Phase::Frozen => {
                inner.parked.push(waker.clone());
                false
            }
            Phase::Dead => false,
        }
    }

    /// Registers a task to be aborted when the member is killed.
    pub fn register_task(&self, task: AbortHandle) {
        let mut inner = self.inner.lock();
        if inner.phase == Phase::Dead {
            task.abort();
            return;
        }
        if inner.tasks.len() == inner.tasks.capacity() {
            inner.tasks.retain(|task| !task.is_finished());
        }
        inner.tasks.push(task);
    }

    /// Pauses all tasks until [`Context::thaw`]; the clock keeps running.
    pub fn freeze(&self) {
        let mut inner = self.inner.lock();
        if inner.phase == Phase::Running {
            inner.phase = Phase::Frozen;
        }
    }

    /// Pauses all tasks and the clock, like a suspended machine.
    pub fn suspend(&self) {
        let now = self.executor.now();
        let mut inner = self.inner.lock();
        if inner.phase == Phase::Running {
            inner.phase = Phase::Frozen;
            inner.suspended_since = Some(now);
        }
    }

    /// Total time for which the machine has been suspended.
    pub fn suspended(&self) -> Duration {
        self.inner.lock().suspended
    }

    /// Resumes a frozen or suspended member.
    pub fn thaw(&self) {
        let now = self.executor.now();
        let mut inner = self.inner.lock();
        if let Some(since) = inner.suspended_since.take() {
            let local = inner.clock.local_time(since);
            inner.clock = Clock { anchor: now, local, ..inner.clock };
            inner.suspended += now.saturating_duration_since(since);
        }
        if inner.phase == Phase::Frozen {
            inner.phase = Phase::Running;
            inner.parked.drain(..).for_each(Waker::wake);
        }
    }

    /// Aborts all of the member's tasks, including those waiting for a simulated disk.
    pub fn kill(&self) {
        let tasks = {
            let mut inner = self.inner.lock();
            inner.phase = Phase::Dead;
            inner.parked.clear();
            std::mem::take(&mut inner.tasks)
        };
        tasks.iter().for_each(AbortHandle::abort);
    }

    pub fn is_dead(&self) -> bool {
        self.inner.lock().phase == Phase::Dead
    }

    /// The member's local time.
    pub fn now(&self) -> Instant {
        self.inner.lock().clock.local_time(self.executor.now())
    }

    /// The true time at which the member's clock reaches `local`, at its current speed.
    pub fn reached_at(&self, local: Instant) -> Instant {
        self.inner.lock().clock.reached_at(local)
    }

    /// Advances the clock by `forward`, and sets its speed in millionths of the true speed.
    pub fn set_clock(&self, forward: Duration, speed_ppm: u64) {
        let now = self.executor.now();
        {
            let mut inner = self.inner.lock();
            let now = inner.suspended_since.unwrap_or(now);
            let local = inner.clock.local_time(now) + forward;
            inner.clock = Clock { anchor: now, local, speed_ppm: speed_ppm.max(1) };
        }
        self.executor.wake_timers();
    }

    /// Returns the member's next random number (SplitMix64).
    pub fn next_random(&self) -> u64 {
        self.inner.lock().rng.next_u64()
    }

    /// Records time spent on simulated I/O; the next [`super::step`] waits for it.
    pub fn add_io_time(&self, cost: Duration) {
        self.inner.lock().io_time += cost;
    }

    /// Returns and resets the accumulated I/O time.
    pub fn take_io_time(&self) -> Duration {
        std::mem::take(&mut self.inner.lock().io_time)
    }

    pub fn executor(&self) -> &Arc<Executor> {
        &self.executor
    }
}
