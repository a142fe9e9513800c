//! The deterministic simulation executor: one thread, a task order drawn from the seed, and virtual time that advances
//! only when no task is ready.

use parking_lot::Mutex;
use raftsman_util::splitmix::SplitMix64;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// Number of polls without time advancing that counts as a livelock.
const LIVELOCK_POLLS: u64 = 5_000_000;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

thread_local! {
    static EXECUTOR: RefCell<Option<Arc<Executor>>> = const { RefCell::new(None) };
}

/// The simulation on this thread; `None` in a real master.
pub fn current_executor() -> Option<Arc<Executor>> {
    EXECUTOR.with_borrow(Clone::clone)
}

/// Why a simulation could not continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Stuck {
    /// No task is ready and no timer is pending.
    #[error("deadlock: every task waits for another")]
    Deadlock,
    /// Tasks wake each other endlessly.
    #[error("{LIVELOCK_POLLS} steps without any time passing")]
    Livelock,
}

pub struct Executor {
    start: Instant,
    inner: Mutex<Inner>,
}

struct Inner {
    now: Duration,
    rng: SplitMix64,
    /// Sorted, because tasks woken together are woken in no defined order (`tokio::sync::watch` randomizes it).
    ready: Vec<u64>,
    tasks: BTreeMap<u64, Slot>,
    timers: BTreeMap<(Duration, u64), Waker>,
    last_id: u64,
    /// Finished or aborted tasks, dropped while no other task runs.
    ended: Vec<Task>,
}

impl Inner {
    fn new(seed: u64) -> Self {
        Self {
            now: Duration::ZERO,
            rng: SplitMix64::new(seed),
            ready: Vec::new(),
            tasks: BTreeMap::new(),
            timers: BTreeMap::new(),
            last_id: 0,
            ended: Vec::new(),
        }
    }

    fn mark_ready(&mut self, id: u64) {
        if let Err(at) = self.ready.binary_search(&id) {
            self.ready.insert(at, id);
        }
    }
}

struct Slot {
    /// `None` while the task is being polled.
    task: Option<Task>,
    queued: bool,
    waker: Waker,
}

/// A task that was taken from its slot to be polled.
struct ReadyTask {
    id: u64,
    task: Option<Task>,
    waker: Waker,
}

struct TaskWaker {
    id: u64,
    executor: Weak<Executor>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if let Some(executor) = self.executor.upgrade() {
            let mut inner = executor.inner.lock();
            if let Some(slot) = inner.tasks.get_mut(&self.id)
                && !std::mem::replace(&mut slot.queued, true)
            {
                inner.mark_ready(self.id);
            }
        }
    }
}

impl Executor {
    pub fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self { start: Instant::now(), inner: Mutex::new(Inner::new(seed)) })
    }

    /// Simulated time since the start.
    pub fn elapsed(&self) -> Duration {
        self.inner.lock().now
    }

    pub fn now(&self) -> Instant {
        self.start + self.elapsed()
    }

    /// Spawns a task and returns its ID.
    pub fn spawn(self: &Arc<Self>, task: Task) -> u64 {
        let mut inner = self.inner.lock();
        inner.last_id += 1;
        let id = inner.last_id;
        let waker = Waker::from(Arc::new(TaskWaker { id, executor: Arc::downgrade(self) }));
        inner.tasks.insert(id, Slot { task: Some(task), queued: true, waker });
        inner.mark_ready(id);
        id
    }

    pub fn abort(&self, id: u64) {
        let mut inner = self.inner.lock();
        if let Some(slot) = inner.tasks.remove(&id) {
            inner.ended.extend(slot.task);
        }
    }

    pub fn is_finished(&self, id: u64) -> bool {
        !self.inner.lock().tasks.contains_key(&id)
    }

    /// Runs all tasks until `main` completes.
    pub fn run<T>(self: &Arc<Self>, main: impl Future<Output = T>) -> Result<T, Stuck> {
        struct Guard;
        impl Drop for Guard {
            fn drop(&mut self) {
                EXECUTOR.set(None);
            }
        }

        EXECUTOR.set(Some(self.clone()));
        let _guard = Guard;

        let mut main = pin!(main);
        // The main future is task 0, whose slot holds nothing.
        let waker = Waker::from(Arc::new(TaskWaker { id: 0, executor: Arc::downgrade(self) }));
        let slot = Slot { task: None, queued: true, waker: waker.clone() };
        {
            let mut inner = self.inner.lock();
            inner.tasks.insert(0, slot);
            inner.mark_ready(0);
        }

        let result = self.run_loop(|| main.as_mut().poll(&mut Context::from_waker(&waker)));

        let remaining = std::mem::take(&mut self.inner.lock().tasks);
        drop(remaining);
        loop {
            let ended = std::mem::take(&mut self.inner.lock().ended);
            if ended.is_empty() {
                return result;
            }
        }
    }

    fn run_loop<T>(self: &Arc<Self>, mut main: impl FnMut() -> Poll<T>) -> Result<T, Stuck> {
        let mut steps = 0;
        loop {
            // Drop them without the lock, because their destructors call back into the executor.
            let ended = std::mem::take(&mut self.inner.lock().ended);
            drop(ended);

            let Some(ReadyTask { id, task, waker }) = self.next_ready() else {
                self.advance_time()?;
                steps = 0;
                continue;
            };

            steps += 1;
            if steps > LIVELOCK_POLLS {
                return Err(Stuck::Livelock);
            }

            if id == 0 {
                if let Poll::Ready(value) = main() {
                    return Ok(value);
                }
                continue;
            }

            let Some(mut task) = task else { continue };
            let done = task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();

            let mut inner = self.inner.lock();
            if done {
                inner.tasks.remove(&id);
            }
            match inner.tasks.get_mut(&id) {
                Some(slot) => slot.task = Some(task),
                None => inner.ended.push(task),
            }
        }
    }

    /// Picks a random ready task.
    fn next_ready(&self) -> Option<ReadyTask> {
        let mut inner = self.inner.lock();
        while !inner.ready.is_empty() {
            let count = inner.ready.len() as u64;
            let at = inner.rng.below(count) as usize;
            let id = inner.ready.remove(at);

            if let Some(slot) = inner.tasks.get_mut(&id) {
                slot.queued = false;
                return Some(ReadyTask { id, task: slot.task.take(), waker: slot.waker.clone() });
            }
        }
        None
    }

    /// Advances time to the next timer.
    fn advance_time(&self) -> Result<(), Stuck> {
        let due = {
            let mut inner = self.inner.lock();
            let Some((&(at, _), _)) = inner.timers.first_key_value() else {
                return Err(Stuck::Deadlock);
            };

            inner.now = inner.now.max(at);
            let now = inner.now;
            let mut due = Vec::new();
            while let Some(timer) = inner.timers.first_entry().filter(|timer| timer.key().0 <= now) {
                due.push(timer.remove());
            }
            due
        };

        due.into_iter().for_each(Waker::wake);
        Ok(())
    }

    /// Wakes all timers so that they recompute their deadlines.
    pub fn wake_timers(&self) {
        let wakers: Vec<Waker> = self.inner.lock().timers.values().cloned().collect();
        wakers.iter().for_each(Waker::wake_by_ref);
    }
}

/// A timer in true time.
pub struct Timer {
    executor: Arc<Executor>,
    key: Option<(Duration, u64)>,
    at: Duration,
}

impl Timer {
    pub fn at(executor: Arc<Executor>, at: Instant) -> Self {
        let at = at.saturating_duration_since(executor.start);
        Self { executor, key: None, at }
    }

    pub fn reset(&mut self, at: Instant) {
        self.at = at.saturating_duration_since(self.executor.start);
    }

    pub fn poll(&mut self, waker: &Waker) -> Poll<()> {
        let mut inner = self.executor.inner.lock();
        let registered = self.key.filter(|(at, _)| *at == self.at).and_then(|key| inner.timers.get(&key));
        if registered.is_some_and(|registered| registered.will_wake(waker)) {
            return Poll::Pending;
        }

        if let Some(key) = self.key.take() {
            inner.timers.remove(&key);
        }
        if inner.now >= self.at {
            return Poll::Ready(());
        }

        inner.last_id += 1;
        let key = (self.at, inner.last_id);
        inner.timers.insert(key, waker.clone());
        self.key = Some(key);
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(key) = self.key.take() {
            self.executor.inner.lock().timers.remove(&key);
        }
    }
}
