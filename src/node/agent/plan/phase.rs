//! Computes `status.phase`.
//!
//! Mirrors Kubernetes' `pkg/kubelet/kubelet_pods.go`.

use super::container_status::ContainerSummary;
use super::next_step::NextStep;
use super::{PlanInput, VolumeState};
use raftsman_node_objects::pod::ContainerKind;

/// Derives the phase from the container states.
pub(super) fn phase(input: &PlanInput<'_>, summary: &[ContainerSummary], stopped: bool) -> &'static str {
    if let Some(last) = final_phase(input, summary, stopped) {
        return last;
    }

    let init: Vec<&ContainerSummary> =
        summary.iter().filter(|summary| matches!(summary.kind, ContainerKind::Init | ContainerKind::Sidecar)).collect();
    if init.iter().any(|summary| summary.next == NextStep::Failed) {
        return "Failed";
    }

    let mains: Vec<&ContainerSummary> = summary.iter().filter(|summary| summary.kind == ContainerKind::Main).collect();
    let main_ran = mains.iter().any(|summary| summary.status.container_id.is_some());
    if !main_ran && init.iter().any(|summary| !summary.is_initialized()) {
        return "Pending";
    }

    let mut running = 0;
    let mut waiting = 0;
    let mut exited = 0;
    for main in &mains {
        let state = main.status.state.as_ref();
        let last = main.status.last_state.as_ref().and_then(|state| state.terminated.as_ref());
        if state.is_some_and(|state| state.running.is_some()) {
            running += 1;
        } else if state.is_some_and(|state| state.terminated.is_some()) || last.is_some() {
            exited += 1;
        } else {
            waiting += 1;
        }
    }

    if waiting > 0 {
        return "Pending";
    }
    if running > 0 {
        return "Running";
    }
    if exited == 0 {
        return "Pending";
    }

    if mains.iter().any(|main| !matches!(main.next, NextStep::Succeeded | NextStep::Failed)) {
        return if waits_for_lost_volume(input) { "Pending" } else { "Running" };
    }
    if mains.iter().all(|main| main.next == NextStep::Succeeded) { "Succeeded" } else { "Failed" }
}

/// A pod that is due to restart is otherwise Running, as with the kubelet. This one cannot restart until a person acts.
fn waits_for_lost_volume(input: &PlanInput<'_>) -> bool {
    // A restarted agent keeps the stored phase until it has checked the volumes.
    let was_pending = input.pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending");

    input.state.volumes != VolumeState::Ready && input.state.has_lost_volume.unwrap_or(was_pending)
}

/// A terminal phase is permanent. A deleted pod reaches one when its last container exits.
fn final_phase(input: &PlanInput<'_>, summary: &[ContainerSummary], stopped: bool) -> Option<&'static str> {
    let reported = input.pod.status.as_ref().and_then(|status| status.phase.as_deref());
    match reported {
        Some("Failed") => return Some("Failed"),
        Some("Succeeded") => return Some("Succeeded"),
        _ => {}
    }

    if input.state.terminal.is_some() {
        return Some("Failed");
    }
    if !input.is_terminating() || !stopped {
        return None;
    }

    let code = |summary: &ContainerSummary| {
        summary.status.state.as_ref()?.terminated.as_ref().map(|terminated| terminated.exit_code)
    };
    let mains = summary.iter().filter(|summary| summary.kind == ContainerKind::Main);
    Some(if mains.map(code).all(|code| code == Some(0)) { "Succeeded" } else { "Failed" })
}
