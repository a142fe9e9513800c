//! The simulated operator: restarts machines that went down, as an administrator or a service manager would.

use crate::observers;
use crate::recorder::Recorder;
use parking_lot::Mutex;
use raftsman_state::store::{StoreError, StoreStatus};
use raftsman_store::sim::{self, Crash, SimRng, World};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Error texts of a full or failing disk.
const DISK_ERRORS: [&str; 2] = ["no space left on the disk", "input/output error"];

pub struct Operator {
    pub world: Arc<World>,
    pub recorder: Recorder,
    inner: Mutex<Inner>,
}

struct Inner {
    rng: SimRng,
    /// Machines that are down, and when they start again.
    restart_at: BTreeMap<u64, Duration>,
    /// Machines whose disk was lost and that have not caught up yet.
    wiped: BTreeSet<u64>,
    /// The subset of `wiped` whose disk is corrupted. The disk is wiped when the member rejects it.
    damaged: BTreeSet<u64>,
    /// Machines whose disk was full or failing. An operation started ahead of need at that time may still stop them
    /// later.
    failed_disks: BTreeSet<u64>,
    /// Number of membership changes in progress.
    changes: usize,
    /// Members for which a demotion was ever requested. The remaining voters would not survive a lost disk, and a new
    /// leader may complete a change long after its predecessor began it.
    demoted: BTreeSet<u64>,
    /// Number of joins in progress.
    joining: usize,
    /// Number of joins ever started.
    joins: u64,
    /// Members that may have been removed and have not learned of it yet.
    leaving: BTreeSet<u64>,
    /// Members for which a removal was ever requested. Kept after a rejection, because another request may have had the
    /// same target.
    removal_requested: BTreeSet<u64>,
    /// Machines that stay down.
    held_down: BTreeSet<u64>,
    /// Machines whose start failure is already recorded; they keep being retried.
    reported_start_failures: BTreeSet<u64>,
    /// No faults are active: machines restart immediately and must not fail to start.
    calm: bool,
    /// Fault injection has ended.
    healed: bool,
}

fn voters(status: &StoreStatus) -> usize {
    status.members.iter().filter(|member| member.voter).count()
}

impl Operator {
    /// Creates an operator for all machines, none of which is running yet.
    pub fn new(world: Arc<World>, recorder: Recorder, rng: SimRng) -> Arc<Self> {
        let inner = Inner {
            rng,
            restart_at: BTreeMap::new(),
            wiped: BTreeSet::new(),
            damaged: BTreeSet::new(),
            failed_disks: BTreeSet::new(),
            changes: 0,
            demoted: BTreeSet::new(),
            joining: 0,
            joins: 0,
            leaving: BTreeSet::new(),
            removal_requested: BTreeSet::new(),
            held_down: BTreeSet::new(),
            reported_start_failures: BTreeSet::new(),
            calm: false,
            healed: false,
        };
        Arc::new(Self { world, recorder, inner: Mutex::new(inner) })
    }

    /// From now on, machines restart immediately and must start successfully.
    pub fn begin_calm_period(&self) {
        let mut inner = self.inner.lock();
        inner.calm = true;
        inner.restart_at.clear();
    }

    /// Marks the end of fault injection.
    pub fn heal(&self) {
        self.inner.lock().healed = true;
    }

    /// Whether fault injection has ended. Pending undo actions must then be skipped, because they would restore
    /// outdated settings.
    pub fn is_healed(&self) -> bool {
        self.inner.lock().healed
    }

    /// From now on, machines stay down for a random delay.
    pub fn begin_fault_period(&self) {
        self.inner.lock().calm = false;
    }

    /// Wipes a disk, unless that could exceed the failures that the cluster guarantees to survive.
    pub fn wipe(&self, id: u64) -> bool {
        let lost = self.try_lose_disk(id);
        if lost {
            self.world.wipe(id);
        }
        lost
    }

    /// Crashes a member and flips a bit on its disk. Skipped if the disk could not safely be wiped, since the member
    /// may reject it.
    pub fn flip_bit(&self, id: u64, directory: &str) -> bool {
        if !self.try_lose_disk(id) {
            return false;
        }
        self.inner.lock().damaged.insert(id);
        self.world.crash(id, Crash::Process);
        self.world.flip_bit(id, directory)
    }

    /// Records that a machine's disk is full or fails intermittently.
    pub fn mark_disk_failed(&self, id: u64) {
        self.inner.lock().failed_disks.insert(id);
    }

    /// Marks a disk as lost if that is safe: only one at a time, and only while all other members are up with their
    /// disks intact.
    fn try_lose_disk(&self, id: u64) -> bool {
        let all = self.world.machines();
        let others_healthy = all.iter().filter(|other| **other != id).all(|other| {
            let status =
                self.world.client(*other).filter(|client| client.ended().is_none()).map(|client| client.status());
            // A member that has not caught up does not vote, so with two voters the other could not win an election
            // alone.
            status.is_some_and(|status| status.last_log > 0 && voters(&status) == all.len())
        });

        let mut inner = self.inner.lock();
        let changing = inner.changes > 0 || !inner.demoted.is_empty() || !inner.leaving.is_empty();
        if all.len() < 3 || !others_healthy || !inner.wiped.is_empty() || changing {
            return false;
        }

        inner.wiped.insert(id)
    }

    /// Begins a membership change. Returns `false` while a member is catching up, because the number of voters must not
    /// change then.
    pub fn begin_change(&self) -> bool {
        let mut inner = self.inner.lock();
        let allowed = inner.wiped.is_empty();
        inner.changes += usize::from(allowed);
        allowed
    }

    /// Records that a member's demotion was requested.
    pub fn mark_demoted(&self, member: u64) {
        self.inner.lock().demoted.insert(member);
    }

    pub fn end_change(&self) {
        self.inner.lock().changes -= 1;
    }

    /// Begins a join, optionally replacing a member, and returns its sequence number. Returns `None` while a member is
    /// catching up.
    pub fn begin_join(&self, replaces: Option<u64>) -> Option<u64> {
        if !self.begin_change() {
            return None;
        }
        let mut inner = self.inner.lock();
        inner.leaving.extend(replaces);
        inner.removal_requested.extend(replaces);
        inner.joining += 1;
        inner.joins += 1;
        Some(inner.joins)
    }

    /// Ends a join, whether it was accepted or rejected.
    pub fn end_join(&self) {
        self.inner.lock().joining -= 1;
        self.end_change();
    }

    /// Begins a member's removal. Returns `false` if it is already leaving or a member is catching up.
    pub fn begin_leave(&self, member: u64) -> bool {
        if self.inner.lock().leaving.contains(&member) || !self.begin_change() {
            return false;
        }
        let mut inner = self.inner.lock();
        inner.removal_requested.insert(member);
        inner.leaving.insert(member);
        true
    }

    /// Records that a member was not removed after all.
    pub fn cancel_leave(&self, member: u64) {
        self.inner.lock().leaving.remove(&member);
    }

    /// Returns the members that have not yet learned of their removal, and the number of joins in progress.
    pub fn pending_changes(&self) -> (Vec<u64>, usize) {
        let inner = self.inner.lock();
        (inner.leaving.iter().copied().collect(), inner.joining)
    }

    /// Keeps these machines from being restarted.
    pub fn hold(&self, machines: &[u64]) {
        self.inner.lock().held_down = machines.iter().copied().collect();
    }

    /// Removes a machine permanently.
    pub fn retire(&self, id: u64) {
        self.world.retire(id);
        let mut inner = self.inner.lock();
        inner.leaving.remove(&id);
        inner.wiped.remove(&id);
        inner.damaged.remove(&id);
        inner.demoted.remove(&id);
        inner.restart_at.remove(&id);
    }

    /// Supervises the machines forever.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.reconcile().await;
            sim::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn reconcile(&self) {
        let now = sim::elapsed();
        for id in self.world.machines() {
            if let Some(client) = self.world.client(id) {
                if let Some(StoreError::Removed(reason)) = client.ended() {
                    if !self.inner.lock().removal_requested.contains(&id) {
                        self.recorder.fail(format!(
                            "member {id} stopped as removed, but its removal was never requested: {reason}"
                        ));
                    }
                    self.retire(id);
                } else if let Some(error) = client.ended() {
                    let (calm, damaged) = {
                        let mut inner = self.inner.lock();
                        // Tolerate one late exit, and only for a disk error. The member is restarted.
                        let text = error.to_string();
                        let is_disk_error = DISK_ERRORS.iter().any(|failure| text.contains(failure));
                        let is_delayed_failure = inner.calm && is_disk_error && inner.failed_disks.remove(&id);
                        (inner.calm && !is_delayed_failure, inner.damaged.remove(&id))
                    };
                    if damaged {
                        self.world.wipe(id);
                        continue;
                    }

                    if calm && !matches!(error, StoreError::Closed) {
                        self.recorder.fail(format!("member {id} stopped with no fault active: {error}"));
                    }
                    self.world.crash(id, Crash::Process);
                } else if client.health().ready {
                    let mut inner = self.inner.lock();
                    inner.wiped.remove(&id);
                    inner.damaged.remove(&id);
                }
                continue;
            }

            let start = {
                let mut inner = self.inner.lock();
                if inner.held_down.contains(&id) {
                    continue;
                }
                let wait = if inner.calm { 0 } else { inner.rng.range(0..3_000) };
                let restart_at = *inner.restart_at.entry(id).or_insert(now + Duration::from_millis(wait));
                now >= restart_at
            };
            if start {
                self.start(id).await;
            }
        }
    }

    async fn start(&self, id: u64) {
        let calm = self.inner.lock().calm;
        let started = self.world.start(id).await;

        let mut inner = self.inner.lock();
        inner.restart_at.remove(&id);
        match started {
            Ok(()) => {
                if let Some(client) = self.world.client(id) {
                    sim::spawn(observers::record_leadership(client.clone(), self.recorder.clone()));
                    sim::spawn(observers::record_history(client, self.recorder.clone(), inner.rng.fork()));
                }
            }
            // Follow the error message's advice: wipe the disk and restart.
            Err(StoreError::Storage(_)) if inner.damaged.remove(&id) => {
                drop(inner);
                self.world.wipe(id);
            }
            Err(error) if calm && inner.reported_start_failures.insert(id) => {
                self.recorder.fail(format!("member {id} failed to start with no fault active: {error}"))
            }
            Err(_) => {}
        }
    }
}
