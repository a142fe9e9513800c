//! A seeded simulation of closed-loop clients, without a real clock: measures how a greedy flow affects another flow.

use super::dispatcher::{Arrival, Dispatcher, QueuingConfig, Ticket};
use super::work::WorkEstimate;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// The mean service time; actual times vary by ±50%.
const SERVICE_TIME: Duration = Duration::from_millis(4);
const SEATS: u32 = 8;
const REQUESTS: usize = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Request(usize),
    Response(usize, Ticket),
}

/// A client's index and the time of its request.
#[derive(Debug, Clone, Copy, Default)]
struct Client(usize, Duration);

struct Simulation {
    dice: StdRng,
    dispatcher: Dispatcher<Client>,
    events: BinaryHeap<Reverse<(Duration, u64, Event)>>,
    sequence: u64,
}

impl Simulation {
    fn schedule(&mut self, when: Duration, event: Event) {
        self.sequence += 1;
        self.events.push(Reverse((when, self.sequence, event)));
    }

    /// Starts executing a request.
    fn start(&mut self, now: Duration, ticket: Ticket) {
        let client = self.dispatcher.label(ticket).copied().unwrap_or_default().0;
        let duration = SERVICE_TIME.mul_f64(self.dice.random_range(0.5..1.5));
        self.schedule(now + duration, Event::Response(client, ticket));
    }

    fn send(&mut self, now: Duration, client: usize, flow: u64) {
        let arrival = self.dispatcher.arrive(now, flow, WorkEstimate::ONE);
        let (Arrival::Executing(ticket) | Arrival::Queued(ticket)) = arrival else {
            return self.schedule(now + SERVICE_TIME, Event::Request(client));
        };
        if let Some(label) = self.dispatcher.label(ticket) {
            *label = Client(client, now);
        }
        if let Arrival::Executing(ticket) = arrival {
            self.start(now, ticket);
        }
    }
}

/// The 99th percentile latency of client 0, which pauses after each response while the other clients never do.
fn p99_latency(seed: u64, config: QueuingConfig, others: usize) -> Duration {
    let mut rng = StdRng::seed_from_u64(seed);
    let flows: [u64; 2] = rng.random();

    let mut dispatcher = Dispatcher::default();
    dispatcher.configure(Duration::ZERO, config, SEATS);
    let mut simulation = Simulation { dice: rng, dispatcher, events: BinaryHeap::new(), sequence: 0 };
    (0..=others).for_each(|client| simulation.schedule(Duration::ZERO, Event::Request(client)));

    let mut times = Vec::new();
    while times.len() < REQUESTS {
        let Some(Reverse((now, _, event))) = simulation.events.pop() else { break };
        match event {
            Event::Request(0) => simulation.send(now, 0, flows[0]),
            Event::Request(client) => simulation.send(now, client, flows[1]),
            Event::Response(client, ticket) => {
                let sent_at = simulation.dispatcher.label(ticket).copied().unwrap_or_default().1;
                simulation.dispatcher.leave(now, ticket);
                if client == 0 {
                    times.push(now - sent_at);
                    let pause = SERVICE_TIME.mul_f64(simulation.dice.random_range(0.0..4.0));
                    simulation.schedule(now + pause, Event::Request(0));
                } else {
                    simulation.schedule(now, Event::Request(client));
                }
            }
        }

        while let Some(ticket) = simulation.dispatcher.pop_dispatched() {
            simulation.start(now, ticket);
        }
    }

    times.sort_unstable();
    times.get(times.len() * 99 / 100).copied().unwrap_or(Duration::MAX)
}

const QUEUES: QueuingConfig = QueuingConfig { queues: 64, hand_size: 6, length_limit: 50 };

#[test]
fn greedy_flow_does_not_starve_another() {
    for seed in 0..5 {
        let idle = p99_latency(seed, QUEUES, 0);
        for others in [64, 500] {
            let busy = p99_latency(seed, QUEUES, others);
            assert!(busy <= 2 * idle, "seed {seed}, {others} others: {busy:?}, idle {idle:?}");
        }
    }
}

#[test]
fn single_queue_does_not_isolate_flows() {
    let single_queue = QueuingConfig { queues: 1, hand_size: 1, length_limit: 50 };
    let idle = p99_latency(1, single_queue, 0);
    assert!(p99_latency(1, single_queue, 49) > 4 * idle);
}

/// Under any sequence of events, seats are neither leaked nor granted twice, and no request waits while nothing
/// executes.
#[test]
fn seats_add_up() {
    for seed in 0..200 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut dispatcher = Dispatcher::<()>::default();
        let mut now = Duration::ZERO;
        let mut tickets = Vec::new();
        let config = |rng: &mut StdRng| QueuingConfig { queues: rng.random_range(0..9), hand_size: 3, length_limit: 3 };
        dispatcher.configure(now, config(&mut rng), 5);

        for _ in 0..300 {
            now += Duration::from_millis(rng.random_range(0..5));
            match rng.random_range(0..20) {
                0 => {
                    let config = config(&mut rng);
                    dispatcher.configure(now, config, rng.random_range(1..9));
                }
                1..12 => {
                    let linger = Duration::from_millis(rng.random_range(0..3));
                    let work =
                        WorkEstimate { seats: rng.random_range(1..4), final_seats: rng.random_range(0..3), linger };
                    if let Arrival::Executing(ticket) | Arrival::Queued(ticket) =
                        dispatcher.arrive(now, rng.random_range(0..4), work)
                    {
                        tickets.push(ticket);
                    }
                }
                _ if !tickets.is_empty() => {
                    let ticket = tickets.swap_remove(rng.random_range(0..tickets.len()));
                    dispatcher.leave(now, ticket);
                }
                _ => {}
            }
            while dispatcher.pop_dispatched().is_some() {}

            let entries: Vec<_> =
                dispatcher.entries().map(|entry| (entry.started.is_some(), entry.work.width())).collect();
            let held: u32 = entries.iter().filter(|entry| entry.0).map(|entry| entry.1).sum();
            assert_eq!(entries.len(), tickets.len(), "seed {seed}");
            assert!(dispatcher.used() >= held, "seed {seed}: {} seats are taken of {held}", dispatcher.used());
            assert!(
                dispatcher.waiting() == 0 || dispatcher.used() > 0,
                "seed {seed}: requests are waiting but no seat is in use"
            );
        }

        tickets.into_iter().for_each(|ticket| dispatcher.leave(now, ticket));
        dispatcher.advance(now + Duration::from_secs(1));
        assert_eq!((dispatcher.used(), dispatcher.waiting(), dispatcher.is_idle()), (0, 0, true), "seed {seed}");
        assert_eq!(dispatcher.queues(), []);
    }
}
