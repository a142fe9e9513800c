//! The queue: pods without a node, in the order in which they are tried, and what may help those that fit nowhere.

use crate::Demand;
use crate::config::{Configuration, USUAL};
use crate::rules::RuleSet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::devices;
use raftsman_controllers::{Key, objects};
use raftsman_state::Object;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// A pod that nothing helped is tried again after this long all the same.
const ANYWAY: Duration = Duration::from_secs(60);
/// The same for one that waits for what is under way.
const UNDER_WAY: Duration = Duration::from_secs(10);

/// Its place among those that may be tried: the more important first, then the older.
type Rank = (Reverse<i32>, Option<Timestamp>, Key);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It may be tried.
    Ready,
    /// It may be tried from then on.
    Delayed(Duration),
    /// These rules refused it: it is tried when something helps, not before `due`, or at last `anyway`.
    Refused { by: RuleSet, due: Duration, anyway: Duration },
    /// Nothing but a change of the pod itself helps.
    Held,
}

/// One pending pod.
pub struct Waiting {
    /// The object.
    pub object: Arc<Object>,
    /// What it asks for.
    pub demand: Arc<Demand>,
    /// `spec.schedulingGates` hold it.
    pub gated: bool,
    created: Option<Timestamp>,
    attempts: u32,
    waited: bool,
    stage: Stage,
}

/// Whose pods are ours, and how often those that fit nowhere are tried.
#[derive(Debug, Clone)]
pub struct Terms {
    /// The names that pods give for their scheduler.
    pub names: Arc<[Arc<str>]>,
    /// A pod that did not fit is not tried again before; doubled with every further time.
    pub first: Duration,
    /// The longest such delay.
    pub most: Duration,
}

impl Terms {
    /// As a configuration has them.
    pub fn of(config: &Configuration) -> Self {
        let names = config.profiles.iter().map(|profile| profile.name.clone()).collect();
        Self { names, first: config.backoff_first, most: config.backoff_most }
    }
}

/// All of them.
pub struct Pending {
    terms: Terms,
    pods: HashMap<Key, Waiting>,
    ready: BTreeSet<Rank>,
    timed: BTreeSet<(Duration, Key)>,
    refused: HashSet<Key>,
}

impl Waiting {
    fn rank(&self) -> Rank {
        (Reverse(self.demand.priority), self.created, self.object.key.clone())
    }
}

impl Default for Pending {
    fn default() -> Self {
        Self::new(Terms::of(&Configuration::default()))
    }
}

impl Pending {
    /// None yet.
    pub fn new(terms: Terms) -> Self {
        let (ready, timed) = (BTreeSet::new(), BTreeSet::new());
        Self { terms, pods: HashMap::new(), ready, timed, refused: HashSet::new() }
    }

    /// A pod without a node, new or changed; gives what it asks for, or nothing if it is not ours to place.
    pub fn put(&mut self, object: &Arc<Object>, pod: &Pod) -> Option<Arc<Demand>> {
        let spec = pod.spec.as_ref();
        let named = spec.and_then(|spec| spec.scheduler_name.as_deref()).filter(|name| !name.is_empty());
        let ours = self.terms.names.iter().any(|name| **name == *named.unwrap_or(USUAL));
        if object.meta.deleting || !ours {
            self.remove(&object.key);
            return None;
        }
        let held = self.take(&object.key).filter(|held| held.object.meta.uid == object.meta.uid);
        // Its status is what we write ourselves, but for the claims that were made for it; anything else may help.
        let same = held.as_ref().filter(|held| {
            held.object.meta.labels == object.meta.labels
                && objects::decode::<Pod>(&held.object)
                    .is_some_and(|old| old.spec == pod.spec && devices::of_pod(&old).eq(devices::of_pod(pod)))
        });
        let demand = same.map_or_else(|| Arc::new(Demand::of(object, pod)), |held| held.demand.clone());
        let stage = match (&held, same) {
            (_, Some(held)) => held.stage,
            (Some(Waiting { stage: Stage::Refused { due, .. }, .. }), None) => Stage::Delayed(*due),
            (Some(Waiting { stage: Stage::Delayed(due), .. }), None) => Stage::Delayed(*due),
            _ => Stage::Ready,
        };
        let waiting = Waiting {
            object: object.clone(),
            demand: demand.clone(),
            gated: spec.is_some_and(|spec| spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty())),
            created: pod.metadata.creation_timestamp.as_ref().map(|time| time.0),
            waited: same.is_some_and(|held| held.waited),
            attempts: held.map_or(0, |held| held.attempts),
            stage,
        };
        self.insert(waiting);
        Some(demand)
    }

    fn insert(&mut self, waiting: Waiting) {
        let key = waiting.object.key.clone();
        match waiting.stage {
            Stage::Ready => drop(self.ready.insert(waiting.rank())),
            Stage::Delayed(due) => drop(self.timed.insert((due, key.clone()))),
            Stage::Refused { anyway, .. } => {
                self.refused.insert(key.clone());
                self.timed.insert((anyway, key.clone()));
            }
            Stage::Held => {}
        }
        self.pods.insert(key, waiting);
    }

    fn take(&mut self, key: &Key) -> Option<Waiting> {
        let waiting = self.pods.remove(key)?;
        match waiting.stage {
            Stage::Ready => drop(self.ready.remove(&waiting.rank())),
            Stage::Delayed(due) => drop(self.timed.remove(&(due, key.clone()))),
            Stage::Refused { anyway, .. } => {
                self.refused.remove(key);
                self.timed.remove(&(anyway, key.clone()));
            }
            Stage::Held => {}
        }
        Some(waiting)
    }

    fn enter(&mut self, key: &Key, stage: impl FnOnce(&mut Waiting) -> Stage) {
        if let Some(mut waiting) = self.take(key) {
            waiting.stage = stage(&mut waiting);
            self.insert(waiting);
        }
    }

    /// It has a node, or is gone.
    pub fn remove(&mut self, key: &Key) {
        self.take(key);
    }

    /// Drops what does not exist any more.
    pub fn forget_missing(&mut self, exists: impl Fn(&Key) -> bool) {
        let missing: Vec<Key> = self.pods.keys().filter(|key| !exists(key)).cloned().collect();
        missing.iter().for_each(|key| self.remove(key));
    }

    /// Something has happened: those that it helps are tried again, after their back-off.
    pub fn help(&mut self, helps: impl Fn(RuleSet, &Demand) -> bool) {
        let helped = |key: &&Key| match self.pods.get(*key) {
            Some(Waiting { stage: Stage::Refused { by, .. }, demand, .. }) => helps(*by, demand),
            _ => false,
        };
        let helped: Vec<Key> = self.refused.iter().filter(helped).cloned().collect();
        helped.iter().for_each(|key| self.wake(key));
    }

    /// One pod is tried again, after its back-off.
    pub fn wake(&mut self, key: &Key) {
        self.enter(key, |waiting| match waiting.stage {
            Stage::Refused { due, .. } => Stage::Delayed(due),
            stage => stage,
        });
    }

    /// The first so many pods to try now, and whether there are more.
    pub fn ready(&mut self, now: Duration, most: usize) -> (Vec<Key>, bool) {
        while let Some((due, key)) = self.timed.first().filter(|(due, _)| *due <= now).cloned() {
            self.enter(&key, |_| Stage::Ready);
            // Whatever its stage is: no key is met twice.
            self.timed.remove(&(due, key));
        }
        let first = self.ready.iter().take(most).map(|(.., key)| key.clone()).collect();
        (first, self.ready.len() > most)
    }

    /// One pending pod.
    pub fn get(&self, key: &Key) -> Option<&Waiting> {
        self.pods.get(key)
    }

    /// It was tried: again not before its back-off, and, if rules refused it, not before something helps.
    pub fn tried(&mut self, key: &Key, now: Duration, refused: Option<RuleSet>) {
        let Terms { first, most, .. } = self.terms;
        self.enter(key, |waiting| {
            let delay = first.saturating_mul(1_u32.checked_shl(waiting.attempts).unwrap_or(u32::MAX));
            waiting.waited = false;
            waiting.attempts = (waiting.attempts + 1).min(16);
            let due = now + delay.min(most);
            refused.map_or(Stage::Delayed(due), |by| Stage::Refused { by, due, anyway: (now + ANYWAY).max(due) })
        });
    }

    /// It waits for the next step of something that is under way: that is no failure, and is not backed off.
    pub fn waits(&mut self, key: &Key, now: Duration, by: RuleSet) {
        self.enter(key, |_| Stage::Refused { by, due: now, anyway: now + UNDER_WAY });
    }

    /// Whether it has waited for a write to its claims before, and has neither changed nor been tried since.
    pub fn has_waited(&mut self, key: &Key) -> bool {
        self.pods.get_mut(key).is_some_and(|waiting| std::mem::replace(&mut waiting.waited, true))
    }

    /// It waits until it is changed itself.
    pub fn hold(&mut self, key: &Key) {
        self.enter(key, |_| Stage::Held);
    }

    /// When to look again, should nothing happen.
    pub fn next_due(&self, now: Duration) -> Option<Duration> {
        let due = self.timed.first().map(|(due, _)| due.saturating_sub(now));
        if self.ready.is_empty() { due } else { Some(Duration::ZERO) }
    }
}
