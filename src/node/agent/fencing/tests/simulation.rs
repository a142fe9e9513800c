//! Seeded simulation of fencing with witnesses: one node with a pod that the leader always wants to reassign, five
//! other nodes, drifting clocks, one-way partitions, late messages, stalled streams, restarts, leader changes, and
//! changing witness sets and heartbeat intervals.
//!
//! [`LeaseTracker`], [`VouchLedger`] and the rules of [`raftsman_api::fencing`] are the real ones; I/O, Raft and the
//! supervisor are modelled. After the faults, the node must stop calling `Renew`. The pod must keep running through an
//! outage of all masters and through a stall of its node's stream, and be reassigned in time once partitioned.

use crate::fencing::{LeaseTracker, VouchLedger};
use raftsman_api::fencing::{FencingPolicy, Witness, WitnessSet, confirms_silence, next_witness_sets};
use raftsman_api::heartbeat::{self, MIN_INTERVAL};
use raftsman_runtime::interface::FencingLease;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SMALL_CLUSTER: Timing = Timing { deadline: 10, interval: 1 };
const LARGE_CLUSTER: Timing = Timing { deadline: 30, interval: 10 };
const SEEDS: u64 = 200;
/// Hosts: the node, its possible witnesses, and the masters as one.
const NODE: usize = 0;
const MASTERS: usize = 6;
/// When each phase begins, in milliseconds.
const HEALED: u64 = 400_000;
const MASTERS_DOWN: u64 = HEALED + 40_000;
const MASTERS_BACK: u64 = MASTERS_DOWN + 60_000;
const STREAM_STALLED: u64 = MASTERS_BACK + 10_000;
const CUT_OFF: u64 = STREAM_STALLED + 40_000;
/// From here until the masters are down, heartbeats alone renew the lease.
const SETTLED: u64 = MASTERS_DOWN - 8_000;
/// The milliseconds that ticks and messages add to the leader's wait.
const RELEASE_MARGIN: u64 = 2_300;
const TICK: u64 = 1_000;
/// Freezing takes at most this long.
const FREEZE_DELAY: u64 = 2_900;

/// In seconds.
#[derive(Debug, Clone, Copy)]
struct Timing {
    deadline: u64,
    /// The longest heartbeat interval. During the faults, each leader chooses one up to this.
    interval: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    LeaderIgnoresWitnesses,
    OneConfirmationIsEnough,
    OneVouchIsEnough,
    VouchesReviveExpiredLease,
    RestartedWitnessForgets,
    OnlyTheNewestSetIsAsked,
    NobodyVouches,
    HeartbeatCountsFromItsAcknowledgement,
    NoFallback,
    HeartbeatsRenewNothing,
}

/// How a node asks the leader for a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Heartbeat,
    Call,
}

enum Event {
    Tick,
    Fault,
    Renew { request: Request, term: u64, sent: Duration },
    Renewed { request: Request, sent: Duration, interval: Duration },
    Vouch { witness: usize, round: usize },
    Vouched { round: usize },
    RequestGrant { pod: u64, epoch: u32 },
    Grant { pod: u64, epoch: u32, current: u64 },
    Listed { revision: u64, newest: Option<WitnessSet> },
    InUse(u64),
    RequestSilence { witness: usize, check: usize },
    Silence { witness: usize, check: usize, silent_for: Duration },
    Delete { term: u64, revision: u64 },
    Supervise,
}

/// The node's requests for vouches.
struct Round {
    set: WitnessSet,
    sent: Duration,
    vouches: usize,
}

/// The leader's requests to witnesses.
struct Check {
    term: u64,
    sets: Vec<WitnessSet>,
    requested_at: Duration,
    confirming: BTreeSet<usize>,
}

struct Leader {
    term: u64,
    last_seen: Duration,
    confirmed: Option<Duration>,
}

struct Simulation {
    seed: u64,
    timing: Timing,
    policy: FencingPolicy,
    bug: Bug,
    random: StdRng,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    sequence: u64,
    rates: [f64; MASTERS + 1],
    links: [[bool; MASTERS + 1]; MASTERS + 1],
    ledgers: Vec<VouchLedger>,
    // The node.
    tracker: LeaseTracker,
    /// Heartbeats are lost, while calls reach the leader through another master.
    is_stream_stalled: bool,
    last_call: u64,
    rounds: Vec<Round>,
    view: (u64, Option<WitnessSet>),
    saved: Option<WitnessSet>,
    own_pod: u64,
    granted_epoch: u32,
    running_in: Option<u32>,
    // The masters.
    leader: Option<Leader>,
    interval: Duration,
    checks: Vec<Check>,
    desired_witnesses: Vec<Witness>,
    listed: Vec<WitnessSet>,
    in_use: u64,
    pod: u64,
    pod_revision: u64,
    written_grant: u32,
    last_reassigned: u64,
}

fn host(witness: &Witness) -> usize {
    witness.address.port().into()
}

impl Simulation {
    fn new(seed: u64, timing: Timing, bug: Bug) -> Self {
        let policy = FencingPolicy { freeze: true, deadline: Duration::from_secs(timing.deadline) };
        let mut random = StdRng::seed_from_u64(seed);
        let mut simulation = Self {
            seed,
            timing,
            policy,
            bug,
            rates: std::array::from_fn(|_| random.random_range(0.991..1.009)),
            random,
            now: 0,
            events: BTreeMap::new(),
            sequence: 0,
            links: [[true; MASTERS + 1]; MASTERS + 1],
            ledgers: (0..MASTERS).map(|_| VouchLedger::new(Duration::ZERO)).collect(),
            tracker: LeaseTracker::new(FencingLease::default(), policy.deadline),
            is_stream_stalled: false,
            last_call: 0,
            rounds: Vec::new(),
            view: (0, None),
            saved: None,
            own_pod: 0,
            granted_epoch: 0,
            running_in: None,
            leader: None,
            interval: MIN_INTERVAL,
            checks: Vec::new(),
            desired_witnesses: Vec::new(),
            listed: Vec::new(),
            in_use: 0,
            pod: 0,
            pod_revision: 0,
            written_grant: 0,
            last_reassigned: 0,
        };

        simulation.elect();
        simulation.change_nodes(0);
        simulation.after(0, Event::Tick);
        simulation.after(5_000, Event::Fault);
        simulation
    }

    fn clock(&self, host: usize) -> Duration {
        Duration::from_micros((self.now as f64 * 1000.0 * self.rates[host]) as u64)
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), event);
    }

    fn delay(&mut self) -> u64 {
        let longest = match self.random.random_range(0..100) {
            _ if self.now >= HEALED => 50,
            0..80 => 50,
            80..95 => 3_000,
            _ => 25_000,
        };
        self.random.random_range(1..longest)
    }

    fn send(&mut self, from: usize, to: usize, event: Event) {
        if self.links[from][to] {
            let delay = self.delay();
            self.after(delay, event);
        }
    }

    fn elect(&mut self) {
        self.leader = Some(Leader { term: self.sequence, last_seen: self.clock(MASTERS), confirmed: None });
        let longest = self.timing.interval;
        self.interval = Duration::from_secs(if self.now < HEALED { 1 + self.sequence % longest } else { longest });
    }

    fn is_linked_to_masters(&self, host: usize) -> bool {
        self.links[host][MASTERS] && self.links[MASTERS][host]
    }

    fn is_heartbeat_due(&self, host: usize) -> bool {
        let phase = self.seed * (host as u64 + 1);

        (self.now / TICK + phase).is_multiple_of(self.ledgers[host].interval().as_secs())
    }

    /// Whether the host calls `Renew` because heartbeats do not renew its lease.
    fn is_call_due(&self, host: usize) -> bool {
        self.ledgers[host].time_until_fallback(self.clock(host)).is_none()
    }

    fn leading(&mut self, term: u64) -> Option<&mut Leader> {
        self.leader.as_mut().filter(|leader| leader.term == term)
    }

    /// Nodes join and leave.
    fn change_nodes(&mut self, min: usize) {
        let witness = |port: u16| Witness { name: port.to_string(), address: ([10, 0, 0, 1], port).into() };
        self.desired_witnesses = (1..6).filter(|_| self.random.random_bool(0.55)).map(witness).collect();
        if self.desired_witnesses.len() < min {
            self.desired_witnesses.push(witness(1));
        }
    }

    fn partition(&mut self) {
        let with_masters: [bool; MASTERS + 1] = std::array::from_fn(|host| {
            host == MASTERS || self.random.random_bool(if host == NODE { 0.15 } else { 0.6 })
        });
        let one_way = if self.random.random_bool(0.5) { 0.2 } else { 0.0 };
        self.links = std::array::from_fn(|from| {
            std::array::from_fn(|to| (with_masters[from] == with_masters[to]) != self.random.random_bool(one_way))
        });
    }

    fn restart_agent(&mut self, host: usize) {
        let forgets = self.bug == Bug::RestartedWitnessForgets;
        self.ledgers[host] = VouchLedger::new(if forgets { Duration::ZERO } else { self.clock(host) });
        if host == NODE {
            self.tracker =
                LeaseTracker::new(self.tracker.lease(), self.policy.deadline).resuming(self.saved.clone(), None);
            self.granted_epoch = 0;
        }
    }

    fn fault(&mut self) {
        self.is_stream_stalled = self.random.random_bool(0.2);

        match self.random.random_range(0..20) {
            0..5 => self.partition(),
            5..8 => self.links = [[true; MASTERS + 1]; MASTERS + 1],
            8..10 => self.elect(),
            10 => self.leader = None,
            11..15 => {
                self.change_nodes(0);
                if self.random.random_bool(0.5) {
                    // The node is cut off while its set is being replaced.
                    self.assign_witnesses();
                    self.partition();
                }
            }
            _ => {
                let host = self.random.random_range(0..MASTERS);
                self.restart_agent(host);
            }
        }
        let pause = self.random.random_range(200..12_000_u64) * self.timing.deadline / SMALL_CLUSTER.deadline;
        if self.now + pause < HEALED {
            self.after(pause, Event::Fault);
        }
    }

    fn node_tick(&mut self) {
        let now = self.clock(NODE);
        if let Some(term) = self.leader.as_ref().map(|leader| leader.term) {
            if self.is_heartbeat_due(NODE) && !self.is_stream_stalled {
                self.send(NODE, MASTERS, Event::Renew { request: Request::Heartbeat, term, sent: now });
            }
            if self.is_call_due(NODE) && self.bug != Bug::NoFallback {
                self.last_call = self.now;
                self.send(NODE, MASTERS, Event::Renew { request: Request::Call, term, sent: now });
            }

            let in_use = self.saved.as_ref().map_or(0, |set| set.id);
            if in_use != self.in_use {
                self.send(NODE, MASTERS, Event::InUse(in_use));
            }
            let epoch = self.tracker.lease().epoch;
            if self.tracker.is_valid(now) && (self.granted_epoch != epoch || self.own_pod != self.pod) {
                self.send(NODE, MASTERS, Event::RequestGrant { pod: self.own_pod, epoch });
            }
        }
        self.saved = self.tracker.witnesses().cloned();
        self.tracker.adopt(self.view.1.clone(), now);
        if let Some(set) = self.tracker.witnesses().filter(|_| !self.ledgers[NODE].has_leader(now)).cloned() {
            self.tracker.vouched(set.id, 0, now, now);
            let round = self.rounds.len();
            set.members
                .iter()
                .for_each(|member| self.send(NODE, host(member), Event::Vouch { witness: host(member), round }));
            self.rounds.push(Round { set, sent: now, vouches: 0 });
        }
    }

    fn renewed(&mut self, request: Request, sent: Duration, interval: Duration) {
        let now = self.clock(NODE);
        let sent = match (request, self.bug) {
            (Request::Heartbeat, Bug::HeartbeatsRenewNothing) => return,
            (Request::Heartbeat, Bug::HeartbeatCountsFromItsAcknowledgement) => now,
            _ => sent,
        };

        let ledger = &mut self.ledgers[NODE];
        ledger.set_interval(interval);
        ledger.leader_responded(sent);
        if request == Request::Heartbeat {
            ledger.heartbeat_acknowledged(sent, now);
        }

        self.tracker.renewed(sent, self.policy.deadline, now);
    }

    fn assign_witnesses(&mut self) {
        let now = self.clock(MASTERS);
        let Some(leader) = &self.leader else { return };
        let desired_witnesses = (now - leader.last_seen < heartbeat::overdue_after(self.interval))
            .then_some(self.desired_witnesses.as_slice());
        self.listed = next_witness_sets(&self.listed, self.in_use, desired_witnesses, self.sequence);
        if self.listed.last() != self.view.1.as_ref() {
            self.send(MASTERS, NODE, Event::Listed { revision: self.sequence, newest: self.listed.last().cloned() });
        }
    }

    fn leader_tick(&mut self) {
        let now = self.clock(MASTERS);
        let Some(Leader { term, last_seen, confirmed }) = self.leader else { return };

        for witness in 1..MASTERS {
            if self.is_linked_to_masters(witness) && (self.is_heartbeat_due(witness) || self.is_call_due(witness)) {
                let sent = self.clock(witness);
                self.ledgers[witness].leader_responded(sent);
                self.ledgers[witness].set_interval(self.interval);
            }
        }
        self.assign_witnesses();

        let due = last_seen + self.policy.release_delay();
        if now < due {
            return;
        }
        if self.listed.is_empty() || self.bug == Bug::LeaderIgnoresWitnesses || confirmed.is_some_and(|at| at >= due) {
            return self.delete(term);
        }

        let skipped = if self.bug == Bug::OnlyTheNewestSetIsAsked { self.listed.len() - 1 } else { 0 };
        let sets = self.listed[skipped..].to_vec();
        let check = self.checks.len();
        for witness in sets.iter().flat_map(|set| &set.members).map(host) {
            self.send(MASTERS, witness, Event::RequestSilence { witness, check });
        }
        self.checks.push(Check { term, sets, requested_at: now, confirming: BTreeSet::new() });
    }

    fn delete(&mut self, term: u64) {
        let delay = self.delay();
        self.after(delay, Event::Delete { term, revision: self.pod_revision });
    }

    fn silence(&mut self, witness: usize, check: usize, silent_for: Duration) {
        let now = self.clock(MASTERS);
        let bug = self.bug;
        let release_delay = self.policy.release_delay();
        let check = &mut self.checks[check];
        if !confirms_silence(silent_for, now - check.requested_at, release_delay) {
            return;
        }

        check.confirming.insert(witness);
        let confirmed =
            check.sets.iter().all(|set| set.is_confirmed(|member| check.confirming.contains(&host(member))));
        let term = check.term;
        let requested_at = check.requested_at;

        if let Some(leader) = self.leading(term).filter(|_| confirmed || bug == Bug::OneConfirmationIsEnough) {
            leader.confirmed = Some(requested_at);
            if requested_at >= leader.last_seen + release_delay {
                self.delete(term);
            }
        }
    }

    /// The supervisor wakes when the lease expires, and freezes the pod with a delay.
    fn arm_supervisor(&mut self) {
        let ends = (self.tracker.lease().until.as_millis() as f64 / self.rates[NODE]) as u64;
        let delay = ends.saturating_sub(self.now) + self.random.random_range(2..FREEZE_DELAY);
        self.after(delay, Event::Supervise);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick => {
                match self.now {
                    HEALED => {
                        self.is_stream_stalled = false;
                        self.links = [[true; MASTERS + 1]; MASTERS + 1];
                        self.change_nodes(1);
                        self.elect();
                    }
                    MASTERS_DOWN => self.leader = None,
                    MASTERS_BACK => self.elect(),
                    STREAM_STALLED => self.is_stream_stalled = true,
                    CUT_OFF => self.links[NODE] = [false; MASTERS + 1],
                    now if now == MASTERS_DOWN + 20_000 => (0..MASTERS).for_each(|host| self.restart_agent(host)),
                    _ => {}
                }

                self.leader_tick();
                self.node_tick();
                self.after(TICK, Event::Tick);
            }
            Event::Fault => self.fault(),
            Event::Renew { request, term, sent } => {
                let now = self.clock(MASTERS);
                if let Some(leader) = self.leading(term) {
                    leader.last_seen = now;
                    self.send(MASTERS, NODE, Event::Renewed { request, sent, interval: self.interval });
                }
            }
            Event::Renewed { request, sent, interval } => self.renewed(request, sent, interval),
            Event::Vouch { witness, round } => {
                let now = self.clock(witness);
                if self.bug != Bug::NobodyVouches && self.ledgers[witness].vouch("node", now) {
                    self.send(witness, NODE, Event::Vouched { round });
                }
            }
            Event::Vouched { round } => {
                let now = if self.bug == Bug::VouchesReviveExpiredLease { Duration::ZERO } else { self.clock(NODE) };
                let round = &mut self.rounds[round];
                round.vouches += if self.bug == Bug::OneVouchIsEnough { MASTERS } else { 1 };
                self.tracker.vouched(round.set.id, round.vouches, round.sent, now);
            }
            Event::RequestGrant { pod, epoch } if self.leader.is_some() => {
                if pod == self.pod && std::mem::replace(&mut self.written_grant, epoch) != epoch {
                    self.pod_revision += 1;
                }
                self.send(MASTERS, NODE, Event::Grant { pod, epoch, current: self.pod });
            }
            Event::Grant { current, .. } if current > self.own_pod => {
                self.own_pod = current;
                self.granted_epoch = 0;
                self.running_in = None;
                self.events.retain(|_, event| !matches!(event, Event::Supervise));
            }
            Event::Grant { pod, epoch, .. } if pod == self.own_pod => {
                self.granted_epoch = self.granted_epoch.max(epoch)
            }
            Event::Listed { revision, newest } if revision > self.view.0 => self.view = (revision, newest),
            Event::InUse(id) if self.leader.is_some() => self.in_use = id,
            Event::RequestSilence { witness, check } => {
                let silent_for = self.ledgers[witness].silent_for("node", self.clock(witness));
                self.send(witness, MASTERS, Event::Silence { witness, check, silent_for });
            }
            Event::Silence { witness, check, silent_for } => self.silence(witness, check, silent_for),
            Event::Delete { term, revision } => {
                if self.leading(term).is_some() && revision == self.pod_revision {
                    self.pod += 1;
                    self.pod_revision = revision + 1;
                    self.written_grant = 0;
                    self.last_reassigned = self.now;
                }
            }
            Event::Supervise => {
                let lease = self.tracker.lease();
                let now = self.clock(NODE);
                self.running_in = self.running_in.filter(|epoch| lease.admits(*epoch, now));
                if self.running_in.is_some() {
                    self.arm_supervisor();
                }
            }
            Event::RequestGrant { .. } | Event::Grant { .. } | Event::Listed { .. } | Event::InUse(_) => {}
        }

        if self.tracker.lease().admits(self.granted_epoch, self.clock(NODE))
            && self.running_in.replace(self.granted_epoch).is_none()
        {
            self.arm_supervisor();
        }
    }

    fn run(mut self) -> Result<(), String> {
        let end = CUT_OFF + self.policy.release_delay().as_millis() as u64 + RELEASE_MARGIN;
        while let Some(((at, _), event)) = self.events.pop_first().filter(|((at, _), _)| *at <= end) {
            self.now = at;
            self.handle(event);

            if self.running_in.is_some() && self.own_pod != self.pod {
                return Err(format!("at {at} ms the pod runs although it was reassigned"));
            }
            if self.running_in.is_none() && (MASTERS_DOWN..CUT_OFF).contains(&at) {
                return Err(format!("at {at} ms the pod is frozen although all nodes reach each other"));
            }
            if (SETTLED..MASTERS_DOWN).contains(&self.last_call) {
                return Err(format!("at {at} ms the node calls Renew although its heartbeats are acknowledged"));
            }
        }

        if self.last_reassigned < CUT_OFF {
            Err("the pod of a lost node was not reassigned in time".to_owned())
        } else {
            Ok(())
        }
    }
}

#[test]
fn pod_never_runs_twice_and_master_outage_freezes_nothing() {
    for timing in [SMALL_CLUSTER, Timing { deadline: 10, interval: 3 }, LARGE_CLUSTER] {
        for seed in 0..SEEDS {
            if let Err(violation) = Simulation::new(seed, timing, Bug::None).run() {
                panic!("{timing:?}, seed {seed}: {violation}");
            }
        }
    }
}

#[test]
fn the_simulation_finds_each_injected_bug() {
    for (bug, expected) in [
        (Bug::LeaderIgnoresWitnesses, "runs although"),
        (Bug::OneConfirmationIsEnough, "runs although"),
        (Bug::OneVouchIsEnough, "runs although"),
        (Bug::VouchesReviveExpiredLease, "runs although"),
        (Bug::RestartedWitnessForgets, "runs although"),
        (Bug::OnlyTheNewestSetIsAsked, "runs although"),
        (Bug::NobodyVouches, "frozen although"),
        (Bug::HeartbeatCountsFromItsAcknowledgement, "runs although"),
        (Bug::NoFallback, "frozen although"),
        (Bug::HeartbeatsRenewNothing, "calls Renew although"),
    ] {
        let failing_seed = (0..SEEDS)
            .find(|seed| Simulation::new(*seed, SMALL_CLUSTER, bug).run().is_err_and(|error| error.contains(expected)));
        println!("{bug:?}: seed {}", failing_seed.unwrap_or_else(|| panic!("{bug:?} is not found")));
    }
}

#[test]
fn the_simulation_finds_bugs_at_a_long_interval() {
    for (timing, bug, expected) in [
        (LARGE_CLUSTER, Bug::LeaderIgnoresWitnesses, "runs although"),
        // Longer than `heartbeat::max_interval` allows.
        (Timing { deadline: 10, interval: 10 }, Bug::None, "frozen although"),
    ] {
        let fails = |seed| Simulation::new(seed, timing, bug).run().is_err_and(|error| error.contains(expected));
        assert!((0..SEEDS).any(fails), "{bug:?} is not found with {timing:?}");
    }
}
