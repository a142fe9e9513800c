//! Health of the leader tasks, for `raftsman status` and metrics.

use parking_lot::Mutex;
use raftsman_api::problems::Problem;
use raftsman_state::View;
use raftsman_util::metrics::Registry;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Controllers that have not run for this long are reported; starting them takes less.
const START_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Every other master asks for these problems every few seconds.
const MAX_PROBLEMS: usize = 200;

/// A part of a master whose problems `raftsman status` shows.
pub trait WarningSource: Send + Sync {
    /// One line for each current problem.
    fn warnings(&self) -> Vec<String>;
}

/// What the leader knows of the nodes beyond their objects.
pub trait NodeContact: Send + Sync {
    /// The nodes that count as ready, but have sent no heartbeat since this master began to lead in `term`, or since it was
    /// last cut off. Each is either heard soon, or marked as unreachable when its grace period ends.
    fn unconfirmed_nodes(&self, term: u64, view: &View) -> Vec<String>;
}

/// Shared between the leader tasks and status reporting.
#[derive(Debug, Default)]
pub struct LeaderStatus(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Since when this master has led without running controllers.
    stopped: Option<Instant>,
    leading: bool,
    failures: BTreeMap<&'static str, Vec<String>>,
    problems: BTreeMap<&'static str, Vec<Problem>>,
    /// Of tasks that run on followers too.
    member_failures: BTreeMap<&'static str, String>,
}

/// Held while scheduler and controllers run.
pub struct ControllersRunning<'a>(&'a LeaderStatus);

impl Drop for ControllersRunning<'_> {
    fn drop(&mut self) {
        let mut inner = self.0.0.lock();
        inner.stopped = inner.leading.then(Instant::now);
    }
}

impl LeaderStatus {
    /// Records whether this master leads. A change forgets the failures of the leader's tasks.
    pub fn set_leading(&self, leading: bool) {
        let mut inner = self.0.lock();
        if inner.leading != leading {
            inner.leading = leading;
            inner.stopped = leading.then(Instant::now);
            inner.failures.clear();
            inner.problems.clear();
        }
    }

    /// Counts the controllers as running until the guard is dropped.
    pub fn controllers_running(&self) -> ControllersRunning<'_> {
        self.0.lock().stopped = None;
        ControllersRunning(self)
    }

    /// Records why a task last failed; `None` after a success.
    pub fn report(&self, task: &'static str, failure: Option<String>) {
        self.report_all(task, failure.into_iter().collect());
    }

    /// Like [`Self::report`], for a task whose parts fail independently.
    pub fn report_all(&self, task: &'static str, failures: Vec<String>) {
        let mut inner = self.0.lock();
        if failures.is_empty() {
            inner.failures.remove(task);
        } else {
            inner.failures.insert(task, failures);
        }
    }

    /// Like [`Self::report`], for a task that runs whether or not this master leads.
    pub fn report_member_task(&self, task: &'static str, failure: Option<String>) {
        let failures = &mut self.0.lock().member_failures;
        match failure {
            Some(failure) => failures.insert(task, failure),
            None => failures.remove(task),
        };
    }

    /// Replaces the problems that a leader's task has found. They join the cluster's list of problems.
    pub fn set_problems(&self, task: &'static str, problems: Vec<Problem>) {
        let mut inner = self.0.lock();
        if inner.leading {
            inner.problems.insert(task, problems);
        }
    }

    /// The most urgent problems that the leader's tasks have found.
    pub fn problems(&self) -> Vec<Problem> {
        let inner = self.0.lock();
        let mut problems: Vec<&Problem> = inner.problems.values().flatten().collect();
        problems.sort_by(|a, b| a.rank().cmp(&b.rank()));

        problems.into_iter().take(MAX_PROBLEMS).cloned().collect()
    }

    /// This master leads, and its scheduler and controllers do not run.
    pub fn controllers_down(&self) -> bool {
        self.0.lock().stopped.is_some_and(|since| since.elapsed() >= START_GRACE_PERIOD)
    }

    /// One line for each failure.
    pub fn warnings(&self) -> Vec<String> {
        let inner = self.0.lock();
        let failures = inner.failures.iter().flat_map(|(task, all)| all.iter().map(move |failure| (task, failure)));
        failures.chain(&inner.member_failures).map(|(task, failure)| format!("{task} failed: {failure}")).collect()
    }

    /// In Prometheus' text format.
    pub fn metrics(&self) -> String {
        let mut registry = Registry::default();
        let help = "1 while this master leads and its controllers do not run.";
        registry.const_gauge("raftsman_leader_controllers_down", help, u64::from(self.controllers_down()));
        let help = "Tasks of the leader whose last attempt failed.";
        registry.const_gauge("raftsman_leader_failing_tasks", help, self.0.lock().failures.len());
        registry.encode()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_leader_whose_controllers_stay_stopped_is_reported() {
        let status = LeaderStatus::default();
        let down_later = async || {
            tokio::time::sleep(START_GRACE_PERIOD).await;
            status.controllers_down()
        };

        assert!(!down_later().await, "a follower runs none");

        status.set_leading(true);
        assert!(!status.controllers_down() && down_later().await);
        assert!(status.metrics().contains("\nraftsman_leader_controllers_down 1\n"));

        let running = status.controllers_running();
        assert!(!down_later().await);
        drop(running);
        assert!(down_later().await);

        status.set_leading(false);
        assert!(!down_later().await);
    }
}
