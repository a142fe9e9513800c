//! Seeded simulation of the fencing lease: one pod and its node, successive leaders, drifting clocks, and late or lost
//! messages. The pod must never run twice, and must not stay on a partitioned node. The lease logic is real; everything
//! else is modelled.

use crate::fencing::LeaseTracker;
use raftsman_api::fencing::FencingPolicy;
use raftsman_runtime::interface::FencingLease;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

const POLICY: FencingPolicy = FencingPolicy { freeze: true, deadline: Duration::from_secs(30) };
/// Length of the fault phase, and of the quiet phase in which the node is partitioned.
const FAULT_PHASE_MS: u64 = 400_000;
const QUIET_PHASE_MS: u64 = 200_000;
const MAX_FREEZE_DELAY_MS: u64 = 2_900;

/// Bugs to inject, to check that the simulation detects them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// The leader does not wait for its margins.
    ReassignsEarly,
    /// The pod is frozen too late.
    FreezesLate,
    /// A deposed leader acknowledges renewals.
    Unconfirmed,
    /// A response that arrives after the lease expired extends it.
    NoNewEpoch,
    /// A grant is issued without a write.
    UnwrittenGrant,
    /// A new leader assumes that the leases of its predecessor have expired.
    NoFirstWait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Send,
    Arrive { leader: usize, sent: u64 },
    Confirmed { leader: usize, sent: u64 },
    Response { sent: u64 },
    Write { epoch: u32, until: u64 },
    Check,
    GrantRequest { epoch: u32 },
    Grant { epoch: u32, granted: bool },
    Elect,
    Poll { leader: usize },
    Delete { leader: usize, revision: u64 },
    Partition(bool),
}

struct Leader {
    start: u64,
    rate: f64,
    /// When the last renewal arrived, on the leader's own clock since its start.
    last_seen: u64,
}

struct Simulation {
    bug: Bug,
    random: StdRng,
    now: u64,
    steps: BinaryHeap<Reverse<(u64, u64, Step)>>,
    sequence: u64,
    partitioned: bool,
    /// Renewals sent during a partition, which arrive when it heals.
    delayed: Vec<u64>,
    /// 1 if the node's master does not know the newest leader yet.
    leader_lag: usize,
    leaders: Vec<Leader>,
    // The node.
    rate: f64,
    tracker: LeaseTracker,
    shared_lease: FencingLease,
    admitted: u32,
    requested_epoch: u32,
    granted_epoch: u32,
    /// The pod's supervisor is sleeping until its next check.
    asleep: bool,
    // The pod.
    revision: u64,
    deleted: bool,
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap()
}

fn at(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl Simulation {
    fn new(seed: u64, bug: Bug) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let rate = random.random_range(0.991..1.009);
        let mut simulation = Self {
            bug,
            random,
            now: 0,
            steps: BinaryHeap::new(),
            sequence: 0,
            partitioned: false,
            delayed: Vec::new(),
            leader_lag: 0,
            leaders: Vec::new(),
            rate,
            tracker: LeaseTracker::new(FencingLease::default(), POLICY.deadline),
            shared_lease: FencingLease::default(),
            admitted: 0,
            requested_epoch: 0,
            granted_epoch: 0,
            asleep: false,
            revision: 1,
            deleted: false,
        };

        simulation.elect();
        simulation.after(0, Step::Send);
        simulation.after(10_000, Step::Elect);
        simulation.after(5_000, Step::Partition(true));
        simulation
    }

    fn after(&mut self, delay: u64, step: Step) {
        self.sequence += 1;
        self.steps.push(Reverse((self.now + delay, self.sequence, step)));
    }

    /// Message delay: usually short, sometimes longer than a lease.
    fn delay(&mut self) -> u64 {
        match self.random.random_range(0..100) {
            0..80 => self.random.random_range(1..50),
            80..95 => self.random.random_range(1..5_000),
            _ => self.random.random_range(1..60_000),
        }
    }

    /// Time until the partition toggles: often just enough for one message, or about one lease.
    fn partition_duration(&mut self) -> u64 {
        match self.random.random_range(0..3) {
            0 => self.random.random_range(200..2_000),
            1 => self.random.random_range(20_000..36_000),
            _ => self.random.random_range(500..70_000),
        }
    }

    fn lost(&mut self) -> bool {
        self.partitioned || self.random.random_bool(0.1)
    }

    fn send_renewal(&mut self, sent: u64) {
        let leader = (self.leaders.len() - 1).saturating_sub(self.leader_lag);
        let delay = self.delay();
        self.after(delay, Step::Arrive { leader, sent });
    }

    /// The node's clock.
    fn boottime(&self) -> u64 {
        (self.now as f64 * self.rate) as u64
    }

    fn elect(&mut self) {
        let rate = self.random.random_range(0.991..1.009);
        self.leaders.push(Leader { start: self.now, rate, last_seen: 0 });
        let leader = self.leaders.len() - 1;
        self.after(0, Step::Poll { leader });
    }

    fn clock(&self, leader: usize) -> u64 {
        let leader = &self.leaders[leader];
        ((self.now - leader.start) as f64 * leader.rate) as u64
    }

    fn leads(&self, leader: usize) -> bool {
        leader + 1 == self.leaders.len()
    }

    /// The supervisor checks slightly after the lease expires. It has a single timer, which renewals do not reset.
    fn check_later(&mut self) {
        if std::mem::replace(&mut self.asleep, true) {
            return;
        }
        let ends = (millis(self.shared_lease.until) as f64 / self.rate) as u64;
        let late =
            self.random.random_range(0..MAX_FREEZE_DELAY_MS) + if self.bug == Bug::FreezesLate { 2_000 } else { 0 };
        self.after(ends.saturating_sub(self.now) + late, Step::Check);
    }

    /// Models the supervisor's handling of a grant.
    fn admit(&mut self, epoch: u32) -> Result<(), String> {
        if self.shared_lease.admits(epoch, at(self.boottime())) {
            if self.deleted {
                return Err(format!("at {} ms: thawed after it was reassigned", self.now));
            }
            self.admitted = epoch;
            self.check_later();
        }
        Ok(())
    }

    fn step(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Send => {
                let sent = self.boottime();
                if self.partitioned && self.random.random_bool(0.5) {
                    self.delayed.push(sent);
                } else if !self.lost() {
                    self.send_renewal(sent);
                }
                self.after(1_000, Step::Send);
            }
            Step::Arrive { leader, sent } => {
                self.leaders[leader].last_seen = self.clock(leader);
                let delay = self.delay();
                // A majority confirms leadership some time after the renewal is recorded, and only for the leader at
                // that moment.
                let confirm = self.random.random_range(0..=delay);
                self.after(confirm, Step::Confirmed { leader, sent });
            }
            Step::Confirmed { leader, sent } => {
                if (self.leads(leader) || self.bug == Bug::Unconfirmed) && !self.lost() {
                    let delay = self.delay();
                    self.after(delay, Step::Response { sent });
                }
            }
            Step::Response { sent } => {
                let now = if self.bug == Bug::NoNewEpoch { sent } else { self.boottime() };
                let before = self.tracker.lease();
                let lease = self.tracker.renewed(at(sent), POLICY.deadline, at(now));

                if lease != before {
                    // The agent may be paused between reading the clock and writing the lease.
                    let delay = if self.random.random_bool(0.05) { self.delay() } else { 0 };
                    self.after(delay, Step::Write { epoch: lease.epoch, until: millis(lease.until) });
                }
            }
            Step::Write { epoch, until } => {
                if epoch < self.shared_lease.epoch {
                    return Ok(());
                }

                self.shared_lease = FencingLease {
                    epoch,
                    until: at(until).max(if epoch == self.shared_lease.epoch {
                        self.shared_lease.until
                    } else {
                        Duration::ZERO
                    }),
                };

                // The agent passes the grant again, in case the supervisor froze the pod first.
                self.admit(self.granted_epoch)?;

                if self.requested_epoch != epoch && !self.lost() {
                    self.requested_epoch = epoch;
                    let delay = self.delay();
                    self.after(delay, Step::GrantRequest { epoch });
                }
            }
            Step::Check => {
                if !self.shared_lease.admits(self.admitted, at(self.boottime())) {
                    self.admitted = 0;
                }

                self.asleep = false;
                if self.admitted != 0 {
                    self.check_later();
                }
            }
            Step::GrantRequest { epoch } => {
                let granted = !self.deleted;
                if granted && self.bug != Bug::UnwrittenGrant {
                    self.revision += 1;
                }

                let delay = self.delay();
                if !self.lost() {
                    self.after(delay, Step::Grant { epoch, granted });
                }
            }
            Step::Grant { epoch, granted } => {
                if !granted {
                    self.admitted = 0;
                } else {
                    self.granted_epoch = epoch;
                    self.admit(epoch)?;
                }
            }
            Step::Elect => {
                if self.now < FAULT_PHASE_MS {
                    self.elect();
                    let next = self.random.random_range(500..60_000);
                    self.after(next, Step::Elect);
                }
            }
            Step::Poll { leader } => {
                let leader_clock = self.clock(leader);
                let fresh = self.bug == Bug::NoFirstWait && self.leaders[leader].last_seen == 0;
                let wait =
                    if self.bug == Bug::ReassignsEarly { POLICY.deadline - at(2_000) } else { POLICY.release_delay() };

                let mut next = 500;
                if fresh || leader_clock - self.leaders[leader].last_seen >= millis(wait) {
                    // A busy leader polls again only after the deletion has been executed.
                    let delay = if self.random.random_bool(0.3) { self.partition_duration() } else { self.delay() };
                    self.after(delay, Step::Delete { leader, revision: self.revision });
                    next += delay;
                }
                self.after(next, Step::Poll { leader });
            }
            Step::Delete { leader, revision } => {
                if self.leads(leader) && revision == self.revision && !self.deleted {
                    self.deleted = true;
                    if self.admitted != 0 {
                        return Err(format!("at {} ms: reassigned while running", self.now));
                    }
                }
            }
            Step::Partition(partitioned) => {
                self.partitioned = partitioned || self.now >= FAULT_PHASE_MS;
                self.leader_lag = usize::from(self.random.random_bool(0.4));
                if !self.partitioned {
                    std::mem::take(&mut self.delayed).into_iter().for_each(|sent| self.send_renewal(sent));
                }

                let next = self.partition_duration();
                self.after(next, Step::Partition(!partitioned));
            }
        }

        Ok(())
    }

    /// Runs until the quiet phase ends or an invariant is violated.
    fn run(mut self) -> Result<(), String> {
        while let Some(Reverse((when, _, step))) = self.steps.pop() {
            if when > FAULT_PHASE_MS + QUIET_PHASE_MS {
                break;
            }
            self.now = when;
            if when > FAULT_PHASE_MS {
                self.partitioned = true;
            }
            self.step(step)?;
        }
        if self.deleted { Ok(()) } else { Err("the pod stayed on a partitioned node".to_owned()) }
    }
}

#[test]
fn pod_never_runs_twice_or_stays_stuck() {
    for seed in 0..1_500 {
        if let Err(violation) = Simulation::new(seed, Bug::None).run() {
            panic!("seed {seed}: {violation}");
        }
    }
}

#[test]
fn detects_each_injected_bug() {
    for bug in [
        Bug::ReassignsEarly,
        Bug::FreezesLate,
        Bug::Unconfirmed,
        Bug::NoNewEpoch,
        Bug::UnwrittenGrant,
        Bug::NoFirstWait,
    ] {
        let detection =
            (0..1_500).find_map(|seed| Simulation::new(seed, bug).run().err().map(|violation| (seed, violation)));
        let (seed, violation) = detection.unwrap_or_else(|| panic!("{bug:?} was not detected"));
        println!("{bug:?}: seed {seed}: {violation}");
    }
}
