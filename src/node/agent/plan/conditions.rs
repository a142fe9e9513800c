//! `status.conditions` of a pod.
//!
//! Mirrors Kubernetes' `pkg/kubelet/status/generate.go`.

use super::container_status::ContainerSummary;
use super::restart::{RestartAll, has_restart_all_rule};
use super::{PlanInput, resize};
use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use raftsman_node_objects::pod::ContainerKind;
use raftsman_node_objects::time::to_meta_time;

struct ConditionState {
    kind: &'static str,
    is_true: bool,
    reason_and_message: Option<(&'static str, String)>,
}

/// `containers with unready status: [a b]`.
fn containers_message(adjective: &str, names: &[&str]) -> String {
    format!("containers with {adjective} status: [{}]", names.join(" "))
}

fn containers_ready(summary: &[ContainerSummary], phase: &str) -> ConditionState {
    let kind = "ContainersReady";
    if phase == "Succeeded" {
        return ConditionState { kind, is_true: false, reason_and_message: Some(("PodCompleted", String::new())) };
    }
    if phase == "Failed" {
        return ConditionState { kind, is_true: false, reason_and_message: Some(("PodFailed", String::new())) };
    }

    let counted = summary.iter().filter(|summary| matches!(summary.kind, ContainerKind::Main | ContainerKind::Sidecar));
    let unready: Vec<&str> =
        counted.filter(|summary| !summary.status.ready).map(|summary| summary.status.name.as_str()).collect();
    let reason_and_message =
        (!unready.is_empty()).then(|| ("ContainersNotReady", containers_message("unready", &unready)));
    ConditionState { kind, is_true: unready.is_empty(), reason_and_message }
}

fn initialized(summary: &[ContainerSummary], phase: &str) -> ConditionState {
    let kind = "Initialized";
    if phase == "Succeeded" {
        return ConditionState { kind, is_true: true, reason_and_message: Some(("PodCompleted", String::new())) };
    }

    let main_ran =
        summary.iter().any(|summary| summary.kind == ContainerKind::Main && summary.status.container_id.is_some());
    let incomplete = summary.iter().filter(|summary| !summary.is_initialized());
    let incomplete: Vec<&str> = incomplete.map(|summary| summary.status.name.as_str()).collect();

    let is_true = incomplete.is_empty() || main_ran;
    let reason_and_message =
        (!is_true).then(|| ("ContainersNotInitialized", containers_message("incomplete", &incomplete)));
    ConditionState { kind, is_true, reason_and_message }
}

fn ready(input: &PlanInput<'_>, containers: &ConditionState) -> ConditionState {
    let kind = "Ready";
    if containers.is_true && input.is_frozen() && input.has_only_volume_lease() {
        let detail = "frozen: a replicated volume of the pod has no quorum".to_owned();
        return ConditionState { kind, is_true: false, reason_and_message: Some(("Frozen", detail)) };
    }
    if containers.is_true && input.is_frozen() {
        let detail =
            "frozen: the node's fencing lease has expired and no leader has granted the pod permission to run since"
                .to_owned();
        return ConditionState { kind, is_true: false, reason_and_message: Some(("Frozen", detail)) };
    }
    if !containers.is_true {
        return ConditionState { kind, is_true: false, reason_and_message: containers.reason_and_message.clone() };
    }
    if let Some(termination) = &input.state.termination {
        let reason_and_message = Some((termination.reason, termination.message.clone()));
        return ConditionState { kind, is_true: false, reason_and_message };
    }

    let gates = input.pod.spec.as_ref().and_then(|spec| spec.readiness_gates.as_deref()).unwrap_or_default();
    let existing = input.pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let problems: Vec<String> = gates.iter().filter_map(|gate| gate_problem(&gate.condition_type, existing)).collect();

    let reason_and_message = (!problems.is_empty()).then(|| ("ReadinessGatesNotReady", problems.join(", ")));
    ConditionState { kind, is_true: problems.is_empty(), reason_and_message }
}

/// Why a readiness gate keeps the pod unready, if it does.
fn gate_problem(gate: &str, conditions: &[PodCondition]) -> Option<String> {
    let Some(condition) = conditions.iter().find(|condition| condition.type_ == gate) else {
        return Some(format!("corresponding condition of pod readiness gate \"{gate}\" does not exist."));
    };

    let status = &condition.status;
    (status != "True").then(|| format!("the status of pod readiness gate \"{gate}\" is not \"True\", but {status}"))
}

fn all_restarting(input: &PlanInput<'_>, phase: &str) -> ConditionState {
    let is_true = RestartAll::latest(input).is_some_and(|reset| reset.is_in_progress(input));
    let reason_and_message = match phase {
        "Succeeded" => Some(("PodCompleted", String::new())),
        "Failed" => Some(("PodFailed", String::new())),
        _ => is_true.then(|| ("RestartAllContainersStarted", "container exited with restart policy rule".to_owned())),
    };
    ConditionState { kind: "AllContainersRestarting", is_true, reason_and_message }
}

/// Computes the conditions that the agent owns. Unchanged conditions keep their transition time from `previous`.
pub(super) fn conditions(
    input: &PlanInput<'_>,
    summary: &[ContainerSummary],
    phase: &str,
    previous: Option<&PodStatus>,
) -> Vec<PodCondition> {
    let is_finished = raftsman_api::pod::is_terminal_phase(phase);
    // A deleted pod's last status is computed just before its sandbox is removed.
    let is_last_status = is_finished && input.is_terminating();
    let has_sandbox = !is_last_status
        && input.observed.is_some_and(|pod| pod.ready && (input.host_network() || !pod.addresses.is_empty()));

    let containers = containers_ready(summary, phase);
    let standard = [
        ConditionState { kind: "PodReadyToStartContainers", is_true: has_sandbox, reason_and_message: None },
        initialized(summary, phase),
        ready(input, &containers),
        containers,
        ConditionState { kind: "PodScheduled", is_true: true, reason_and_message: None },
    ];
    let previous = previous.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let resizes = resize::conditions(input).into_iter().filter(|_| !is_finished);
    let resizes = resizes.map(|(kind, reason_and_message)| ConditionState { kind, is_true: true, reason_and_message });
    let termination = input.state.termination.as_ref().filter(|termination| termination.is_disruption);
    let disrupted = termination.map(|termination| ConditionState {
        kind: "DisruptionTarget",
        is_true: true,
        reason_and_message: Some(("TerminationByKubelet", termination.message.clone())),
    });
    let restarting = has_restart_all_rule(input.pod).then(|| all_restarting(input, phase));
    let all = standard.into_iter().chain(restarting).chain(resizes).chain(disrupted);
    all.map(|computed| condition(computed, previous, input)).collect()
}

fn condition(computed: ConditionState, previous: &[PodCondition], input: &PlanInput<'_>) -> PodCondition {
    let status = if computed.is_true { "True" } else { "False" };
    let old = previous.iter().find(|old| old.type_ == computed.kind && old.status == status);
    let since = old.and_then(|old| old.last_transition_time.clone()).unwrap_or_else(|| to_meta_time(input.now));

    let (reason, message) = match computed.reason_and_message {
        Some((reason, message)) => (Some(reason.to_owned()), (!message.is_empty()).then_some(message)),
        None => (None, None),
    };

    PodCondition {
        last_transition_time: Some(since),
        message,
        observed_generation: input.pod.metadata.generation,
        reason,
        status: status.to_owned(),
        type_: computed.kind.to_owned(),
        ..PodCondition::default()
    }
}
