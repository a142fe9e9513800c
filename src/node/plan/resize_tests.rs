//! What changes for a pod that runs when it is given more or less.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use super::fixture::{at, input, pod, prepared, root, running};
use super::{Allocation, Pending, PodAction, Resizing, Retry, StopCause, enlarge, plan, status};
use crate::plan::Claim;
use crate::spec::resources;
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::border::{PodStatus as Observed, Resize};
use serde_json::{Value, json};
use std::sync::Arc;

/// A pod of one container with these limits, which are its requests too, and this policy for its memory.
fn sized(cpu: &str, memory: &str, policy: &str) -> Pod {
    let policy = json!([{"resourceName": "memory", "restartPolicy": policy}]);
    let resources = json!({"limits": {"cpu": cpu, "memory": memory}, "requests": {"cpu": cpu, "memory": memory}});
    pod(json!({"containers": [{"name": "c", "image": "app:1", "resizePolicy": policy, "resources": resources}]}))
}

/// What the runtime has of a pod that was started as this one.
fn started(pod: &Pod) -> Observed {
    let mut run = running("c", 0, 0);
    run.limits = resources::limits(pod, &pod.spec.as_ref().unwrap().containers[0], 1 << 30);
    let mut observed = root(vec![run]);
    let size = resources::pod_limits(pod);
    (observed.spec.cpu_shares, observed.spec.cpu_quota, observed.spec.memory) = size;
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
    let own = all.filter(|one| one["type"].as_str().unwrap().starts_with("PodResize"));
    own.map(|one| format!("{} {}", one["type"].as_str().unwrap(), one["reason"].as_str().unwrap_or("-"))).collect()
}

#[test]
fn limits_follow_without_a_restart() {
    let (old, new) = (sized("1", "64Mi", "NotRequired"), sized("1500m", "32Mi", "NotRequired"));
    let (observed, mut memory) = (started(&old), prepared(&[]));
    assert_eq!(plan(&input(&old, Some(&observed), &memory, 1)).actions, []);
    memory.status = Some(status(&input(&old, Some(&observed), &memory, 1)));
    let actions = plan(&input(&new, Some(&observed), &memory, 2)).actions;
    let [resize] = resizes(&actions)[..] else { panic!("{actions:?}") };
    let limits = &resize.containers["c"];
    assert_eq!((limits.cpu_quota, limits.memory, actions.len()), (Some(150_000), Some(32 << 20), 1));
    assert_eq!((resize.pod.cpu_quota, resize.pod.memory), (Some(150_000), Some(32 << 20)));
    let seen = |observed: &Observed, memory: &super::Memory| {
        let status = serde_json::to_value(status(&input(&new, Some(observed), memory, 2))).unwrap();
        let container = &status["containerStatuses"][0];
        let of = |field: &Value| field["cpu"].as_str().unwrap().to_owned();
        (conditions(&status), of(&container["allocatedResources"]), of(&container["resources"]["limits"]))
    };
    let text = str::to_owned;
    assert_eq!(seen(&observed, &memory), (vec![text("PodResizeInProgress -")], text("1500m"), text("1")));
    memory.resize = Some(Retry::next(None, at(2), "Error", "it uses more".to_owned()));
    assert_eq!(resizes(&plan(&input(&new, Some(&observed), &memory, 2)).actions).len(), 0, "it waits");
    assert_eq!(seen(&observed, &memory).0, ["PodResizeInProgress Error"]);
    memory.resize = None;
    assert_eq!(seen(&started(&new), &memory), (vec![], text("1500m"), text("1500m")));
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
    let (observed, memory) = (started(&as_init("32Mi")), prepared(&[]));
    let actions = plan(&input(&as_init("64Mi"), Some(&observed), &memory, 1)).actions;
    let [resize] = resizes(&actions)[..] else { panic!("{actions:?}") };
    assert_eq!(resize.containers["c"].memory, Some(64 << 20));
}

#[test]
fn a_container_begins_anew_where_its_policy_says_so() {
    let (old, new) = (sized("1", "64Mi", "RestartContainer"), sized("1", "32Mi", "RestartContainer"));
    let (observed, memory) = (started(&old), prepared(&[]));
    let actions = plan(&input(&new, Some(&observed), &memory, 1)).actions;
    let stop = |action: &PodAction| match action {
        PodAction::Stop { why, cause: StopCause::Replaced, .. } => Some(why.clone()),
        _ => None,
    };
    assert_eq!(actions.iter().filter_map(stop).collect::<Vec<_>>(), ["Container c resize requires restart"]);
    assert!(resizes(&actions).is_empty(), "its pod has room for what is to end: {actions:?}");
    let more = sized("2", "128Mi", "RestartContainer");
    let actions = plan(&input(&more, Some(&observed), &memory, 1)).actions;
    assert_eq!(resizes(&actions)[0].pod.memory, Some(128 << 20), "the next run needs room");
    assert!(resizes(&actions)[0].containers.is_empty());
}

#[test]
fn what_was_started_without_a_word_of_its_limits_stays() {
    let new = sized("1", "32Mi", "RestartContainer");
    let observed = root(vec![running("c", 0, 0)]);
    assert_eq!(plan(&input(&new, Some(&observed), &prepared(&[]), 1)).actions, []);
}

#[test]
fn what_a_pod_was_given_is_told_by_its_status() {
    let (old, new) = (sized("1", "64Mi", "NotRequired"), sized("2", "64Mi", "NotRequired"));
    let mut held = new.clone();
    held.status = Some(status(&input(&old, Some(&started(&old)), &prepared(&[]), 1)));
    assert!(Allocation::told(&held) == Allocation::of(&old) && Allocation::told(&new) == Allocation::of(&new));
    let held = Arc::new(held);
    let given = Allocation::of(&old).give(&held);
    assert_eq!(given.spec, old.spec);
    assert!(
        Arc::ptr_eq(&Allocation::of(&sized("2000m", "65536Ki", "NotRequired")).give(&held), &held),
        "the same amount"
    );
}

#[test]
fn a_pod_gets_no_more_than_the_node_has() {
    let node = serde_json::from_value(json!({"status": {"allocatable": {"cpu": "4", "memory": "1Gi"}}})).unwrap();
    let claim = |cpu: &str| Claim::of(&sized(cpu, "64Mi", "NotRequired"));
    let asked = |cpu: &str| {
        enlarge(&claim("1"), &claim(cpu), &[&claim("2")], &node).map_err(|(reason, why)| format!("{reason}: {why}"))
    };
    assert_eq!(asked("2"), Ok(()));
    let deferred = "Deferred: Node didn't have enough resource: cpu, requested: 3000, used: 2000, capacity: 4000";
    assert_eq!(asked("3"), Err(deferred.to_owned()));
    let infeasible = "Infeasible: Node didn't have enough capacity: cpu, requested: 5000, capacity: 4000";
    assert_eq!(asked("5"), Err(infeasible.to_owned()));
    let full = enlarge(&claim("3"), &claim("2"), &[&claim("4")], &node);
    assert_eq!(full, Ok(()), "who gives back is not judged");
}

#[test]
fn who_waits_says_so() {
    let pod = sized("1", "64Mi", "NotRequired");
    let (observed, mut memory) = (started(&pod), prepared(&[]));
    let pending = Pending { reason: "Deferred", message: "no room".to_owned(), asked: "{}".to_owned() };
    memory.resizing = Resizing { pending: Some(pending), given: None };
    let input = input(&pod, Some(&observed), &memory, 1);
    assert_eq!(conditions(&serde_json::to_value(status(&input)).unwrap()), ["PodResizePending Deferred"]);
    let told = plan(&input).actions;
    assert!(
        matches!(&told[..], [PodAction::Announce { event, .. }] if event.message.reason == "ResizeDeferred"),
        "{told:?}"
    );
}
