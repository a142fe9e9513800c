//! Generates, parses and shrinks sequences of actions.

use crate::app::App;
use crate::hosts::{Host, MASTERS, Shape};
use anyhow::{Error, Result, anyhow};
use clap::ValueEnum;
use raftsman_store::sim::SimRng;
use std::fmt;
use std::str::FromStr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Verb {
    Off,
    On,
    /// Powers all hosts off, and boots this one well before the others.
    PowerCut,
    /// Eight seconds without network.
    Cut,
    /// A node is without network until its fenced pods are released.
    Partition,
    /// A node is without network from just before a long outage of the masters until just after it.
    Outage,
    Reinstall,
    Wipe,
    EmptyStore,
    /// For a while, no store can be opened except this host's.
    BreakStores,
    SwapDisk,
    LateDisk,
    DeleteVolume,
    EmptyVolume,
    Snapshot,
    RollBack,
    Clone,
    Rename,
    ClockAhead,
    ClockBehind,
    Grow,
    Shrink,
    Restore,
    /// Recovers on this master, and starts the others with their old data.
    Recover,
    RecreatePods,
    OutOfService,

    /// A node is without network for almost as long as Kubernetes tolerates.
    Absence,
    /// Stops a node's process, as a slow upgrade does.
    StopAgent,
    /// A node's agent hangs for longer than a fencing lease.
    PauseAgent,
    Fill,
    Free,
    /// While the masters are stopped, a node boots with empty files for its policies.
    TearPolicies,
    /// The same, and for its records of what they impose.
    TearRecords,
    /// The same, for its position in the stream and the objects that its pods refer to.
    TearCache,
    /// The files of its policies are missing instead.
    LosePolicies,
    /// Deletes all pods, and lets their successors start on this node if they can.
    Move,
    RemoveOrphans,
}

impl Verb {
    fn is_only_for_apps(self) -> bool {
        self as usize >= Self::Absence as usize
    }

    /// The other actions destroy disks or change the masters, which says nothing about a pod's owner or volume.
    pub fn suits(self, apps: &[App]) -> bool {
        if apps.is_empty() { !self.is_only_for_apps() } else { APP_VERBS.contains(&self) }
    }
}

const APP_VERBS: [Verb; 19] = [
    Verb::Off,
    Verb::On,
    Verb::PowerCut,
    Verb::Cut,
    Verb::Partition,
    Verb::Outage,
    Verb::Restore,
    Verb::Recover,
    Verb::Absence,
    Verb::StopAgent,
    Verb::PauseAgent,
    Verb::Fill,
    Verb::Free,
    Verb::TearPolicies,
    Verb::TearRecords,
    Verb::TearCache,
    Verb::LosePolicies,
    Verb::Move,
    Verb::RemoveOrphans,
];

/// The actions that decide which history a master holds.
const HISTORY_VERBS: [Verb; 9] = [
    Verb::Off,
    Verb::On,
    Verb::Reinstall,
    Verb::EmptyStore,
    Verb::Snapshot,
    Verb::RollBack,
    Verb::Shrink,
    Verb::Restore,
    Verb::Recover,
];

/// One seed in this many concentrates on [`HISTORY_VERBS`].
const HISTORY_SEED_INTERVAL: u64 = 5;
/// One seed in this many has apps. Simulating one takes as long as hundreds of the others.
const APP_SEED_INTERVAL: u64 = 50;

/// An action that makes no sense when its turn comes is skipped, so that every part of a sequence is a sequence too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Action {
    pub verb: Verb,
    pub host: Host,
}

/// Written as `one,grow,reinstall:n1` or `three,job+empty-dir,cut:n1`: the shape, any apps, then the actions. The default
/// host is `m1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sequence {
    pub shape: Shape,
    /// Without any, the cluster runs the fixed [`WORKLOADS`](crate::hosts::WORKLOADS).
    pub apps: Vec<App>,
    pub actions: Vec<Action>,
}

impl Sequence {
    pub fn generate(seed: u64) -> Self {
        if seed.is_multiple_of(APP_SEED_INTERVAL) {
            return Self::generate_with_apps(seed);
        }

        let mut rng = SimRng::new(seed);
        let shape = pick(&mut rng, Shape::value_variants());

        if seed % HISTORY_SEED_INTERVAL == HISTORY_SEED_INTERVAL - 1 {
            return Self::generate_histories(&mut rng, shape);
        }

        // Few verbs per sequence, so that they repeat and combine.
        let suitable: Vec<Verb> = Verb::value_variants().iter().copied().filter(|verb| verb.suits(&[])).collect();
        let verbs: Vec<Verb> = (0..6).map(|_| pick(&mut rng, &suitable)).collect();
        let mut hosts = [shape.masters(), shape.nodes()].concat();
        let mut actions = Vec::new();

        for position in 0..rng.range(4..10) {
            let grows = position == 0 && shape == Shape::One && rng.percent(60);
            let verb = if grows { Verb::Grow } else { pick(&mut rng, &verbs) };
            if verb == Verb::Grow {
                hosts.extend_from_slice(&MASTERS[shape.masters().len()..][..2]);
            }

            // The founder and the host of the pods have the most to lose.
            let host =
                if rng.percent(60) { pick(&mut rng, &[Host::M1, shape.nodes()[0]]) } else { pick(&mut rng, &hosts) };
            actions.push(Action { verb, host });
        }

        Self { shape, apps: Vec::new(), actions }
    }

    pub fn generate_with_apps(seed: u64) -> Self {
        let mut rng = SimRng::new(seed);
        let shape = pick(&mut rng, Shape::value_variants());
        let apps = (0..3).map(|_| App::generate(&mut rng)).collect();

        let hosts = [shape.masters(), shape.nodes()].concat();
        let mut actions = Vec::new();
        for _ in 0..rng.range(3..7) {
            let host = match rng.range(0..10) {
                0..5 => shape.nodes()[0],
                5..8 => pick(&mut rng, shape.nodes()),
                _ => pick(&mut rng, &hosts),
            };
            actions.push(Action { verb: pick(&mut rng, &APP_VERBS), host });
        }

        // Orphans need both, in this order.
        if rng.percent(40) {
            actions.insert(0, Action { verb: Verb::Move, host: pick(&mut rng, shape.nodes()) });
            actions.insert(rng.range(1..4) as usize, Action { verb: Verb::Restore, host: Host::M1 });
        }

        Self { shape, apps, actions }
    }

    pub fn for_real_hosts(self) -> Self {
        Self { apps: self.apps.into_iter().map(App::for_real_hosts).collect(), ..self }
    }

    /// Two quorums need a grown cluster and mistakes on several masters, which a draw from all actions rarely gives.
    fn generate_histories(rng: &mut SimRng, shape: Shape) -> Self {
        let masters = &MASTERS[..shape.masters().len() + 2];
        let verbs: Vec<Verb> = (0..4).map(|_| pick(rng, &HISTORY_VERBS)).collect();
        let mut actions = vec![Action { verb: Verb::Grow, host: Host::M1 }];

        for _ in 0..rng.range(6..12) {
            actions.push(Action { verb: pick(rng, &verbs), host: pick(rng, masters) });
        }

        Self { shape, apps: Vec::new(), actions }
    }

    /// Removes actions, apps and traits until the sequence needs each remaining one to fail.
    pub fn shrink(mut self, mut fails: impl FnMut(&Self) -> Result<bool>) -> Result<Self> {
        'shrinking: loop {
            for shorter in self.shorter() {
                if fails(&shorter)? {
                    self = shorter;
                    continue 'shrinking;
                }
            }
            return Ok(self);
        }
    }

    /// Each sequence that lacks one part of this one. The last app stays.
    fn shorter(&self) -> Vec<Self> {
        let mut all = Vec::new();
        let mut add = |remove: &dyn Fn(&mut Self)| {
            let mut shorter = self.clone();
            remove(&mut shorter);
            all.push(shorter);
        };

        for position in 0..self.actions.len() {
            add(&|sequence| _ = sequence.actions.remove(position));
        }
        for (index, app) in self.apps.iter().enumerate() {
            if self.apps.len() > 1 {
                add(&|sequence| _ = sequence.apps.remove(index));
            }
            for position in 0..app.traits.len() {
                add(&|sequence| _ = sequence.apps[index].traits.remove(position));
            }
        }

        all
    }
}

pub fn pick<T: Copy>(rng: &mut SimRng, choices: &[T]) -> T {
    choices[rng.range(0..choices.len() as u64) as usize]
}

pub fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

pub fn parse<T: ValueEnum>(text: &str) -> Result<T> {
    T::from_str(text, false).map_err(|_| {
        let names: Vec<String> = T::value_variants().iter().map(name).collect();
        anyhow!("{text:?} is not one of: {}", names.join(", "))
    })
}

impl FromStr for Sequence {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut words = text.split(',');
        let shape = parse(words.next().unwrap_or_default())?;

        let mut apps = Vec::new();
        let mut actions = Vec::new();
        for word in words {
            if word.contains('+') {
                apps.push(word.parse()?);
                continue;
            }

            let (verb, host) = word.split_once(':').unwrap_or((word, "m1"));
            actions.push(Action { verb: parse(verb)?, host: parse(host)? });
        }

        Ok(Self { shape, apps, actions })
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name(&self.shape))?;
        self.apps.iter().try_for_each(|app| write!(f, ",{app}"))?;
        self.actions.iter().try_for_each(|action| write!(f, ",{}:{}", name(&action.verb), name(&action.host)))
    }
}
