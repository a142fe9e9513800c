//! Whether a container that has ended runs again: by its rules, its own restart policy or its pod's, or because all of them do.

use super::container::{Containers, Kind};
use super::planner::terminal;
use super::{Input, Run, RunState, is_final, runs};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, Pod, PodStatus};

/// The action of a rule by which the whole pod begins anew, in the root that it has.
const RESTART_ALL: &str = "RestartAllContainers";

/// The first of the container's rules that is about this exit code.
fn rule(container: &Container, code: i32) -> Option<&ContainerRestartRule> {
    container.restart_policy_rules.iter().flatten().find(|rule| {
        rule.exit_codes.as_ref().is_some_and(|codes| {
            let named = codes.values.iter().flatten().any(|value| *value == code);
            codes.operator == if named { "In" } else { "NotIn" }
        })
    })
}

/// Whether a container runs again after it ended with this code.
pub(super) fn again(pod: &Pod, kind: Kind, container: &Container, code: i32) -> bool {
    let policy = container.restart_policy.as_deref().filter(|own| !own.is_empty());
    match (kind, policy.or_else(|| pod.spec.as_ref()?.restart_policy.as_deref())) {
        (Kind::Ephemeral, _) => false,
        (Kind::Init, _) if code == 0 => false,
        _ if rule(container, code).is_some() => true,
        (_, Some("Never")) => false,
        (_, Some("OnFailure")) => code != 0,
        _ => true,
    }
}

/// Some container has a rule by which all start again.
pub(super) fn could_restart_all(pod: &Pod) -> bool {
    let mut rules = Containers::of(pod).flat_map(|(_, container)| container.restart_policy_rules.iter().flatten());
    rules.any(|rule| rule.action == RESTART_ALL)
}

/// When the run ended, if all containers start again for that.
pub(super) fn restarts_all(container: &Container, run: &Run) -> Option<Timestamp> {
    let RunState::Exited { code, finished, .. } = run.state else { return None };
    rule(container, code).filter(|rule| rule.action == RESTART_ALL).map(|_| finished)
}

/// The pod's work is over. Its conditions say so while the final phase still waits for the sidecars.
fn has_finished(status: &PodStatus) -> bool {
    let mut reasons = status.conditions.iter().flatten().filter_map(|condition| condition.reason.as_deref());
    is_final(status) || reasons.any(|reason| matches!(reason, "PodCompleted" | "PodFailed"))
}

/// The last time that all containers of a pod had to start again. It is read off their runs, so a new agent goes on where the last
/// one was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reset {
    /// When the run ended that asked for it.
    pub at: Timestamp,
    /// The first init container has not begun since: what has, slipped in before the agent knew.
    early: bool,
}

impl Reset {
    /// None for a pod that ends: its containers are stopped, and how they take that means nothing.
    pub(super) fn of(input: &Input<'_>) -> Option<Self> {
        let over = input.memory.ended.is_some() || input.memory.status.as_ref().is_some_and(has_finished);
        if over || input.ending() || terminal(input) || !could_restart_all(input.pod) {
            return None;
        }
        let runs = |container: &Container| runs(input.observed, input.memory, &container.name);
        let asked = Containers::of(input.pod).flat_map(|(_, container)| {
            runs(container).into_iter().filter_map(move |run| restarts_all(container, &run))
        });
        let reset = Self { at: asked.max()?, early: false };
        let first = Containers::of(input.pod).next().filter(|(kind, _)| matches!(kind, Kind::Init | Kind::Sidecar));
        let early = first.is_some_and(|(_, first)| runs(first).iter().all(|run| reset.undoes(run)));
        Some(Self { early, ..reset })
    }

    /// The run counts for nothing any more: it is ended if it goes on, and another one follows.
    pub(super) fn undoes(self, run: &Run) -> bool {
        match run.state {
            RunState::Created => false,
            RunState::Running { since } => self.early || since <= self.at,
            RunState::Exited { started, finished, .. } => self.early || started.unwrap_or(finished) <= self.at,
        }
    }

    /// Nothing has begun anew yet.
    pub(super) fn is_under_way(self, input: &Input<'_>) -> bool {
        let mut all = Containers::of(input.pod).filter(|(kind, _)| *kind != Kind::Ephemeral);
        all.all(|(_, container)| runs(input.observed, input.memory, &container.name).iter().all(|run| self.undoes(run)))
    }
}
