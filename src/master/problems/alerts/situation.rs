//! Decides which problems are worth an alert. A problem must last to become open, and stay away to be closed. Pure.

use crate::rules::events;
use crate::rules::masters::{MASTER_NOT_READY, QUORUM_LOST};
use crate::snapshot::Snapshot;
use raftsman_api::problems::{NODE_UNCONFIRMED, Problem, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Outlasts an election or a restart.
const CLUSTER_DELAY: Duration = Duration::from_secs(10);
/// Outlasts the start of most pods.
const WORKLOAD_DELAY: Duration = Duration::from_secs(60);
const CLOSE_DELAY: Duration = Duration::from_secs(30);
/// A problem that returns within this time flaps, and must then stay away for [`FLAPPING_CLOSE_DELAY`].
const FLAPPING_WINDOW: Duration = Duration::from_secs(1800);
const FLAPPING_CLOSE_DELAY: Duration = Duration::from_secs(600);
/// The tasks of a new leader need time to find their problems again.
const LEADER_WARM_UP: Duration = Duration::from_secs(60);

/// By [`alert_key`].
pub type Alerts = BTreeMap<String, Problem>;

/// The severity is a label in Alertmanager, so another severity is another alert.
pub fn alert_key(problem: &Problem) -> String {
    format!("{}/{}", problem.severity.as_str(), problem.id)
}

/// What one master has to say.
#[derive(Debug, Clone, Default)]
pub struct Situation {
    /// That this master has no quorum.
    pub own: OpenAlerts,
    /// The term and all other problems, while this master leads with a quorum.
    pub leading: Option<(u64, OpenAlerts)>,
}

#[derive(Debug, Clone, Default)]
pub struct OpenAlerts {
    pub open: Alerts,
    /// Seen, but not for long enough. An earlier leader may have seen them for longer.
    pending: BTreeSet<String>,
    /// Some problems may not have been found yet.
    is_warming_up: bool,
}

impl OpenAlerts {
    pub fn has_ended(&self, key: &str) -> bool {
        !self.is_warming_up && !self.open.contains_key(key) && !self.pending.contains(key)
    }
}

/// Turns a master's snapshots into situations.
#[derive(Default)]
pub struct Alerting {
    own: Debouncer,
    cluster: Debouncer,
    /// The term that this master leads, and since when.
    term: Option<(u64, Instant)>,
}

impl Alerting {
    pub fn observe(&mut self, snapshot: &Snapshot, leading: Option<u64>, now: Instant) -> Situation {
        let problems = snapshot.all_problems().into_iter().filter(is_worth_an_alert);
        let (own, others): (Vec<_>, Vec<_>) = problems.partition(|problem| problem.reason == QUORUM_LOST);
        self.own.observe(own, now);

        // A master without a quorum cannot tell whether it or the others are cut off, nor whether a problem has ended.
        let is_current = !snapshot.is_stale();
        if is_current {
            self.cluster.observe(others, now);
        }

        self.term = leading.map(|term| self.term.filter(|(known, _)| *known == term).unwrap_or((term, now)));
        let leading = self.term.filter(|_| is_current).map(|(term, start)| {
            (term, OpenAlerts { is_warming_up: now < start + LEADER_WARM_UP, ..self.cluster.alerts() })
        });

        Situation { own: self.own.alerts(), leading }
    }
}

/// An unconfirmed node is soon either fine or a problem.
fn is_worth_an_alert(problem: &Problem) -> bool {
    let is_passing = [events::REASON, NODE_UNCONFIRMED].contains(&problem.reason.as_str());

    !problem.is_notice() || problem.scope == Scope::Cluster && !is_passing
}

#[derive(Default)]
struct Debouncer {
    seen: BTreeMap<String, Seen>,
    /// When recent alerts were closed.
    closed: BTreeMap<String, Instant>,
}

struct Seen {
    problem: Problem,
    first_seen: Instant,
    absent_since: Option<Instant>,
    is_open: bool,
    is_flapping: bool,
}

impl Debouncer {
    fn observe(&mut self, problems: Vec<Problem>, now: Instant) {
        self.closed.retain(|_, closed| now < *closed + FLAPPING_WINDOW);

        // A master that is down cannot report that its backup is still overdue.
        let down = problems.iter().filter(|problem| problem.reason == MASTER_NOT_READY);
        let silent_masters: BTreeSet<_> = down.map(|problem| problem.object.clone()).collect();

        let mut absent = std::mem::take(&mut self.seen);
        for problem in problems {
            let key = alert_key(&problem);
            let before = absent.remove(&key);

            let first_seen = before.as_ref().map_or(now, |before| before.first_seen);
            let delay = if problem.scope == Scope::Cluster { CLUSTER_DELAY } else { WORKLOAD_DELAY };
            let is_flapping = before.is_some_and(|before| before.is_flapping) || self.closed.contains_key(&key);

            let is_open = now >= first_seen + delay;
            self.seen.insert(key, Seen { problem, first_seen, absent_since: None, is_open, is_flapping });
        }

        for (key, mut seen) in absent.into_iter().filter(|(_, seen)| seen.is_open) {
            let since = seen.absent_since.filter(|_| !silent_masters.contains(&seen.problem.object)).unwrap_or(now);
            let delay = if seen.is_flapping { FLAPPING_CLOSE_DELAY } else { CLOSE_DELAY };

            if now >= since + delay {
                self.closed.insert(key, now);
            } else {
                seen.absent_since = Some(since);
                self.seen.insert(key, seen);
            }
        }
    }

    fn alerts(&self) -> OpenAlerts {
        let mut alerts = OpenAlerts::default();
        for (key, seen) in &self.seen {
            if seen.is_open {
                alerts.open.insert(key.clone(), seen.problem.clone());
            } else {
                alerts.pending.insert(key.clone());
            }
        }

        alerts
    }
}
