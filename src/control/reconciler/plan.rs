//! [`Plan`], the output of a controller, and [`Now`], its inputs other than the View.

use crate::Action;
use crate::objects::NAMESPACES;
use jiff::Timestamp;
use raftsman_state::Key;
use raftsman_state::View;
use raftsman_util::splitmix::{GAMMA, SplitMix64};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Most objects that one plan creates or deletes; the next plan handles the rest.
pub const BURST: usize = 500;

/// Why the last plan for a key failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The action's verb: `create`, `delete`, …
    pub verb: &'static str,
    /// The API's error message.
    pub message: String,
}

/// Time and randomness, passed in: planners have none of their own.
#[derive(Debug, Clone)]
pub struct Now {
    /// Wall-clock time, for timestamps in objects.
    pub time: Timestamp,
    /// Monotonic time since this leadership began; heartbeats use the same clock.
    pub mono: Duration,
    /// Random bits for generated names.
    pub seed: u64,
    /// The error of the last plan for this key, if the API rejected it. Lost races do not count.
    pub failure: Option<Arc<Failure>>,
    /// Time since the last plan for this key that wrote something, if that was recent.
    pub since_last_write: Option<Duration>,
}

/// Minimum interval between status updates while the counts are still converging.
pub const STATUS_UPDATE_INTERVAL: Duration = Duration::from_millis(500);

impl Now {
    /// How long to defer a status update whose counts change with every pod. Zero means now, as always once they have
    /// `converged`.
    pub fn status_delay(&self, converged: bool) -> Duration {
        if converged { Duration::ZERO } else { self.until_next_status_update() }
    }

    /// The rest of [`STATUS_UPDATE_INTERVAL`] since the last write.
    pub fn until_next_status_update(&self) -> Duration {
        self.since_last_write.map_or(Duration::ZERO, |ago| STATUS_UPDATE_INTERVAL.saturating_sub(ago))
    }

    /// Time since `then`; zero if `then` lies ahead.
    pub fn since(&self, then: Timestamp) -> Duration {
        Duration::try_from(self.time.duration_since(then)).unwrap_or(Duration::ZERO)
    }

    /// A name as from `generateName`: `prefix` and five characters derived from the seed and `salt`.
    pub fn generate_name(&self, prefix: &str, salt: u64) -> String {
        let mut rng = SplitMix64::new(self.seed ^ salt.wrapping_mul(GAMMA));

        raftsman_apimachinery::names::generate(prefix, move || (rng.next_u64() >> 16) as u32)
    }
}

/// The actions for one key, and when to requeue it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Chains run concurrently. A chain's actions run in order, and the first failure ends the chain.
    pub chains: Vec<Vec<Action>>,
    /// Chains that tend to be rejected together (creates under a quota). They run in batches of 1, 2, 4, … until one
    /// fails, concurrently with `chains`.
    pub slow_start: Vec<Vec<Action>>,
    /// Requeue after this delay, unless a change queues the key earlier.
    pub requeue_after: Option<Duration>,
}

impl Plan {
    /// Nothing to do.
    pub fn none() -> Self {
        Self::default()
    }

    /// Adds an action as a chain of its own.
    pub fn push(&mut self, action: Action) {
        self.chains.push(vec![action]);
    }

    /// Adds a chain, unless it is empty.
    pub fn chain(&mut self, actions: Vec<Action>) {
        if !actions.is_empty() {
            self.chains.push(actions);
        }
    }

    /// Adds a slow-start chain, unless it is empty.
    pub fn push_slow_start(&mut self, actions: Vec<Action>) {
        if !actions.is_empty() {
            self.slow_start.push(actions);
        }
    }

    /// Requeues after `delay`, unless an earlier requeue is already set.
    pub fn requeue(&mut self, delay: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(delay, |earlier| earlier.min(delay)));
    }

    pub fn all_chains(&self) -> impl DoubleEndedIterator<Item = &Vec<Action>> {
        self.chains.iter().chain(&self.slow_start)
    }

    /// All actions, chain by chain.
    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.all_chains().flatten()
    }

    pub fn is_empty(&self) -> bool {
        self.all_chains().all(Vec::is_empty)
    }

    /// Truncates the plan to [`BURST`] chains, and requeues immediately if any were dropped.
    #[must_use]
    pub fn limit_burst(mut self) -> Self {
        if self.chains.len() > BURST {
            self.chains.truncate(BURST);
            self.requeue(Duration::ZERO);
        }
        self
    }

    /// Drops the chains that create objects in a terminating namespace: the API would reject them, and that is not a
    /// failure.
    #[must_use]
    pub fn skip_terminating_namespaces(mut self, view: &View) -> Self {
        let creates_in_terminating = |action: &Action| {
            let Action::Create { key, .. } = action else { return false };
            view.get(&Key::new(&NAMESPACES, "", key.namespace())).is_some_and(|namespace| namespace.meta.deleting)
        };
        for chains in [&mut self.chains, &mut self.slow_start] {
            chains.retain(|chain| !chain.iter().any(creates_in_terminating));
        }
        self
    }

    /// Adds another plan's chains and requeue delay.
    pub fn merge(&mut self, other: Plan) {
        self.chains.extend(other.chains);
        self.slow_start.extend(other.slow_start);
        if let Some(delay) = other.requeue_after {
            self.requeue(delay);
        }
    }
}

/// One action per line, then the requeue delay.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for action in self.actions() {
            writeln!(f, "{action}")?;
        }
        match self.requeue_after {
            Some(delay) => writeln!(f, "again in {delay:?}"),
            None => Ok(()),
        }
    }
}
