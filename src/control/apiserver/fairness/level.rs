//! A limited priority level at runtime: its dispatcher and the requests waiting on it.

use super::backoff::Backoff;
use super::demand::DemandStats;
use super::dispatcher::{Arrival, Dispatcher, Entry, QueueEntry, QueuingConfig, Ticket};
use super::shares::Limits;
use super::work::WorkEstimate;
use parking_lot::{Mutex, MutexGuard};
use std::num::NonZero;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The data kept with a request while it waits or executes.
#[derive(Debug, Default)]
pub(super) struct RequestLabel {
    pub schema: Arc<str>,
    /// The flow distinguisher. Its allocation is reused for the next request.
    pub flow: String,
    notify: Option<oneshot::Sender<()>>,
}

/// A limited priority level. The instance lives as long as a PriorityLevelConfiguration of this name exists.
pub(super) struct Level {
    pub name: Arc<str>,
    /// The queue that large lists pass through before they take seats. Lists never wait for a disk, so a few at once
    /// would use every CPU; those that wait here hold no seats.
    pub lists: Option<Arc<Level>>,
    created_at: Instant,
    state: Mutex<LevelState>,
}

/// The queuing configuration for large lists.
const LIST_QUEUING: QueuingConfig = QueuingConfig { queues: 64, hand_size: 6, length_limit: 50 };

#[derive(Default)]
struct LevelState {
    dispatcher: Dispatcher<RequestLabel>,
    limits: Limits,
    hand_size: u32,
    backoff: Backoff,
    /// A timer is set for the next release of lingering seats.
    timer_set: bool,
}

/// A seat or a position in a queue, released on drop.
pub(super) struct Permit {
    level: Arc<Level>,
    ticket: Ticket,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.level.state.lock();
        state.dispatcher.leave(self.level.now(), self.ticket);
        self.level.wake_dispatched(&mut state);
    }
}

/// An immediate rejection: the metrics reason and the `Retry-After` seconds.
pub(super) struct Rejection(pub &'static str, pub u64);

/// A locked view of a level, for debug tables and metrics.
pub(super) struct LevelGuard<'a>(MutexGuard<'a, LevelState>);

impl LevelGuard<'_> {
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_, RequestLabel>> {
        self.0.dispatcher.entries()
    }

    pub(super) fn queues(&self) -> Vec<QueueEntry> {
        self.0.dispatcher.queues()
    }

    pub(super) fn waiting(&self) -> usize {
        self.0.dispatcher.waiting()
    }

    pub(super) fn seats(&self) -> u32 {
        self.0.dispatcher.seats()
    }
}

impl Level {
    pub(super) fn new(name: &str) -> Self {
        let lists = Self { name: name.into(), lists: None, created_at: Instant::now(), state: Mutex::default() };
        let lists = Arc::new(lists);
        lists.configure(LIST_QUEUING, Limits::default());
        // Leave one CPU for everything else.
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        lists.set_seats(u32::try_from(cpus.saturating_sub(1)).unwrap_or(u32::MAX).max(1));
        Self { name: name.into(), lists: Some(lists), created_at: Instant::now(), state: Mutex::default() }
    }

    /// The dispatcher's clock.
    pub(super) fn now(&self) -> Duration {
        self.created_at.elapsed()
    }

    pub(super) fn inspect(&self) -> LevelGuard<'_> {
        LevelGuard(self.state.lock())
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state.lock().dispatcher.is_idle()
    }

    /// Applies the level's queuing configuration and seat limits.
    pub(super) fn configure(self: &Arc<Self>, config: QueuingConfig, limits: Limits) {
        let mut state = self.state.lock();
        let seats = state.dispatcher.seats();
        state.dispatcher.configure(self.now(), config, seats);
        state.limits = limits;
        state.hand_size = config.hand_size;
        self.wake_dispatched(&mut state);
    }

    /// The level's limits and its seat demand since the last call.
    pub(super) fn sample_demand(&self) -> (Limits, DemandStats) {
        let mut state = self.state.lock();
        (state.limits, state.dispatcher.demand(self.now()))
    }

    pub(super) fn set_seats(self: &Arc<Self>, seats: u32) {
        let mut state = self.state.lock();
        state.dispatcher.resize(self.now(), seats);
        self.wake_dispatched(&mut state);
    }

    /// Admits or queues a request. If a receiver is returned, the request must wait for it.
    ///
    /// # Errors
    /// No seat is free, and the level has no queues or the queue is full.
    pub(super) fn arrive(
        self: &Arc<Self>,
        schema: &Arc<str>,
        (hash, flow): (u64, &str),
        work: WorkEstimate,
    ) -> Result<(Permit, Option<oneshot::Receiver<()>>), Rejection> {
        let mut state = self.state.lock();
        let now = self.now();
        let max_seats = state.max_request_seats();

        let (ticket, waits) = match state.dispatcher.arrive(now, hash, work.capped(max_seats)) {
            Arrival::Executing(ticket) => (ticket, false),
            Arrival::Queued(ticket) => (ticket, true),
            Arrival::NoSeat => {
                return Err(Rejection("concurrency-limit", state.backoff.record_rejection(now.as_secs())));
            }
            Arrival::QueueFull => return Err(Rejection("queue-full", state.backoff.record_rejection(now.as_secs()))),
        };

        let mut dispatched = None;
        if let Some(label) = state.dispatcher.label(ticket) {
            if !Arc::ptr_eq(&label.schema, schema) {
                label.schema = schema.clone();
            }
            label.flow.clear();
            label.flow.push_str(flow);

            if waits {
                let (notify, receiver) = oneshot::channel();
                label.notify = Some(notify);
                dispatched = Some(receiver);
            }
        }

        self.wake_dispatched(&mut state);
        drop(state);

        Ok((Permit { level: self.clone(), ticket }, dispatched))
    }

    /// Records a queue timeout and returns the `Retry-After` seconds.
    pub(super) fn record_rejection(&self) -> u64 {
        let second = self.now().as_secs();
        self.state.lock().backoff.record_rejection(second)
    }

    /// Wakes dispatched requests and sets a timer for the next release of lingering seats.
    fn wake_dispatched(self: &Arc<Self>, state: &mut LevelState) {
        while let Some(ticket) = state.dispatcher.pop_dispatched() {
            if let Some(notify) = state.dispatcher.label(ticket).and_then(|label| label.notify.take()) {
                // A request that was just cancelled releases the seat on drop.
                let _ = notify.send(());
            }
        }

        if !state.timer_set
            && let Some(due) = state.dispatcher.release_at()
            && let Ok(runtime) = Handle::try_current()
        {
            state.timer_set = true;
            let level = self.clone();
            let wait = due.saturating_sub(self.now());

            runtime.spawn(async move {
                tokio::time::sleep(wait).await;
                let mut state = level.state.lock();
                state.timer_set = false;
                state.dispatcher.advance(level.now());
                level.wake_dispatched(&mut state);
            });
        }
    }
}

impl LevelState {
    /// The most seats that one request may take: a small share of the level, and few enough that one such request fits
    /// for each queue in a flow's hand.
    fn max_request_seats(&self) -> u32 {
        let nominal = self.limits.nominal;
        nominal.saturating_mul(3).div_ceil(20).min(nominal / self.hand_size.max(1)).max(1)
    }
}
