//! Planner tests: pods that are deleted, evicted or finished.

use super::plan::{plan_summary, plan_with, summarize};
use crate::plan::fixture::{at, exited, input, pod, prepared, running, sandbox, simple_pod};
use crate::plan::{FenceState, PendingStop, PlanInput, PodWorkerState, Retry, VolumeState, plan, sandbox_removed_key};
use raftsman_node_objects::time::to_meta_time;
use raftsman_runtime::interface::PodStatus;
use serde_json::json;

#[test]
fn deletion_stops_removes_and_reports() {
    let mut pod = simple_pod("Always");
    pod.metadata.deletion_timestamp = Some(to_meta_time(at(10)));
    pod.metadata.deletion_grace_period_seconds = Some(7);
    let mut state = prepared(&["c"]);

    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 10), ["stop c 7"]);
    state.container_mut("c").stop = Some(PendingStop { attempt: 0, kill_at: at(17) });
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 11), [""; 0]);

    // A shorter grace later on is honoured.
    pod.metadata.deletion_grace_period_seconds = Some(0);
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 11), ["stop c 0"]);

    assert_eq!(plan_with(vec![exited("c", 0, 0, 12, 143)], &state, &pod, 12), ["remove"]);
    assert_eq!(plan_summary(&pod, None, &state, 12), ["remove"]);
    state.emitted_events.insert(sandbox_removed_key());
    assert_eq!(plan_summary(&pod, None, &state, 12), ["gone"]);

    state.terminating_since = Some(at(12));
    assert_eq!(
        plan_summary(&pod, None, &state, 12),
        ["wake 12"],
        "the pod stays visible briefly for the client that deleted it"
    );
    assert_eq!(plan_summary(&pod, None, &state, 13), ["gone"]);

    state.removal_error = Some(Retry::next(None, at(12), "x", String::new()));
    assert_eq!(plan_summary(&pod, None, &state, 13), ["remove"]);
}

#[test]
fn deletion_waits_limited_time_for_volume_setup() {
    let mut pod = simple_pod("Always");
    let mut state =
        PodWorkerState { volumes: VolumeState::InProgress { since: at(5), last: None }, ..PodWorkerState::new(at(0)) };
    assert_eq!(plan_summary(&pod, None, &state, 9), [""; 0], "volume setup is in progress");
    pod.metadata.deletion_timestamp = Some(to_meta_time(at(10)));
    assert_eq!(plan_summary(&pod, None, &state, 10), ["wake 35"], "removing now would leak what the setup creates");
    assert_eq!(plan_summary(&pod, None, &state, 35), ["remove"]);
    state.volumes = VolumeState::Ready;
    assert_eq!(plan_summary(&pod, None, &state, 10), ["remove"]);
}

#[test]
fn active_deadline_terminates_pod() {
    let pod = pod(json!({"activeDeadlineSeconds": 60, "containers": [{"name": "c", "image": "a"}]}));
    let mut state = prepared(&[]);
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 59), ["wake 60"]);
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 60), ["say DeadlineExceeded", "end DeadlineExceeded"]);
    state.terminal = Some(("DeadlineExceeded".to_owned(), String::new()));
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 60), ["stop c 30"]);
    assert_eq!(plan_with(vec![exited("c", 0, 0, 61, 143)], &state, &pod, 62), [""; 0]);
}

#[test]
fn evicted_pod_is_stopped_and_released_at_once() {
    let pod = simple_pod("Always");
    let mut state = prepared(&[]);
    state.terminal = Some((crate::plan::EVICTED.to_owned(), "too large".to_owned()));
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 60), ["stop c 1"]);
    assert_eq!(plan_with(vec![exited("c", 0, 0, 61, 143)], &state, &pod, 62), ["release"]);
}

#[test]
fn released_pod_fails_if_its_eviction_was_never_stored() {
    let released = |code| PodStatus { released: true, ready: false, ..sandbox(vec![exited("c", 0, 0, 61, code)]) };
    let state = prepared(&[]);

    assert_eq!(plan_summary(&simple_pod("Always"), Some(&released(143)), &state, 62), ["end Evicted"]);

    let after_restore = plan_summary(&simple_pod("Never"), Some(&released(0)), &state, 62);
    assert!(!after_restore.contains(&"end Evicted".to_owned()), "the pod has succeeded");
}

#[test]
fn finished_pod_never_restarts() {
    let mut pod = simple_pod("OnFailure");
    pod.status = Some(serde_json::from_value(json!({"phase": "Failed"})).unwrap());
    assert_eq!(plan_summary(&pod, None, &PodWorkerState::new(at(0)), 0), [""; 0]);
}

#[test]
fn finished_pod_is_released_after_terminal_phase_is_stored() {
    let mut pod = simple_pod("Never");
    let ended = exited("c", 0, 0, 5, 0);
    let runs = running("c", 0, 0);
    let mut state = prepared(&[]);
    assert_eq!(plan_with(vec![ended.clone()], &state, &pod, 9), [""; 0], "the terminal phase is not stored yet");

    pod.status = Some(serde_json::from_value(json!({"phase": "Succeeded"})).unwrap());
    assert_eq!(plan_with(vec![runs], &state, &pod, 9), ["stop c 30"]);
    assert_eq!(plan_with(vec![ended.clone()], &state, &pod, 9), ["release"]);

    state.release_error = Some(Retry::next(None, at(9), "x", String::new()));
    assert_eq!(plan_with(vec![ended.clone()], &state, &pod, 9), ["wake 9"]);
    assert_eq!(plan_with(vec![ended.clone()], &state, &pod, 10), ["release"]);

    let released = PodStatus { released: true, ready: false, ..sandbox(vec![ended]) };
    assert_eq!(
        plan_summary(&pod, Some(&released), &PodWorkerState::new(at(0)), 11),
        [""; 0],
        "released only once, even by a new agent"
    );
    assert_eq!(plan_summary(&pod, Some(&released), &state, 11), ["release"], "a failed unmount is retried");

    let fence = FenceState { fenced: true, lease_epoch: Some(2), synced_epoch: 2 };
    let fenced = PlanInput { fence, ..input(&pod, Some(&released), &state, 11) };
    assert_eq!(summarize(&plan(&fenced)), ["release"], "a released pod needs no grant");
}

#[test]
fn sidecars_get_remaining_grace_period() {
    let mut pod = pod(json!({"terminationGracePeriodSeconds": 20, "initContainers": [
        {"name": "s1", "image": "a", "restartPolicy": "Always"}, {"name": "s2", "image": "a", "restartPolicy": "Always"}],
        "containers": [{"name": "c", "image": "a"}]}));
    pod.metadata.deletion_timestamp = Some(to_meta_time(at(20)));
    let mut state = prepared(&[]);
    let side = || vec![running("s1", 0, 0), running("s2", 0, 0)];
    let all = || [side(), vec![running("c", 0, 0)]].concat();

    assert_eq!(plan_with(all(), &state, &pod, 0), ["stop c 20"]);
    state.terminating_since = Some(at(0));
    assert_eq!(plan_with(side(), &state, &pod, 15), ["stop s2 5"]);

    let deadline = at(20).checked_add(jiff::SignedDuration::from_millis(3)).unwrap();
    state.container_mut("s2").stop = Some(PendingStop { attempt: 0, kill_at: deadline });
    assert_eq!(plan_with(side(), &state, &pod, 15), [""; 0], "the stop is in progress");
    assert_eq!(plan_with(side(), &state, &pod, 19), [""; 0]);

    state.container_mut("s2").stop = None;
    assert_eq!(
        plan_with(vec![running("s1", 0, 0)], &state, &pod, 20),
        ["stop s1 2"],
        "the minimum grace period applies"
    );

    pod.metadata.deletion_grace_period_seconds = Some(0);
    assert_eq!(
        plan_with(vec![running("s1", 0, 0)], &state, &pod, 20),
        ["stop s1 0"],
        "unless the grace period is zero"
    );
}

#[test]
fn sidecar_hook_starts_when_termination_begins() {
    let mut pod = pod(json!({
        "initContainers": [
            {"name": "s", "image": "a", "restartPolicy": "Always", "lifecycle": {"preStop": {"sleep": {"seconds": 1}}}},
        ],
        "containers": [{"name": "c", "image": "a"}],
    }));
    pod.metadata.deletion_timestamp = Some(to_meta_time(at(30)));
    let mut state = prepared(&[]);
    let all = || vec![running("s", 0, 0), running("c", 0, 0)];

    assert_eq!(plan_with(all(), &state, &pod, 0), ["hook s 30", "stop c 30"]);

    state.container_mut("s").pre_stop_started = Some(0);
    assert_eq!(plan_with(all(), &state, &pod, 0), ["stop c 30"], "the hook runs once");

    pod.metadata.deletion_grace_period_seconds = Some(0);
    assert_eq!(plan_with(all(), &prepared(&[]), &pod, 0), ["stop c 0"], "no hook without a grace period");
}
