//! Planner tests: desired pod and observed state to actions.

use crate::plan::fixture::{at, exited, input, pod, prepared, running, sandbox, simple_pod, system_time};
use crate::plan::{
    BackoffKey, FailedStart, FenceState, ImageState, PendingStop, Plan, PlanInput, PodAction, PodWorkerState, Retry,
    VolumeState, crash_streak, instances, plan,
};
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::pod::normalize_pod;
use raftsman_runtime::interface::{ContainerStatus, FenceStatus, PodStatus};
use serde_json::json;
use std::time::Duration;

/// Plans and summarizes each action as a short string.
pub(super) fn plan_summary(pod: &Pod, observed: Option<&PodStatus>, state: &PodWorkerState, now: u64) -> Vec<String> {
    summarize(&plan(&input(pod, observed, state, now)))
}

pub(super) fn summarize(plan: &Plan) -> Vec<String> {
    let mut lines: Vec<String> = plan
        .actions
        .iter()
        .map(|action| match action {
            PodAction::SetUpVolumes => "volumes".to_owned(),
            PodAction::CreateSandbox => "root".to_owned(),
            PodAction::AttachNetwork => "network".to_owned(),
            PodAction::EnsureImage { container } => format!("image {container}"),
            PodAction::Start { container, attempt } => format!("start {container} {attempt}"),
            PodAction::RunPreStop { container, timeout, .. } => format!("hook {container} {}", timeout.as_secs()),
            PodAction::Stop { container, grace, .. } => format!("stop {container} {}", grace.as_secs()),
            PodAction::Resize(resize) => format!("resize {:?}", resize.pod),
            PodAction::RemoveContainer { container, attempt } => format!("forget {container} {attempt}"),
            PodAction::RequestGrant { epoch } => format!("ask {epoch}"),
            PodAction::Admit { epoch } => format!("admit {epoch}"),
            PodAction::Release => "release".to_owned(),
            PodAction::RemoveSandbox => "remove".to_owned(),
            PodAction::ReportRemoved => "gone".to_owned(),
            PodAction::EmitEvent { event, .. } => format!("say {}", event.message.reason),
            PodAction::MarkTerminal { reason, .. } => format!("end {reason}"),
        })
        .collect();

    lines.extend(plan.wake_at.map(|wake| format!("wake {}", wake.duration_since(at(0)).as_secs())));
    lines
}

pub(super) fn plan_with(runs: Vec<ContainerStatus>, state: &PodWorkerState, pod: &Pod, now: u64) -> Vec<String> {
    plan_summary(pod, Some(&sandbox(runs)), state, now)
}

#[test]
fn new_pod_is_set_up_step_by_step() {
    let pod = simple_pod("Always");
    let mut state = PodWorkerState::new(at(0));
    assert_eq!(plan_summary(&pod, None, &state, 0), ["volumes"]);

    state.volumes = VolumeState::Ready;
    assert_eq!(plan_summary(&pod, None, &state, 0), ["root"]);

    let mut bare = sandbox(vec![]);
    bare.addresses.clear();
    assert_eq!(plan_summary(&pod, Some(&bare), &state, 0), ["network", "image c"]);

    state.images.insert("c".to_owned(), ImageState::InProgress);
    state.attached = true;
    assert_eq!(plan_with(vec![], &state, &pod, 0), [""; 0]);
    assert_eq!(plan_with(vec![], &prepared(&["c"]), &pod, 0), ["start c 0"]);
    assert_eq!(plan_with(vec![running("c", 0, 0)], &prepared(&[]), &pod, 5), [""; 0]);
}

#[test]
fn pod_waits_for_network_unless_host_network() {
    let state = PodWorkerState { volumes: VolumeState::Ready, ..PodWorkerState::new(at(0)) };
    let own = simple_pod("Always");
    let host = pod(json!({"hostNetwork": true, "containers": [{"name": "c", "image": "a"}]}));
    for (pod, expected) in [(&own, "NetworkNotReady"), (&host, "CreateSandbox")] {
        let mut input = input(pod, None, &state, 1);
        input.network_ready = false;
        let plan = plan(&input);
        assert_eq!(plan.actions.len(), 1);
        assert!(format!("{:?}", plan.actions[0]).to_lowercase().contains(&expected.to_lowercase()), "{plan:?}");
    }
}

#[test]
fn exited_container_restarts_according_to_policy() {
    for (policy, code, expected) in [
        ("Always", 0, vec!["start c 1"]),
        ("Always", 1, vec!["start c 1"]),
        ("OnFailure", 0, vec![]),
        ("OnFailure", 1, vec!["start c 1"]),
        ("Never", 0, vec![]),
        ("Never", 1, vec![]),
    ] {
        let runs = vec![exited("c", 0, 0, 5, code)];
        assert_eq!(plan_with(runs, &prepared(&["c"]), &simple_pod(policy), 5), expected, "{policy} {code}");
    }
}

#[test]
fn crash_backoff_grows() {
    let pod = simple_pod("Always");
    for (streak, wait) in [(0, 0), (1, 1), (2, 2), (3, 4), (9, 256), (10, 300), (50, 300)] {
        let mut state = prepared(&["c"]);
        state.container_mut("c").crash_streak = streak;
        let runs = || vec![exited("c", 7, 0, 5, 1)];

        if wait > 0 {
            assert_eq!(plan_with(runs(), &state, &pod, 5), ["say BackOff".to_owned(), format!("wake {}", 5 + wait)]);
            state.emitted_events.insert(("c".to_owned(), "BackOff".to_owned(), 7));
            assert_eq!(plan_with(runs(), &state, &pod, 5), [format!("wake {}", 5 + wait)]);
        }
        assert_eq!(plan_with(runs(), &state, &pod, 5 + wait), ["start c 8"]);
    }
}

#[test]
fn new_agent_restarts_without_backoff_whatever_the_restart_count() {
    let pod = simple_pod("Always");
    let state = prepared(&["c"]);
    assert_eq!(plan_with(vec![exited("c", 9, 10, 52, 1)], &state, &pod, 52), ["start c 10"]);
}

#[test]
fn reboot_causes_no_backoff() {
    let pod = simple_pod("Always");
    let state = prepared(&["c"]);
    let rebooted =
        PodStatus { sandbox_created_at: Some(system_time(50)), ..sandbox(vec![exited("c", 8, 10, 52, 137)]) };
    assert_eq!(plan_summary(&pod, Some(&rebooted), &state, 52), ["start c 9"]);
}

#[test]
fn new_image_or_resources_reset_backoff() {
    let with = |image: &str, memory: &str| {
        pod(json!({"containers": [{"name": "c", "image": image, "resources": {"limits": {"memory": memory}}}]}))
    };
    let container = |pod: &Pod| pod.spec.as_ref().unwrap().containers[0].clone();

    let crashing = with("app:1", "10Mi");
    let mut state = prepared(&["c"]);
    state.container_mut("c").crash_streak = 9;
    state.container_mut("c").backoff_key = Some(BackoffKey::of(&container(&crashing)));

    let observed = sandbox(vec![exited("c", 7, 0, 5, 1)]);
    assert_eq!(plan_summary(&crashing, Some(&observed), &state, 5), ["say BackOff", "wake 261"]);

    let newest = instances(Some(&observed), &state, "c").remove(0);
    for changed in [with("app:2", "10Mi"), with("app:1", "20Mi")] {
        assert_eq!(plan_summary(&changed, Some(&observed), &state, 5), ["start c 8"]);
        assert_eq!(crash_streak(&state, &container(&changed), &newest), 0);
    }
}

#[test]
fn ten_minute_run_resets_backoff() {
    let mut state = prepared(&["c"]);
    state.container_mut("c").crash_streak = 9;
    assert_eq!(plan_with(vec![exited("c", 7, 0, 600, 1)], &state, &simple_pod("Always"), 600), ["start c 8"]);
    assert_eq!(
        plan_with(vec![exited("c", 7, 0, 599, 1)], &state, &simple_pod("Always"), 599),
        ["say BackOff", "wake 855"]
    );
}

#[test]
fn old_instances_are_removed_except_previous() {
    let runs = vec![exited("c", 0, 0, 1, 1), exited("c", 1, 1, 2, 1), exited("c", 2, 2, 3, 1), running("c", 3, 4)];
    assert_eq!(plan_with(runs, &prepared(&[]), &simple_pod("Always"), 5), ["forget c 1", "forget c 0"]);
}

#[test]
fn init_containers_run_in_order_and_sidecars_keep_running() {
    let pod = pod(json!({
        "restartPolicy": "Never",
        "initContainers": [
            {"name": "i1", "image": "a"},
            {"name": "side", "image": "a", "restartPolicy": "Always"},
            {"name": "i2", "image": "a"},
        ],
        "containers": [{"name": "c", "image": "a"}, {"name": "d", "image": "a"}],
    }));
    let state = prepared(&["i1", "side", "i2", "c", "d"]);
    let mut runs = vec![];

    let mut step = |more: Option<ContainerStatus>, expected: &[&str]| {
        if let Some(more) = more {
            runs.retain(|run: &ContainerStatus| run.name != more.name);
            runs.push(more);
        }
        assert_eq!(plan_with(runs.clone(), &state, &pod, 9), expected);
    };

    step(None, &["start i1 0"]);
    step(Some(running("i1", 0, 0)), &[]);
    step(Some(exited("i1", 0, 0, 1, 0)), &["start side 0"]);
    step(Some(running("side", 0, 1)), &["start i2 0"]);
    step(Some(exited("i2", 0, 1, 2, 0)), &["start c 0", "start d 0"]);
    step(Some(running("c", 0, 2)), &["start d 0"]);
    step(Some(running("d", 0, 2)), &[]);

    // A sidecar that exits is restarted; it is stopped once the main containers finish.
    step(Some(exited("side", 0, 1, 3, 1)), &["start side 1"]);
    step(Some(running("side", 1, 3)), &[]);
    step(Some(exited("c", 0, 2, 4, 0)), &[]);
    step(Some(exited("d", 0, 2, 4, 0)), &["stop side 30"]);
}

#[test]
fn container_waits_for_previous_post_start_hook() {
    let hook = json!({"postStart": {"exec": {"command": ["x"]}}});
    let pod = pod(json!({
        "initContainers": [{"name": "side", "image": "a", "restartPolicy": "Always", "lifecycle": hook}],
        "containers": [{"name": "c", "image": "a", "lifecycle": hook}, {"name": "d", "image": "a"}, {"name": "e", "image": "a"}],
    }));

    let mut state = prepared(&["side", "c", "d", "e"]);
    state.container_mut("side").pending_post_start = Some(0);
    let mut runs = vec![running("side", 0, 0)];
    assert_eq!(plan_with(runs.clone(), &state, &pod, 1), [""; 0]);

    state.container_mut("side").pending_post_start = None;
    assert_eq!(plan_with(runs.clone(), &state, &pod, 2), ["start c 0"]);

    runs.push(running("c", 0, 2));
    state.container_mut("c").pending_post_start = Some(0);
    assert_eq!(plan_with(runs.clone(), &state, &pod, 3), [""; 0]);

    state.container_mut("c").pending_post_start = None;
    assert_eq!(plan_with(runs.clone(), &state, &pod, 4), ["start d 0", "start e 0"]);

    let mut early = prepared(&["d", "e"]);
    early.images.insert("c".to_owned(), ImageState::InProgress);
    assert_eq!(
        plan_with(vec![running("side", 0, 0)], &early, &pod, 2),
        [""; 0],
        "they wait while the first container's image is pulled"
    );

    early.pull_errors.insert("c".to_owned(), Retry::next(None, at(0), "ErrImagePull", String::new()));
    assert_eq!(
        plan_with(vec![running("side", 0, 0)], &early, &pod, 2),
        ["start d 0", "start e 0"],
        "they do not wait once its pull has failed"
    );

    // A failed hook blocks later containers until its instance has exited.
    state.container_mut("c").pending_post_start = Some(0);
    state.container_mut("c").unhealthy = Some((0, "FailedPostStartHook".to_owned(), None));
    assert_eq!(plan_with(runs.clone(), &state, &pod, 4), ["stop c 30"]);

    runs.retain(|run| run.name != "c");
    runs.push(exited("c", 0, 2, 5, 137));
    assert_eq!(plan_with(runs, &state, &pod, 6), ["start c 1"], "the container with a hook starts first again");
}

#[test]
fn ephemeral_container_runs_once_without_affecting_pod() {
    let limits = json!({"cpu": "1", "memory": "1Gi"});
    let mut pod = pod(json!({"containers": [{"name": "c", "image": "a", "resources": {"limits": limits}}]}));
    let class = |pod: &Pod| crate::plan::status(&input(pod, None, &prepared(&[]), 0)).qos_class;
    let before = class(&pod);

    let ephemeral = json!([{"name": "look", "image": "a", "targetContainerName": "c"}]);
    pod.spec.as_mut().unwrap().ephemeral_containers = Some(serde_json::from_value(ephemeral).unwrap());
    normalize_pod(&mut pod);

    let state = prepared(&["c", "look"]);
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 1), ["start look 0"]);
    let finished = || vec![running("c", 0, 0), exited("look", 0, 1, 2, 3)];
    assert_eq!(plan_with(finished(), &state, &pod, 3), [""; 0], "it must not restart");

    let reported = crate::plan::status(&input(&pod, Some(&sandbox(finished())), &state, 3));
    assert_eq!((reported.phase.as_deref(), class(&pod)), (Some("Running"), before));
    let ready = reported.conditions.unwrap().into_iter().find(|condition| condition.type_ == "Ready").unwrap();
    assert_eq!(ready.status, "True");
    assert_eq!(reported.container_statuses.unwrap().len(), 1);

    let ephemeral_status = &reported.ephemeral_container_statuses.unwrap()[0];
    assert_eq!(ephemeral_status.state.as_ref().unwrap().terminated.as_ref().unwrap().exit_code, 3);
}

#[test]
fn failed_init_container_is_final_with_restart_policy_never() {
    let pod = pod(json!({"restartPolicy": "Never",
        "initContainers": [{"name": "i", "image": "a"}], "containers": [{"name": "c", "image": "a"}]}));
    assert_eq!(plan_with(vec![exited("i", 0, 0, 1, 3)], &prepared(&["i", "c"]), &pod, 2), [""; 0]);
}

#[test]
fn unhealthy_instance_is_stopped_once() {
    let pod = simple_pod("Always");
    let mut state = prepared(&["c"]);
    let grace = Some(Duration::from_secs(3));
    state.container_mut("c").unhealthy =
        Some((0, "Container c failed liveness probe, will be restarted".to_owned(), grace));
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 9), ["stop c 3"]);
    state.container_mut("c").stop = Some(PendingStop { attempt: 0, kill_at: at(12) });
    assert_eq!(plan_with(vec![running("c", 0, 0)], &state, &pod, 10), [""; 0]);
    // The next instance is not affected.
    assert_eq!(plan_with(vec![running("c", 1, 0)], &state, &pod, 10), [""; 0]);
}

#[test]
fn failed_pull_backs_off() {
    let pod = simple_pod("Always");
    let mut state = prepared(&[]);
    let retry = Retry::next_with_delay(None, at(0), "ErrImagePull", "not found".to_owned(), crate::plan::pull_delay);
    state.images.insert("c".to_owned(), ImageState::Failed(retry));
    assert_eq!(plan_with(vec![], &state, &pod, 0), ["wake 1"]);
    assert_eq!(plan_with(vec![], &state, &pod, 1), ["say BackOff", "wake 10"]);
    assert_eq!(plan_with(vec![], &state, &pod, 10), ["image c"]);
}

#[test]
fn repeated_pull_failure_shows_error_then_backoff() {
    let pod = simple_pod("Always");
    let mut state = prepared(&[]);

    let fail = |last: Option<&Retry>, now| {
        Retry::next_with_delay(last, at(now), "ErrImagePull", String::new(), crate::plan::pull_delay)
    };
    let mut last = fail(None, 0);
    let mut now = 0;

    let shown = |state: &PodWorkerState, now: u64| {
        let observed = sandbox(vec![]);
        let status = crate::plan::status(&input(&pod, Some(&observed), state, now));
        let container_state = status.container_statuses.unwrap()[0].state.clone().unwrap();
        container_state.waiting.unwrap().reason.unwrap()
    };

    // Seconds in `ErrImagePull`, and seconds of the whole backoff.
    for (error, wait) in [(1, 10), (10, 20), (10, 40), (10, 80), (10, 160), (10, 300), (10, 300)] {
        state.images.insert("c".to_owned(), ImageState::Failed(last.clone()));
        assert_eq!(shown(&state, now + error - 1), "ErrImagePull", "failure {}", last.failures);
        assert_eq!(shown(&state, now + error), "ImagePullBackOff", "failure {}", last.failures);
        assert_eq!(plan_with(vec![], &state, &pod, now + error)[0], "say BackOff");
        assert_ne!(plan_with(vec![], &state, &pod, now + wait - 1), ["image c"]);
        assert_eq!(plan_with(vec![], &state, &pod, now + wait), ["image c"]);

        now += wait;
        last = fail(Some(&last), now);
    }
}

#[test]
fn failed_start_counts_as_attempt() {
    let mut state = prepared(&["c"]);
    state.container_mut("c").crash_streak = 1;
    state.container_mut("c").failed_starts =
        vec![FailedStart { attempt: 1, at: at(5), message: "no such file".to_owned() }];
    assert_eq!(plan_with(vec![exited("c", 0, 0, 4, 1)], &state, &simple_pod("Always"), 5), ["say BackOff", "wake 6"]);
    assert_eq!(plan_with(vec![exited("c", 0, 0, 4, 1)], &state, &simple_pod("Always"), 6), ["start c 2"]);
}

#[test]
fn pod_with_node_level_sysctl_is_rejected() {
    let with_sysctl = |name: &str| {
        let context = json!({"sysctls": [{"name": name, "value": "1"}]});
        pod(json!({"securityContext": context, "containers": [{"name": "c", "image": "a"}]}))
    };
    let planned = |name: &str| plan_summary(&with_sysctl(name), None, &PodWorkerState::new(at(0)), 0);
    assert_eq!(planned("kernel.core_pattern"), ["say SysctlForbidden", "end SysctlForbidden"]);
    assert_eq!(planned("net.core.somaxconn"), ["volumes"]);
}

#[test]
fn rejected_pod_never_starts() {
    let reason = "NodePorts".to_owned();
    let message = "no port".to_owned();
    let state =
        PodWorkerState { rejected: Some(crate::plan::Rejection { reason, message }), ..PodWorkerState::new(at(0)) };
    let pod = simple_pod("Always");
    assert_eq!(plan_summary(&pod, None, &state, 0), ["say NodePorts", "end NodePorts"]);
    let plan = plan(&input(&pod, None, &state, 0));
    let Some(PodAction::MarkTerminal { message, .. }) = plan.actions.last() else { panic!("{plan:?}") };
    assert_eq!(message, "Pod was rejected: no port");
}

#[test]
fn attempt_numbers_continue_after_reboot() {
    let mut pod = simple_pod("Always");
    let status = json!({"phase": "Running", "containerStatuses": [
        {"name": "c", "image": "a", "imageID": "", "ready": true, "restartCount": 4, "containerID": "raftsman://x"}]});
    pod.status = Some(serde_json::from_value(status).unwrap());
    assert_eq!(plan_with(vec![], &prepared(&["c"]), &pod, 0), ["start c 5"]);
}

#[test]
fn fenced_pod_runs_only_with_grant() {
    let fence = |lease_epoch, synced_epoch| FenceState { fenced: true, lease_epoch, synced_epoch };
    let status = |epoch| Some(FenceStatus { epoch, frozen: epoch == 0, ..FenceStatus::default() });
    let run = || vec![running("c", 0, 0)];
    let state = |requested: Option<u32>, granted| PodWorkerState {
        grant_request: requested.map(|epoch| (epoch, String::new())),
        granted_epoch: granted,
        ..prepared(&["c"])
    };

    for (case, fence, admitted, runs, requested, granted, expected) in [
        ("no valid lease", fence(None, 0), 0, vec![], None, None, vec![]),
        ("not yet synced", fence(Some(2), 1), 0, vec![], None, None, vec![]),
        ("a new pod", fence(Some(2), 2), 0, vec![], None, None, vec!["ask 2"]),
        ("no grant yet", fence(Some(2), 2), 0, vec![], Some(2), None, vec![]),
        ("granted", fence(Some(2), 2), 0, vec![], Some(2), Some(2), vec!["admit 2"]),
        ("admitted", fence(Some(2), 2), 2, vec![], Some(2), Some(2), vec!["start c 0"]),
        ("a new agent finds it running", fence(Some(2), 0), 2, run(), None, None, vec![]),
        ("lease expired", fence(None, 2), 2, run(), Some(2), Some(2), vec![]),
        ("new epoch", fence(Some(3), 2), 0, run(), Some(2), Some(2), vec![]),
        ("new epoch, synced", fence(Some(3), 3), 0, run(), Some(2), Some(2), vec!["ask 3"]),
    ] {
        let mut observed = sandbox(runs);
        observed.fence = status(admitted);
        let pod = simple_pod("Always");
        let state = state(requested, granted);

        let input = PlanInput { fence, ..input(&pod, Some(&observed), &state, 0) };
        assert_eq!(summarize(&plan(&input)), expected, "{case}");
    }
}

#[test]
fn frozen_pod_is_not_stopped_and_frozen_orphan_is_removed_without_thawing() {
    let mut observed = sandbox(vec![running("c", 0, 0)]);
    observed.fence = Some(FenceStatus { epoch: 0, frozen: true, ..FenceStatus::default() });
    let mut pod = simple_pod("Always");
    pod.metadata.deletion_timestamp = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(at(0)));
    let state = prepared(&[]);
    let fence = FenceState { fenced: true, lease_epoch: Some(2), synced_epoch: 1 };
    let mut frozen = PlanInput { fence, ..input(&pod, Some(&observed), &state, 0) };
    assert_eq!(summarize(&plan(&frozen)), [""; 0]);
    frozen.orphan = true;
    assert_eq!(summarize(&plan(&frozen)), ["remove"]);
}

#[test]
fn fencing_does_not_wait_for_post_start_hook() {
    let mut observed = sandbox(vec![running("c", 0, 0)]);
    observed.fence = Some(FenceStatus { epoch: 0, frozen: true, ..FenceStatus::default() });
    let pod = simple_pod("Always");
    let mut state = prepared(&["c"]);
    state.container_mut("c").pending_post_start = Some(0);

    let fence = FenceState { fenced: true, lease_epoch: Some(3), synced_epoch: 3 };
    let mut frozen = PlanInput { fence, ..input(&pod, Some(&observed), &state, 0) };
    assert_eq!(summarize(&plan(&frozen)), ["ask 3"]);

    frozen.fence.synced_epoch = 2;
    frozen.orphan = true;
    assert_eq!(summarize(&plan(&frozen)), ["remove"]);
}

#[test]
fn init_containers_rerun_in_new_sandbox() {
    let build = |policy: &str| {
        pod(json!({"restartPolicy": policy, "initContainers": [
            {"name": "i", "image": "a"}, {"name": "s", "image": "a", "restartPolicy": "Always"}],
            "containers": [{"name": "c", "image": "a"}]}))
    };

    let before = || vec![exited("i", 0, 0, 1, 0), exited("s", 0, 1, 50, 137), exited("c", 0, 2, 50, 137)];
    let rebuilt = |containers| PodStatus { sandbox_created_at: Some(system_time(49)), ..sandbox(containers) };
    let state = prepared(&["i", "s", "c"]);
    let plan =
        |policy: &str, runs: Vec<ContainerStatus>| plan_summary(&build(policy), Some(&rebuilt(runs)), &state, 60);

    for policy in ["Always", "OnFailure"] {
        assert_eq!(plan(policy, before()), ["start i 1"], "{policy}");
    }
    assert_eq!(plan("Never", before()), [""; 0], "the main container will not run again");

    let mut runs = before();
    runs.push(running("i", 1, 60));
    assert_eq!(plan("Always", runs.clone()), [""; 0]);

    runs.pop();
    runs.push(exited("i", 1, 60, 61, 0));
    assert_eq!(
        plan_summary(&build("Always"), Some(&rebuilt(runs.clone())), &state, 62),
        ["start s 1"],
        "in order, as the first time"
    );

    runs.push(running("s", 1, 62));
    assert_eq!(plan_summary(&build("Always"), Some(&rebuilt(runs)), &state, 62), ["start c 1"]);

    // In the same sandbox, init containers do not run again.
    assert_eq!(plan_summary(&build("Always"), Some(&sandbox(before())), &state, 60), ["start s 1", "start c 1"]);
}

#[test]
fn changed_image_replaces_instance() {
    let with_image = |image: &str, mut run: ContainerStatus| {
        run.image = image.to_owned();
        run
    };

    for policy in ["Always", "OnFailure", "Never"] {
        let pod = simple_pod(policy);
        let mut state = prepared(&["c"]);
        assert_eq!(plan_with(vec![with_image("app:1", running("c", 0, 0))], &state, &pod, 5), [""; 0]);
        assert_eq!(
            plan_with(vec![with_image("", running("c", 0, 0))], &state, &pod, 5),
            [""; 0],
            "instances from earlier versions record no image"
        );

        let input = sandbox(vec![with_image("app:0", running("c", 0, 0))]);
        let plan = plan(&crate::plan::fixture::input(&pod, Some(&input), &state, 5));
        let [PodAction::Stop { grace, message, cause, .. }] = plan.actions.as_slice() else {
            panic!("{plan:?}");
        };
        assert_eq!(
            (grace.as_secs(), message.as_str(), *cause),
            (30, "Container c definition changed, will be restarted", crate::plan::StopCause::Replaced)
        );

        state.container_mut("c").replaced = Some(0);
        state.container_mut("c").crash_streak = 9;
        let stopped = || vec![with_image("app:0", exited("c", 0, 0, 5, 143))];
        assert_eq!(plan_with(stopped(), &state, &pod, 5), ["start c 1"], "{policy}: at once");
        let reported = crate::plan::status(&crate::plan::fixture::input(&pod, Some(&sandbox(stopped())), &state, 5));
        assert_eq!(reported.phase.as_deref(), Some("Running"), "{policy}");
    }
}
