//! Planner tests: cached pods before the agent's first sync.

use super::plan::summarize;
use crate::plan::fixture::{exited, input, pod, prepared, running, sandbox, simple_pod, system_time};
use crate::plan::{FenceState, PlanInput, plan};
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::interface::{ContainerPhase, ContainerStatus, PodStatus};
use serde_json::json;

fn plan_before_sync(pod: &Pod, observed: Option<&PodStatus>) -> Vec<String> {
    summarize(&plan(&PlanInput { unsynced: true, ..input(pod, observed, &prepared(&["c"]), 60) }))
}

/// A ready sandbox that was created, or recreated by a boot, at second 50.
fn recent_sandbox(containers: Vec<ContainerStatus>) -> PodStatus {
    PodStatus { sandbox_created_at: Some(system_time(50)), ..sandbox(containers) }
}

#[test]
fn pod_that_runs_to_completion_waits() {
    let created = ContainerStatus { phase: ContainerPhase::Created, ..running("c", 0, 0) };
    for (observed, action) in [
        (None, "root"),
        (Some(recent_sandbox(Vec::new())), "start c 0"),
        (Some(recent_sandbox(vec![created])), "start c 0"),
        (Some(recent_sandbox(vec![exited("c", 0, 10, 52, 137)])), "start c 1"),
    ] {
        assert_eq!(plan_before_sync(&simple_pod("Always"), observed.as_ref()), [action]);
        for policy in ["Never", "OnFailure"] {
            assert_eq!(plan_before_sync(&simple_pod(policy), observed.as_ref()), [""; 0], "{policy}: {action}");
        }
    }
}

#[test]
fn pod_continues_only_if_it_has_run_since_the_boot() {
    let crashed = recent_sandbox(vec![exited("c", 0, 51, 52, 1)]);
    assert_eq!(plan_before_sync(&simple_pod("OnFailure"), Some(&crashed)), ["start c 1"]);
    let two_containers = pod(json!({"restartPolicy": "Never",
        "containers": [{"name": "b", "image": "a"}, {"name": "c", "image": "a"}]}));
    let half_started = recent_sandbox(vec![running("b", 0, 51)]);
    assert_eq!(plan_before_sync(&two_containers, Some(&half_started)), ["start c 0"]);
    let before_boot = recent_sandbox(vec![running("b", 0, 10)]);
    assert_eq!(plan_before_sync(&two_containers, Some(&before_boot)), [""; 0]);
}

#[test]
fn released_pod_is_not_set_up_again() {
    let released = PodStatus { released: true, ready: false, ..recent_sandbox(vec![exited("c", 0, 51, 52, 143)]) };

    assert_eq!(plan_before_sync(&simple_pod("Always"), Some(&released)), [""; 0]);
}

#[test]
fn fenced_pod_waits_only_for_its_grant() {
    let pod = simple_pod("Never");
    let state = prepared(&["c"]);
    let fence = FenceState { fenced: true, ..FenceState::default() };
    let fenced = PlanInput { unsynced: true, fence, ..input(&pod, None, &state, 60) };
    assert_eq!(summarize(&plan(&fenced)), ["root"]);
}

#[test]
fn pod_with_an_identity_waits_unless_it_cannot_have_been_replaced() {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "u", "controller": true});
    let mut member = simple_pod("Always");
    member.metadata.owner_references = Some(vec![serde_json::from_value(owner).unwrap()]);

    let booted = recent_sandbox(vec![exited("c", 0, 10, 52, 137)]);
    assert_eq!(plan_before_sync(&member, None), [""; 0]);
    assert_eq!(plan_before_sync(&member, Some(&booted)), [""; 0]);

    let crashed = recent_sandbox(vec![exited("c", 0, 51, 52, 1)]);
    assert_eq!(plan_before_sync(&member, Some(&crashed)), ["start c 1"]);

    let state = prepared(&["c"]);
    let pinned = PlanInput { unsynced: true, pinned_before_sync: true, ..input(&member, Some(&booted), &state, 60) };
    assert_eq!(summarize(&plan(&pinned)), ["start c 1"]);
}
