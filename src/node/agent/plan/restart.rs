//! Decides whether an exited container restarts: by its `restartPolicyRules`, its own or the pod's restart policy, or
//! `RestartAllContainers`.

use super::planner::has_terminal_phase;
use super::{Instance, InstanceState, PlanInput, instances};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, Pod, PodStatus};
use raftsman_node_objects::pod::{ContainerKind, Containers, is_terminal};

/// The rule action that restarts all containers in the existing sandbox.
const RESTART_ALL: &str = "RestartAllContainers";

/// The container's first restart rule that matches this exit code.
fn matching_rule(container: &Container, code: i32) -> Option<&ContainerRestartRule> {
    container.restart_policy_rules.iter().flatten().find(|rule| {
        rule.exit_codes.as_ref().is_some_and(|codes| {
            let listed = codes.values.iter().flatten().any(|value| *value == code);
            codes.operator == if listed { "In" } else { "NotIn" }
        })
    })
}

/// The container's own restart policy, or else the pod's.
fn restart_policy<'a>(pod: &'a Pod, container: &'a Container) -> Option<&'a str> {
    let own = container.restart_policy.as_deref().filter(|own| !own.is_empty());
    own.or_else(|| pod.spec.as_ref()?.restart_policy.as_deref())
}

/// Whether the instance was stopped for a failed probe and restarts for that reason. Exiting with 0 on the stop signal does
/// not complete it. See `computePodActions` in the kubelet's kuberuntime_manager.go.
pub(super) fn restarts_after_failed_probe(input: &PlanInput<'_>, container: &Container, run: &Instance) -> bool {
    let stopped_attempt = input.state.container(&container.name).and_then(|state| state.stopped_by_probe);
    stopped_attempt == Some(run.attempt) && restart_policy(input.pod, container) != Some("Never")
}

/// Whether a container restarts after exiting with this code.
pub(super) fn should_restart(pod: &Pod, kind: ContainerKind, container: &Container, code: i32) -> bool {
    match (kind, restart_policy(pod, container)) {
        (ContainerKind::Ephemeral, _) => false,
        (ContainerKind::Init, _) if code == 0 => false,
        _ if matching_rule(container, code).is_some() => true,
        (_, Some("Never")) => false,
        (_, Some("OnFailure")) => code != 0,
        _ => true,
    }
}

pub(super) fn has_restart_all_rule(pod: &Pod) -> bool {
    let mut rules = Containers::iter(pod).flat_map(|(_, container)| container.restart_policy_rules.iter().flatten());
    rules.any(|rule| rule.action == RESTART_ALL)
}

/// The instance's exit time, if its exit triggers `RestartAllContainers`.
pub(super) fn restart_all_time(container: &Container, run: &Instance) -> Option<Timestamp> {
    let InstanceState::Exited { code, finished, .. } = run.state else { return None };
    matching_rule(container, code).filter(|rule| rule.action == RESTART_ALL).map(|_| finished)
}

/// Whether the pod has finished. The conditions show this while the terminal phase still waits for the sidecars.
fn has_finished(status: &PodStatus) -> bool {
    let mut reasons = status.conditions.iter().flatten().filter_map(|condition| condition.reason.as_deref());
    is_terminal(status) || reasons.any(|reason| matches!(reason, "PodCompleted" | "PodFailed"))
}

/// A pod's latest `RestartAllContainers` restart. It is derived from the container instances, so a restarted agent
/// resumes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RestartAll {
    /// When the triggering instance exited.
    pub at: Timestamp,
    /// The first init container has not restarted yet, so any newer instance started before the agent noticed the
    /// trigger.
    before_first_init: bool,
}

impl RestartAll {
    /// `None` for a terminating pod: its containers are being stopped, so their exit codes trigger nothing.
    pub(super) fn latest(input: &PlanInput<'_>) -> Option<Self> {
        let finished = input.state.terminal.is_some() || input.state.status.as_ref().is_some_and(has_finished);
        if finished || input.is_terminating() || has_terminal_phase(input) || !has_restart_all_rule(input.pod) {
            return None;
        }

        let runs = |container: &Container| instances(input.observed, input.state, &container.name);
        let triggers = Containers::iter(input.pod).flat_map(|(_, container)| {
            runs(container).into_iter().filter_map(move |run| restart_all_time(container, &run))
        });
        let restart_all = Self { at: triggers.max()?, before_first_init: false };

        let first = Containers::iter(input.pod)
            .next()
            .filter(|(kind, _)| matches!(kind, ContainerKind::Init | ContainerKind::Sidecar));
        let before_first_init =
            first.is_some_and(|(_, first)| runs(first).iter().all(|run| restart_all.supersedes(run)));
        Some(Self { before_first_init, ..restart_all })
    }

    /// Whether the restart supersedes this instance: it is stopped if still running, and a new one follows.
    pub(super) fn supersedes(self, run: &Instance) -> bool {
        match run.state {
            InstanceState::Created => false,
            InstanceState::Running { since } => self.before_first_init || since <= self.at,
            InstanceState::Exited { started, finished, .. } => {
                self.before_first_init || started.unwrap_or(finished) <= self.at
            }
        }
    }

    /// Whether no container has restarted yet.
    pub(super) fn is_in_progress(self, input: &PlanInput<'_>) -> bool {
        let mut all = Containers::iter(input.pod).filter(|(kind, _)| *kind != ContainerKind::Ephemeral);
        all.all(|(_, container)| {
            instances(input.observed, input.state, &container.name).iter().all(|run| self.supersedes(run))
        })
    }
}
