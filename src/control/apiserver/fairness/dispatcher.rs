//! Fair queuing for one priority level, without I/O or a clock (upstream's `QueueSet`): decides which requests execute
//! and which wait.
//!
//! Each flow is dealt some of the queues ([`deal`]). All active queues should get the same number of seats, which
//! defines a virtual time: the seat-seconds that each of them could have used so far. A queue's next request starts, in
//! virtual time, when all earlier ones have been served; the request with the earliest virtual finish is dispatched
//! next. An idle queue earns no credit.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/fairqueuing/queueset/queueset.go`.

use super::demand::{Demand, DemandStats};
use super::shuffle_sharding::deal;
use super::work::WorkEstimate;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::time::Duration;

/// The assumed duration of a request until its actual duration is known.
const ESTIMATED_SERVICE_TIME: Duration = Duration::from_millis(3);

/// The queuing configuration of a level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct QueuingConfig {
    /// With zero queues, a request that finds no free seat is rejected.
    pub queues: u32,
    /// The number of queues dealt to each flow.
    pub hand_size: u32,
    /// The number of requests that may wait in each queue.
    pub length_limit: u32,
}

/// Identifies a waiting or executing request. Valid until it is passed to [`Dispatcher::leave`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u32);

/// The dispatcher's decision for an arriving request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    Executing(Ticket),
    /// [`Dispatcher::pop_dispatched`] will report when the request starts.
    Queued(Ticket),
    /// All seats are taken, and there are no queues.
    NoSeat,
    /// All seats are taken, and the queue is at its length limit.
    QueueFull,
}

/// A request as debug tables show it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry<'a, L> {
    pub label: &'a L,
    /// The request's queue, if there are queues, and its position there while it waits.
    pub queue: Option<u32>,
    pub position: Option<usize>,
    pub work: WorkEstimate,
    pub arrived: Duration,
    pub started: Option<Duration>,
}

/// A queue as debug tables show it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct QueueEntry {
    pub index: u32,
    pub waiting: usize,
    pub executing: u32,
    pub seats: u32,
    /// The sums of the waiting requests' initial seats and of their maximum seats.
    pub initial_seats: u32,
    pub max_seats: u32,
    /// Seat-nanoseconds.
    pub virtual_start: u128,
    pub work: u128,
}

#[derive(Debug)]
struct Request<L> {
    label: L,
    queue: Option<u32>,
    work: WorkEstimate,
    arrived: Duration,
    /// The virtual time at arrival.
    virtual_time: u128,
    started: Option<Duration>,
}

/// An active queue. Idle queues are not stored because there may be very many.
#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Ticket>,
    executing: u32,
    seats: u32,
    /// The virtual start of the next request, in seat-nanoseconds.
    virtual_start: u128,
    /// The estimated work of the waiting requests.
    work: u128,
}

/// The seats and queues of a priority level. The caller passes in the time, which never goes backward.
#[derive(Debug, Default)]
pub(super) struct Dispatcher<L> {
    config: QueuingConfig,
    seats: u32,
    /// Indexed by ticket.
    requests: Vec<Request<L>>,
    free: Vec<Ticket>,
    queues: HashMap<u32, Queue>,
    virtual_time: u128,
    now: Duration,
    /// The queue served last, and the number of requests dealt to queues. Both break ties round-robin.
    last_served: u32,
    dealt: usize,
    used: u32,
    waiting: usize,
    seats_queued: u32,
    /// Seats that stay taken for a while after their requests have ended.
    lingering: BinaryHeap<Reverse<(Duration, u32)>>,
    started: Vec<Ticket>,
    demand: Demand,
}

fn seat_time(seats: u32, time: Duration) -> u128 {
    u128::from(seats) * time.as_nanos()
}

/// The estimated work of a request, in seat-nanoseconds.
fn cost(work: WorkEstimate) -> u128 {
    seat_time(work.seats, ESTIMATED_SERVICE_TIME) + seat_time(work.final_seats, work.linger)
}

impl<L: Default> Dispatcher<L> {
    /// Changes the configuration. Waiting requests stay in their queues.
    pub(super) fn configure(&mut self, now: Duration, config: QueuingConfig, seats: u32) {
        self.advance(now);
        self.config = config;
        self.seats = seats;
        self.dispatch();
    }

    pub(super) fn resize(&mut self, now: Duration, seats: u32) {
        self.configure(now, self.config, seats);
    }

    pub(super) fn seats(&self) -> u32 {
        self.seats
    }

    #[cfg(test)]
    pub(super) fn used(&self) -> u32 {
        self.used
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Whether no request is waiting or executing.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.len() == self.free.len()
    }

    /// The seat demand since the last call.
    pub(super) fn demand(&mut self, now: Duration) -> DemandStats {
        self.advance(now);
        self.demand.sample(now)
    }

    /// Pops a request that was waiting and has now been dispatched.
    pub(super) fn pop_dispatched(&mut self) -> Option<Ticket> {
        self.started.pop()
    }

    /// The caller's data for a request. It initially holds an earlier request's data, so that allocations can be
    /// reused.
    pub(super) fn label(&mut self, ticket: Ticket) -> Option<&mut L> {
        self.requests.get_mut(ticket.0 as usize).map(|request| &mut request.label)
    }

    /// When lingering seats are next released while requests wait. Call [`Dispatcher::advance`] at that time.
    pub(super) fn release_at(&self) -> Option<Duration> {
        let Reverse((release_at, _)) = self.lingering.peek().filter(|_| self.waiting > 0)?;
        Some(*release_at)
    }

    /// Advances the time and releases expired lingering seats.
    pub(super) fn advance(&mut self, now: Duration) {
        let time = now.saturating_sub(self.now);
        self.now = self.now.max(now);
        if !self.queues.is_empty() {
            let busy = self.used.saturating_add(self.seats_queued).min(self.seats);
            self.virtual_time += seat_time(busy, time) / self.queues.len() as u128;
        }

        let mut released = false;
        while let Some(Reverse((release_at, seats))) = self.lingering.peek().copied()
            && release_at <= self.now
        {
            self.lingering.pop();
            self.used = self.used.saturating_sub(seats);
            released = true;
        }

        if released {
            self.dispatch();
            self.record_demand();
        }
    }

    /// Admits, queues or rejects a request of the flow with this hash.
    pub(super) fn arrive(&mut self, now: Duration, flow: u64, work: WorkEstimate) -> Arrival {
        self.advance(now);

        if self.config.queues == 0 {
            if !self.fits(work) {
                return Arrival::NoSeat;
            }
            let ticket = self.allocate(None, work);
            self.start(ticket);
            self.record_demand();
            return Arrival::Executing(ticket);
        }

        let index = self.shortest_queue(flow);
        let queue_len = self.queues.get(&index).map_or(0, |queue| queue.waiting.len());
        if self.used >= self.seats && queue_len >= self.config.length_limit as usize {
            return Arrival::QueueFull;
        }

        let ticket = self.allocate(Some(index), work);
        let virtual_time = self.virtual_time;
        let starts_now = self.waiting == 0 && self.fits(work);
        let queue = self.queues.entry(index).or_default();
        if queue_len == 0 {
            // An idle queue earns no credit: a request cannot start before it arrived.
            queue.virtual_start = queue.virtual_start.max(virtual_time);
        }

        if starts_now {
            self.start(ticket);
            self.record_demand();
            return Arrival::Executing(ticket);
        }

        queue.waiting.push_back(ticket);
        queue.work += cost(work);
        self.waiting += 1;
        self.seats_queued = self.seats_queued.saturating_add(work.width());

        self.dispatch();
        self.record_demand();

        // The request may have overtaken one that waits for more seats than are free.
        match self.started.iter().position(|started| *started == ticket) {
            Some(position) => {
                self.started.swap_remove(position);
                Arrival::Executing(ticket)
            }
            None => Arrival::Queued(ticket),
        }
    }

    /// Removes a request that has finished or stopped waiting.
    pub(super) fn leave(&mut self, now: Duration, ticket: Ticket) {
        self.advance(now);

        let Some(request) = self.requests.get(ticket.0 as usize) else { return };
        let work = request.work;
        let queue_index = request.queue;
        let started = request.started;

        self.free.push(ticket);
        self.started.retain(|other| *other != ticket);

        let mut queue = queue_index.and_then(|index| self.queues.get_mut(&index));
        match started {
            Some(started) => {
                if let Some(queue) = &mut queue {
                    // Replace the estimated duration with the actual one.
                    let actual = seat_time(work.seats, self.now.saturating_sub(started));
                    queue.virtual_start =
                        (queue.virtual_start + actual).saturating_sub(seat_time(work.seats, ESTIMATED_SERVICE_TIME));
                    queue.executing = queue.executing.saturating_sub(1);
                    queue.seats = queue.seats.saturating_sub(work.width());
                }

                if work.linger.is_zero() {
                    self.used = self.used.saturating_sub(work.width());
                } else {
                    self.lingering.push(Reverse((self.now.saturating_add(work.linger), work.width())));
                }
            }
            None => {
                if let Some(queue) = &mut queue {
                    queue.waiting.retain(|other| *other != ticket);
                    queue.work = queue.work.saturating_sub(cost(work));
                }

                self.waiting = self.waiting.saturating_sub(1);
                self.seats_queued = self.seats_queued.saturating_sub(work.width());
            }
        }

        if let Some(index) = queue_index {
            self.update_queue(index);
        }
        self.dispatch();
        self.record_demand();
    }

    /// Whether enough seats are free. A request wider than the level starts when nothing else is executing.
    fn fits(&self, work: WorkEstimate) -> bool {
        let free = self.seats.saturating_sub(self.used);
        free >= work.width() || self.used == 0 && self.seats > 0
    }

    fn record_demand(&mut self) {
        self.demand.set(self.now, self.used.saturating_add(self.seats_queued));
    }

    fn allocate(&mut self, queue: Option<u32>, work: WorkEstimate) -> Ticket {
        let arrived = self.now;
        let virtual_time = self.virtual_time;
        if let Some(ticket) = self.free.pop()
            && let Some(request) = self.requests.get_mut(ticket.0 as usize)
        {
            let label = std::mem::take(&mut request.label);
            *request = Request { label, queue, work, arrived, virtual_time, started: None };
            return ticket;
        }
        self.requests.push(Request { label: L::default(), queue, work, arrived, virtual_time, started: None });
        Ticket(u32::try_from(self.requests.len() - 1).unwrap_or(u32::MAX))
    }

    fn start(&mut self, ticket: Ticket) {
        let Some(request) = self.requests.get_mut(ticket.0 as usize) else { return };
        request.started = Some(self.now);
        self.used = self.used.saturating_add(request.work.width());
        if let Some(queue) = request.queue.and_then(|index| self.queues.get_mut(&index)) {
            queue.executing += 1;
            queue.seats = queue.seats.saturating_add(request.work.width());
            queue.virtual_start += cost(request.work);
        }
    }

    /// The queue with the least waiting work in a flow's hand.
    fn shortest_queue(&mut self, flow: u64) -> u32 {
        let (hand, count) = deal(flow, self.config.queues, self.config.hand_size.max(1));
        self.dealt = self.dealt.wrapping_add(1);
        let offset = self.dealt;
        let card = |position: usize| hand.get((position + offset) % count.max(1)).copied().unwrap_or(0);
        if self.waiting == 0 {
            return card(0);
        }
        let work = |index: &u32| self.queues.get(index).map_or(0, |queue| queue.work);
        (0..count).map(card).min_by_key(work).unwrap_or(0)
    }

    /// Updates a queue's virtual start after its head changed, or removes the queue if it is idle.
    fn update_queue(&mut self, index: u32) {
        let Some(queue) = self.queues.get_mut(&index) else { return };
        match queue.waiting.front().and_then(|ticket| self.requests.get(ticket.0 as usize)) {
            Some(first) => queue.virtual_start = queue.virtual_start.max(first.virtual_time),
            None if queue.executing == 0 => {
                self.queues.remove(&index);
            }
            None => {}
        }
    }

    /// Starts as many waiting requests as fit.
    fn dispatch(&mut self) {
        while self.waiting > 0 && self.used < self.seats {
            // Pick the queue whose head has the earliest virtual finish; break ties round-robin.
            let heads = self.queues.iter().filter_map(|(index, queue)| {
                let ticket = *queue.waiting.front()?;
                let work = self.requests.get(ticket.0 as usize)?.work;
                Some((
                    queue.virtual_start + cost(work),
                    index.wrapping_sub(self.last_served).wrapping_sub(1),
                    *index,
                    ticket,
                    work,
                ))
            });
            let Some((_, _, index, ticket, work)) = heads.min_by_key(|head| (head.0, head.1)) else { return };
            if !self.fits(work) {
                // No request may overtake this one, or it could starve.
                return;
            }

            if let Some(queue) = self.queues.get_mut(&index) {
                queue.waiting.pop_front();
                queue.work = queue.work.saturating_sub(cost(work));
            }
            self.waiting -= 1;
            self.seats_queued = self.seats_queued.saturating_sub(work.width());

            self.last_served = index;
            self.start(ticket);
            self.started.push(ticket);
            self.update_queue(index);
        }
    }

    /// All waiting and executing requests.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_, L>> {
        let free: std::collections::HashSet<u32> = self.free.iter().map(|ticket| ticket.0).collect();
        let taken = (0_u32..).zip(&self.requests).filter(move |(number, _)| !free.contains(number));

        taken.map(move |(number, request)| {
            let queue = request.queue.and_then(|index| self.queues.get(&index));
            let position = queue.and_then(|queue| queue.waiting.iter().position(|ticket| ticket.0 == number));
            Entry {
                label: &request.label,
                queue: request.queue,
                position,
                work: request.work,
                arrived: request.arrived,
                started: request.started,
            }
        })
    }

    /// The active queues, sorted by index.
    pub(super) fn queues(&self) -> Vec<QueueEntry> {
        let entry = |(index, queue): (&u32, &Queue)| {
            let waiting = queue.waiting.iter().filter_map(|ticket| self.requests.get(ticket.0 as usize));
            let waiting: Vec<WorkEstimate> = waiting.map(|request| request.work).collect();
            QueueEntry {
                index: *index,
                waiting: queue.waiting.len(),
                executing: queue.executing,
                seats: queue.seats,
                initial_seats: waiting.iter().map(|work| work.seats).sum(),
                max_seats: waiting.iter().map(WorkEstimate::width).sum(),
                virtual_start: queue.virtual_start,
                work: queue.work,
            }
        };

        let mut all: Vec<QueueEntry> = self.queues.iter().map(entry).collect();
        all.sort_unstable_by_key(|queue| queue.index);
        all
    }
}
