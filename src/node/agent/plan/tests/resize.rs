//! Tests for in-place pod resize.

use crate::plan::fixture::{at, input, pod, prepared, running, sandbox};
use crate::plan::{
    Allocation, PendingResize, PodAction, PodFootprint, ResizeReason, ResizeState, Retry, StopCause, admit_resize,
    plan, resize_rank, status,
};
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::pod::resources;
use raftsman_runtime::interface::{PodStatus as ObservedPod, Resize};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A single-container pod with equal requests and limits and this memory `resizePolicy`.
fn sized(cpu: &str, memory: &str, policy: &str) -> Pod {
    let policy = json!([{"resourceName": "memory", "restartPolicy": policy}]);
    let resources = json!({"limits": {"cpu": cpu, "memory": memory}, "requests": {"cpu": cpu, "memory": memory}});
    pod(json!({"containers": [{"name": "c", "image": "app:1", "resizePolicy": policy, "resources": resources}]}))
}

/// The observed state of a pod that was started with this spec.
fn started(pod: &Pod) -> ObservedPod {
    let mut run = running("c", 0, 0);
    run.limits = resources::limits(pod, &pod.spec.as_ref().unwrap().containers[0], 1 << 30);
    let mut observed = sandbox(vec![run]);
    let size = resources::pod_limits(pod);
    observed.spec.cpu_shares = size.cpu_shares;
    observed.spec.cpu_quota = size.cpu_quota;
    observed.spec.memory = size.memory;
    observed
}

fn resizes(actions: &[PodAction]) -> Vec<&Resize> {
    let resizes = actions.iter().filter_map(|action| match action {
        PodAction::Resize(resize) => Some(resize),
        _ => None,
    });
    resizes.collect()
}

fn conditions(status: &Value) -> Vec<String> {
    let all = status["conditions"].as_array().unwrap().iter();
    let own = all.filter(|condition| condition["type"].as_str().unwrap().starts_with("PodResize"));
    own.map(|condition| {
        format!("{} {}", condition["type"].as_str().unwrap(), condition["reason"].as_str().unwrap_or("-"))
    })
    .collect()
}

#[test]
fn limits_change_without_restart() {
    let old = sized("1", "64Mi", "NotRequired");
    let new = sized("1500m", "32Mi", "NotRequired");
    let observed = started(&old);
    let mut state = prepared(&[]);
    assert_eq!(plan(&input(&old, Some(&observed), &state, 1)).actions, []);

    state.status = Some(status(&input(&old, Some(&observed), &state, 1)));
    let actions = plan(&input(&new, Some(&observed), &state, 2)).actions;
    let [resize] = resizes(&actions)[..] else { panic!("{actions:?}") };
    let limits = &resize.containers["c"];
    assert_eq!((limits.cpu_quota, limits.memory, actions.len()), (Some(150_000), Some(32 << 20), 1));
    assert_eq!((resize.pod.cpu_quota, resize.pod.memory), (Some(150_000), Some(32 << 20)));

    let reported = |observed: &ObservedPod, state: &crate::plan::PodWorkerState| {
        let status = serde_json::to_value(status(&input(&new, Some(observed), state, 2))).unwrap();
        let container = &status["containerStatuses"][0];
        let cpu = |field: &Value| field["cpu"].as_str().unwrap().to_owned();
        (conditions(&status), cpu(&container["allocatedResources"]), cpu(&container["resources"]["limits"]))
    };
    let text = str::to_owned;
    assert_eq!(reported(&observed, &state), (vec![text("PodResizeInProgress -")], text("1500m"), text("1")));

    state.resize_error = Some(Retry::next(None, at(2), "Error", "it uses more".to_owned()));
    assert_eq!(resizes(&plan(&input(&new, Some(&observed), &state, 2)).actions).len(), 0, "the retry is not due yet");
    assert_eq!(reported(&observed, &state).0, ["PodResizeInProgress Error"]);

    state.resize_error = None;
    assert_eq!(reported(&started(&new), &state), (vec![], text("1500m"), text("1500m")));
}

#[test]
fn an_init_container_is_resized_while_it_runs() {
    let as_init = |memory: &str| {
        let mut pod = sized("1", memory, "NotRequired");
        let spec = pod.spec.as_mut().unwrap();
        spec.init_containers = Some(spec.containers.clone());
        spec.containers[0].name = "later".to_owned();
        pod
    };

    let observed = started(&as_init("32Mi"));
    let memory = prepared(&[]);
    let actions = plan(&input(&as_init("64Mi"), Some(&observed), &memory, 1)).actions;
    let [resize] = resizes(&actions)[..] else { panic!("{actions:?}") };
    assert_eq!(resize.containers["c"].memory, Some(64 << 20));
}

#[test]
fn container_restarts_if_resize_policy_requires() {
    let old = sized("1", "64Mi", "RestartContainer");
    let new = sized("1", "32Mi", "RestartContainer");
    let observed = started(&old);
    let state = prepared(&[]);

    let actions = plan(&input(&new, Some(&observed), &state, 1)).actions;
    let stop = |action: &PodAction| match action {
        PodAction::Stop { message, cause: StopCause::Replaced, .. } => Some(message.clone()),
        _ => None,
    };
    assert_eq!(actions.iter().filter_map(stop).collect::<Vec<_>>(), ["Container c resize requires restart"]);
    assert!(resizes(&actions).is_empty(), "the pod must not shrink before the restart: {actions:?}");

    let more = sized("2", "128Mi", "RestartContainer");
    let actions = plan(&input(&more, Some(&observed), &state, 1)).actions;
    assert_eq!(resizes(&actions)[0].pod.memory, Some(128 << 20), "the pod must grow for the next instance");
    assert!(resizes(&actions)[0].containers.is_empty());
}

#[test]
fn container_with_unknown_limits_is_not_resized() {
    let new = sized("1", "32Mi", "RestartContainer");
    let observed = sandbox(vec![running("c", 0, 0)]);
    assert_eq!(plan(&input(&new, Some(&observed), &prepared(&[]), 1)).actions, []);
}

#[test]
fn allocation_is_recovered_from_status() {
    let old = sized("1", "64Mi", "NotRequired");
    let new = sized("2", "64Mi", "NotRequired");
    let mut stored = new.clone();
    stored.status = Some(status(&input(&old, Some(&started(&old)), &prepared(&[]), 1)));

    assert!(
        Allocation::from_status(&stored) == Allocation::from_spec(&old)
            && Allocation::from_status(&new) == Allocation::from_spec(&new)
    );

    let stored = Arc::new(stored);
    let allocated = Allocation::from_spec(&old).apply_to(&stored);
    assert_eq!(allocated.spec, old.spec);
    assert!(
        Arc::ptr_eq(&Allocation::from_spec(&sized("2000m", "65536Ki", "NotRequired")).apply_to(&stored), &stored),
        "the same amount"
    );
}

#[test]
fn resize_is_limited_by_node_allocatable() {
    let node = serde_json::from_value(json!({"status": {"allocatable": {"cpu": "4", "memory": "1Gi"}}})).unwrap();
    let claim = |cpu: &str| PodFootprint::from_pod(&sized(cpu, "64Mi", "NotRequired"));
    let resize_to = |cpu: &str| {
        admit_resize(&claim("1"), &claim(cpu), &[&claim("2")], &node)
            .map_err(|(reason, message)| format!("{}: {message}", reason.as_str()))
    };

    assert_eq!(resize_to("2"), Ok(()));
    let deferred = "Deferred: Node didn't have enough resource: cpu, requested: 3000, used: 2000, capacity: 4000";
    assert_eq!(resize_to("3"), Err(deferred.to_owned()));
    let infeasible = "Infeasible: Node didn't have enough capacity: cpu, requested: 5000, capacity: 4000";
    assert_eq!(resize_to("5"), Err(infeasible.to_owned()));

    let full = admit_resize(&claim("3"), &claim("2"), &[&claim("4")], &node);
    assert_eq!(full, Ok(()), "shrinking is always admitted");
}

#[test]
fn pending_resize_sets_condition_and_emits_event() {
    let pod = sized("1", "64Mi", "NotRequired");
    let observed = started(&pod);
    let mut state = prepared(&[]);
    let pending =
        PendingResize { reason: ResizeReason::Deferred, message: "no room".to_owned(), requested: "{}".to_owned() };
    state.resizing = ResizeState { pending: Some(pending), allocated: None };

    let input = input(&pod, Some(&observed), &state, 1);
    assert_eq!(conditions(&serde_json::to_value(status(&input)).unwrap()), ["PodResizePending Deferred"]);
    let actions = plan(&input).actions;
    assert!(
        matches!(&actions[..], [PodAction::EmitEvent { event, .. }] if event.message.reason == "ResizeDeferred"),
        "{actions:?}"
    );
}

/// A pod with a pod-level memory request and limit, whose container sets only a CPU request.
fn pod_level(memory: &str) -> Pod {
    let container = json!({"name": "c", "image": "app:1", "resources": {"requests": {"cpu": "100m"}}});
    let resources = json!({"limits": {"memory": memory}, "requests": {"memory": memory}});
    pod(json!({"containers": [container], "resources": resources}))
}

#[test]
fn pod_level_resize_reaches_containers_without_limits_and_the_status() {
    let old = pod_level("64Mi");
    let new = pod_level("32Mi");
    let observed = started(&old);
    let mut state = prepared(&[]);
    state.status = Some(status(&input(&old, Some(&observed), &state, 1)));

    let actions = plan(&input(&new, Some(&observed), &state, 2)).actions;
    let [resize] = resizes(&actions)[..] else { panic!("{actions:?}") };
    assert_eq!((resize.pod.memory, resize.containers["c"].memory), (Some(32 << 20), Some(32 << 20)));

    let reported = |observed: &ObservedPod| json!(status(&input(&new, Some(observed), &state, 2)));
    let during = reported(&observed);
    let after = reported(&started(&new));
    assert_eq!(during["allocatedResources"], json!({"cpu": "100m", "memory": "32Mi"}));
    assert_eq!(during["resources"]["limits"], json!({"memory": "64Mi"}));
    assert_eq!(after["resources"], json!({"limits": {"memory": "32Mi"}, "requests": during["allocatedResources"]}));
}

#[test]
fn pod_level_allocation_is_recovered_from_status() {
    let old = pod_level("64Mi");
    let mut stored = pod_level("128Mi");
    stored.status = Some(status(&input(&old, Some(&started(&old)), &prepared(&[]), 1)));
    assert!(Allocation::from_status(&stored) == Allocation::from_spec(&old));
    // An earlier release reported no pod-level resources.
    stored.status.as_mut().unwrap().allocated_resources = None;
    assert!(Allocation::from_status(&stored) == Allocation::from_spec(&stored));
}

#[test]
fn deferred_resizes_rank_by_priority_then_qos_then_age() {
    let guaranteed = sized("1", "64Mi", "NotRequired");
    let burstable = pod_level("64Mi");
    let mut important = burstable.clone();
    important.spec.as_mut().unwrap().priority = Some(1);
    let start = Instant::now();
    let ranks = [(&important, 3), (&guaranteed, 2), (&burstable, 0), (&burstable, 1)]
        .map(|(pod, seconds)| resize_rank(pod, start + Duration::from_secs(seconds)));
    assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:?}");
}
