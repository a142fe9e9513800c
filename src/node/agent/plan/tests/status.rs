//! Tests for the computed PodStatus.

use crate::plan::fixture::{at, exited, input, pod, prepared, running, sandbox, simple_pod};
use crate::plan::{FenceState, ImageState, PlanInput, PodWorkerState, Retry, status};
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::pod::normalize_pod;
use raftsman_node_objects::time::to_meta_time;
use raftsman_runtime::interface::{ContainerPhase, ContainerStatus, FenceStatus};
use serde_json::{Value, json};

fn status_json(pod: &Pod, runs: Vec<ContainerStatus>, worker_state: &PodWorkerState, now: u64) -> Value {
    let observed = sandbox(runs);
    serde_json::to_value(status(&input(pod, Some(&observed), worker_state, now))).unwrap()
}

fn condition(status: &Value, kind: &str) -> String {
    let all = status["conditions"].as_array().unwrap();
    let matching = all.iter().find(|condition| condition["type"] == kind).unwrap();
    match matching["reason"].as_str() {
        Some(reason) => format!("{} {reason}", matching["status"].as_str().unwrap()),
        None => matching["status"].as_str().unwrap().to_owned(),
    }
}

fn state(status: &Value) -> &Value {
    &status["containerStatuses"][0]["state"]
}

#[test]
fn phases_follow_containers_and_policy() {
    let phase = |policy: &str, runs: Vec<ContainerStatus>| {
        status_json(&simple_pod(policy), runs, &prepared(&[]), 10)["phase"].as_str().unwrap().to_owned()
    };
    for (policy, runs, expected) in [
        ("Always", vec![], "Pending"),
        ("Always", vec![running("c", 0, 0)], "Running"),
        ("Always", vec![exited("c", 0, 0, 5, 0)], "Running"),
        ("OnFailure", vec![exited("c", 0, 0, 5, 0)], "Succeeded"),
        ("OnFailure", vec![exited("c", 0, 0, 5, 1)], "Running"),
        ("Never", vec![exited("c", 0, 0, 5, 0)], "Succeeded"),
        ("Never", vec![exited("c", 0, 0, 5, 1)], "Failed"),
    ] {
        assert_eq!(phase(policy, runs), expected, "{policy}");
    }
}

#[test]
fn a_stopped_pod_is_pending_while_its_volume_is_lost() {
    for (policy, stored, has_lost_volume, run, expected) in [
        ("Always", "Running", Some(true), exited("c", 0, 0, 5, 1), "Pending"),
        ("Always", "Running", Some(false), exited("c", 0, 0, 5, 1), "Running"),
        ("Always", "Running", None, exited("c", 0, 0, 5, 1), "Running"),
        ("Always", "Pending", None, exited("c", 0, 0, 5, 1), "Pending"),
        ("Always", "Running", Some(true), running("c", 0, 0), "Running"),
        ("Never", "Running", Some(true), exited("c", 0, 0, 5, 1), "Failed"),
    ] {
        let mut pod = simple_pod(policy);
        pod.status.get_or_insert_default().phase = Some(stored.to_owned());
        let worker_state = PodWorkerState { has_lost_volume, ..PodWorkerState::new(at(0)) };

        let status = status_json(&pod, vec![run], &worker_state, 10);
        assert_eq!(status["phase"], expected, "{policy} {stored} {has_lost_volume:?}");
    }
}

#[test]
fn container_without_process_is_unready_before_exit_is_recorded() {
    let ready = |pid| {
        let run = ContainerStatus { pid, ..running("c", 0, 0) };
        condition(&status_json(&simple_pod("Always"), vec![run], &prepared(&[]), 10), "Ready")
    };
    assert_eq!([ready(Some(7)), ready(None)], ["True", "False ContainersNotReady"]);
}

#[test]
fn fenced_pod_gets_start_time_with_first_grant() {
    let pod = simple_pod("Always");
    let worker_state = prepared(&[]);
    let has_start_time = |pod: &Pod, epoch| {
        let mut observed = sandbox(vec![]);
        observed.fence = Some(FenceStatus { epoch, frozen: epoch == 0, ..FenceStatus::default() });
        let fence = FenceState { fenced: true, lease_epoch: Some(2), synced_epoch: 2 };
        status(&PlanInput { fence, ..input(pod, Some(&observed), &worker_state, 0) }).start_time.is_some()
    };

    assert_eq!((has_start_time(&pod, 0), has_start_time(&pod, 2)), (false, true));
    let mut started = pod.clone();
    started.status = Some(serde_json::from_value(json!({"startTime": "1970-01-12T13:46:40Z"})).unwrap());
    assert!(has_start_time(&started, 0), "a frozen pod keeps its start time");
}

#[test]
fn running_pod_is_ready_and_has_ip() {
    let reported = status_json(&simple_pod("Always"), vec![running("c", 0, 3)], &prepared(&[]), 10);
    assert_eq!(reported["podIP"], "10.244.1.2");
    assert_eq!(reported["podIPs"], json!([{"ip": "10.244.1.2"}]));
    assert_eq!(reported["hostIP"], "10.89.0.11");
    assert_eq!(reported["qosClass"], "BestEffort");
    assert_eq!(reported["startTime"], "1970-01-12T13:46:40Z");
    assert_eq!(state(&reported)["running"]["startedAt"], "1970-01-12T13:46:43Z");
    for kind in ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"] {
        assert_eq!(condition(&reported, kind), "True", "{kind}");
    }
}

#[test]
fn reports_dual_stack_pod_and_host_ips() {
    let pod = simple_pod("Always");
    let worker_state = prepared(&[]);
    let mut observed = sandbox(vec![running("c", 0, 3)]);
    observed.addresses.push("fd00::2".parse().unwrap());
    let mut input = input(&pod, Some(&observed), &worker_state, 10);
    input.host_ips.second = Some("fd00::11".parse().unwrap());
    let reported = serde_json::to_value(status(&input)).unwrap();
    assert_eq!((&reported["podIP"], &reported["hostIP"]), (&json!("10.244.1.2"), &json!("10.89.0.11")));
    assert_eq!(reported["podIPs"], json!([{"ip": "10.244.1.2"}, {"ip": "fd00::2"}]));
    assert_eq!(reported["hostIPs"], json!([{"ip": "10.89.0.11"}, {"ip": "fd00::11"}]));
}

#[test]
fn waiting_state_has_reason() {
    let pod = simple_pod("Always");
    let mut worker_state = prepared(&[]);
    assert_eq!(
        state(&status_json(&pod, vec![], &worker_state, 0)),
        &json!({"waiting": {"reason": "ContainerCreating"}})
    );

    let retry = Retry::next_with_delay(None, at(0), "ErrImagePull", "not found".to_owned(), crate::plan::pull_delay);
    worker_state.images.insert("c".to_owned(), ImageState::Failed(retry));
    assert_eq!(
        state(&status_json(&pod, vec![], &worker_state, 0)),
        &json!({"waiting": {"reason": "ErrImagePull", "message": "not found"}})
    );

    let text = "Back-off pulling image \"app:1\": ErrImagePull: not found";
    assert_eq!(
        state(&status_json(&pod, vec![], &worker_state, 2)),
        &json!({"waiting": {"reason": "ImagePullBackOff", "message": text}})
    );

    worker_state.images.clear();
    let retry = Retry::next(None, at(0), "CreateContainerConfigError", "secret \"s\" not found".to_owned());
    worker_state.container_mut("c").create_error = Some(retry);
    let expected = json!({"waiting": {"reason": "CreateContainerConfigError", "message": "secret \"s\" not found"}});
    assert_eq!(state(&status_json(&pod, vec![], &worker_state, 0)), &expected);

    let reported = status_json(&pod, vec![], &worker_state, 0);
    assert_eq!(condition(&reported, "Ready"), "False ContainersNotReady");
    let ready = reported["conditions"].as_array().unwrap().iter().find(|c| c["type"] == "Ready").unwrap();
    assert_eq!(ready["message"], "containers with unready status: [c]");
}

#[test]
fn a_crash_loop_keeps_the_last_state() {
    let mut worker_state = prepared(&[]);
    worker_state.container_mut("c").crash_streak = 4;
    let reported = status_json(&simple_pod("Always"), vec![exited("c", 4, 0, 5, 137)], &worker_state, 6);
    let text = "back-off 8s restarting failed container=c pod=p_ns(u)";
    assert_eq!(state(&reported), &json!({"waiting": {"reason": "CrashLoopBackOff", "message": text}}));
    let container = &reported["containerStatuses"][0];
    assert_eq!(container["lastState"]["terminated"]["reason"], "OOMKilled");
    assert_eq!(container["lastState"]["terminated"]["exitCode"], 137);
    assert_eq!(container["restartCount"], 4);
    assert_eq!(container["ready"], false);
    assert_eq!(reported["phase"], "Running");
}

#[test]
fn finished_pod_reports_exit_reason() {
    let reported = status_json(&simple_pod("Never"), vec![exited("c", 0, 0, 5, 0)], &prepared(&[]), 6);
    assert_eq!(state(&reported)["terminated"]["reason"], "Completed");
    assert_eq!(condition(&reported, "Ready"), "False PodCompleted");
    assert_eq!(condition(&reported, "Initialized"), "True PodCompleted");
    let reported = status_json(&simple_pod("Never"), vec![exited("c", 0, 0, 5, 2)], &prepared(&[]), 6);
    assert_eq!(state(&reported)["terminated"]["reason"], "Error");
    assert_eq!(condition(&reported, "Ready"), "False PodFailed");
}

#[test]
fn a_rejected_pod_shows_its_own_reason() {
    let pod = simple_pod("Always");
    let compute = |worker_state: &PodWorkerState| status(&input(&pod, None, worker_state, 0));
    let mut worker_state = PodWorkerState::new(at(0));
    worker_state.status = Some(compute(&worker_state));
    worker_state.terminal = Some(("SysctlForbidden".to_owned(), "why".to_owned()));

    // The result is the same when the status is recomputed.
    for _ in 0..2 {
        let now = compute(&worker_state);
        assert_eq!((now.phase.as_deref(), now.reason.as_deref()), (Some("Failed"), Some("SysctlForbidden")));
        // Otherwise `kubectl get` would show the containers' Waiting reason.
        assert_eq!(now.container_statuses, None);
        worker_state.status = Some(now);
    }
}

#[test]
fn containers_wait_for_their_init_containers() {
    let pod =
        pod(json!({"initContainers": [{"name": "i", "image": "a"}], "containers": [{"name": "c", "image": "a"}]}));
    let initializing = json!({"waiting": {"reason": "PodInitializing"}});
    let reported = status_json(&pod, vec![], &prepared(&[]), 1);
    assert_eq!((&reported["initContainerStatuses"][0]["state"], state(&reported)), (&initializing, &initializing));

    let reported = status_json(&pod, vec![running("i", 0, 0)], &prepared(&[]), 1);
    assert_eq!(reported["phase"], "Pending");
    assert_eq!(state(&reported), &initializing);
    assert_eq!(condition(&reported, "Initialized"), "False ContainersNotInitialized");

    let reported = status_json(&pod, vec![exited("i", 0, 0, 1, 0)], &prepared(&[]), 2);
    assert_eq!(state(&reported), &initializing, "even after all init containers have completed");

    let reported = status_json(&pod, vec![exited("i", 0, 0, 1, 0), running("c", 0, 1)], &prepared(&[]), 2);
    assert_eq!((reported["phase"].as_str(), condition(&reported, "Ready")), (Some("Running"), "True".to_owned()));
    assert_eq!(reported["initContainerStatuses"][0]["ready"], true);
}

#[test]
fn a_failed_init_container_leaves_the_others_waiting() {
    let pod = pod(json!({"restartPolicy": "Never", "initContainers": [{"name": "i", "image": "a"}],
        "containers": [{"name": "c", "image": "a"}]}));
    let reported = status_json(&pod, vec![exited("i", 0, 0, 1, 1)], &prepared(&[]), 2);
    assert_eq!(
        (&reported["phase"], state(&reported)),
        (&json!("Failed"), &json!({"waiting": {"reason": "PodInitializing"}}))
    );
    assert_eq!(condition(&reported, "Initialized"), "False ContainersNotInitialized");
}

#[test]
fn container_is_not_started_until_post_start_finishes() {
    let hook = json!({"postStart": {"exec": {"command": ["x"]}}});
    let pod = pod(json!({"containers": [{"name": "c", "image": "a", "lifecycle": hook}]}));
    let mut worker_state = prepared(&[]);
    worker_state.container_mut("c").pending_post_start = Some(0);

    let reported = status_json(&pod, vec![running("c", 0, 0)], &worker_state, 1);
    assert_eq!(
        (&reported["phase"], state(&reported)),
        (&json!("Pending"), &json!({"waiting": {"reason": "ContainerCreating"}}))
    );
    assert_eq!(reported["containerStatuses"][0]["ready"], false);

    worker_state.container_mut("c").pending_post_start = None;
    let reported = status_json(&pod, vec![running("c", 0, 0)], &worker_state, 1);
    assert_eq!((&reported["phase"], condition(&reported, "Ready")), (&json!("Running"), "True".to_owned()));
}

#[test]
fn readiness_uses_probe_result_of_current_instance() {
    let pod = pod(json!({"containers": [{"name": "c", "image": "a", "readinessProbe": {"tcpSocket": {"port": 80}}}]}));
    for (probe_result, expected) in
        [(None, false), (Some((0, true)), false), (Some((1, true)), true), (Some((1, false)), false)]
    {
        let mut worker_state = prepared(&[]);
        worker_state.container_mut("c").ready = probe_result;
        let reported = status_json(&pod, vec![running("c", 1, 0)], &worker_state, 1);
        assert_eq!(reported["containerStatuses"][0]["ready"], expected, "{probe_result:?}");
    }
}

#[test]
fn a_startup_probe_holds_readiness_back() {
    let pod = pod(json!({"containers": [{"name": "c", "image": "a", "startupProbe": {"tcpSocket": {"port": 80}}}]}));
    let mut worker_state = prepared(&[]);
    assert_eq!(status_json(&pod, vec![running("c", 0, 0)], &worker_state, 1)["containerStatuses"][0]["started"], false);
    worker_state.container_mut("c").started = Some(0);
    assert_eq!(status_json(&pod, vec![running("c", 0, 0)], &worker_state, 1)["containerStatuses"][0]["ready"], true);
}

#[test]
fn transition_times_stay_while_nothing_changes() {
    let pod = simple_pod("Always");
    let mut worker_state = prepared(&[]);
    let observed = sandbox(vec![running("c", 0, 0)]);
    worker_state.status = Some(status(&input(&pod, Some(&observed), &worker_state, 10)));

    let later = status(&input(&pod, Some(&observed), &worker_state, 99));
    assert_eq!(Some(&later), worker_state.status.as_ref());

    let ended = sandbox(vec![exited("c", 0, 0, 100, 1)]);
    let after = serde_json::to_value(status(&input(&pod, Some(&ended), &worker_state, 100))).unwrap();
    let since = |kind: &str| {
        let all = after["conditions"].as_array().unwrap().clone();
        all.into_iter().find(|condition| condition["type"] == kind).unwrap()["lastTransitionTime"].clone()
    };
    assert_eq!(since("Ready"), "1970-01-12T13:48:20Z");
    assert_eq!(since("Initialized"), "1970-01-12T13:46:50Z");
}

#[test]
fn a_deleted_pod_ends_with_its_last_container() {
    let mut pod = simple_pod("Always");
    pod.metadata.deletion_timestamp = Some(to_meta_time(at(5)));
    assert_eq!(status_json(&pod, vec![running("c", 0, 0)], &prepared(&[]), 6)["phase"], "Running");
    assert_eq!(status_json(&pod, vec![exited("c", 0, 0, 6, 0)], &prepared(&[]), 6)["phase"], "Succeeded");
    assert_eq!(status_json(&pod, vec![exited("c", 0, 0, 6, 143)], &prepared(&[]), 6)["phase"], "Failed");

    let last = status_json(&pod, vec![exited("c", 0, 0, 6, 0)], &prepared(&[]), 6);
    assert_eq!(condition(&last, "PodReadyToStartContainers"), "False");
}

#[test]
fn no_final_phase_is_reported_while_a_container_runs() {
    let mut evicted = prepared(&[]);
    evicted.terminal = Some(("Evicted".to_owned(), "why".to_owned()));
    let reported = status_json(&simple_pod("Always"), vec![running("c", 0, 0)], &evicted, 6);
    assert_eq!(
        (reported["phase"].as_str(), condition(&reported, "Ready")),
        (Some("Running"), "False PodFailed".to_owned())
    );
    assert_eq!(status_json(&simple_pod("Always"), vec![exited("c", 0, 0, 6, 143)], &evicted, 6)["phase"], "Failed");

    let job = pod(json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "a"}],
        "initContainers": [{"name": "s", "image": "a", "restartPolicy": "Always"}]}));
    for (sidecar, phase) in [(running("s", 0, 0), "Running"), (exited("s", 0, 0, 6, 143), "Succeeded")] {
        assert_eq!(status_json(&job, vec![sidecar, exited("c", 0, 1, 5, 0)], &prepared(&[]), 6)["phase"], phase);
    }
}

#[test]
fn container_status_reports_user() {
    let user = Some(raftsman_runtime::interface::ContainerUser { uid: 1, gid: 2, groups: vec![2, 3] });
    let reported =
        status_json(&simple_pod("Always"), vec![ContainerStatus { user, ..running("c", 0, 0) }], &prepared(&[]), 1);
    assert_eq!(
        reported["containerStatuses"][0]["user"],
        json!({"linux": {"uid": 1, "gid": 2, "supplementalGroups": [2, 3]}})
    );
}

#[test]
fn a_failed_pod_keeps_the_reason_why_its_container_did_not_start() {
    let mut pod = simple_pod("Never");
    let mut worker_state = prepared(&[]);
    pod.status = serde_json::from_value(json!({"phase": "Failed"})).unwrap();
    worker_state.container_mut("c").failed_starts.push(crate::plan::FailedStart {
        attempt: 0,
        at: at(0),
        message: "why".to_owned(),
    });
    assert_eq!(state(&status_json(&pod, vec![], &worker_state, 1))["terminated"]["message"], "why");
}

#[test]
fn container_without_a_process_is_ready_only_while_it_is_replaced() {
    let pod = simple_pod("Always");
    let ready = |attempt, replaced, has_supervisor| {
        let mut state = prepared(&["c"]);
        state.container_mut("c").replaced = replaced;
        let mut observed = sandbox(vec![ContainerStatus { pid: None, ..running("c", attempt, 0) }]);
        observed.ready = has_supervisor;
        status(&input(&pod, Some(&observed), &state, 5)).container_statuses.unwrap()[0].ready
    };

    assert!(ready(0, Some(0), true));
    assert!(!ready(0, None, true), "the container exited on its own");
    assert!(!ready(1, Some(0), true), "an earlier instance was replaced");
    assert!(!ready(0, Some(0), false), "no supervisor records the exit");
}

#[test]
fn containers_are_listed_by_name_and_init_containers_in_order() {
    let pod =
        pod(json!({"initContainers": [{"name": "z"}, {"name": "y"}], "containers": [{"name": "b"}, {"name": "a"}]}));

    let reported = status_json(&pod, vec![], &prepared(&[]), 1);

    assert_eq!(reported["initContainerStatuses"][0]["name"], "z");
    assert_eq!(reported["containerStatuses"][0]["name"], "a");
}

#[test]
fn container_status_reports_volume_mounts() {
    let pod = pod(json!({"containers": [{"name": "c", "volumeMounts": [
        {"name": "v", "mountPath": "/a", "readOnly": false},
        {"name": "v", "mountPath": "/b", "readOnly": true},
        {"name": "v", "mountPath": "/c", "readOnly": true, "recursiveReadOnly": "IfPossible"},
    ]}]}));

    let reported = status_json(&pod, vec![running("c", 0, 0)], &prepared(&[]), 1);

    let expected = json!([
        {"name": "v", "mountPath": "/a"},
        {"name": "v", "mountPath": "/b", "readOnly": true, "recursiveReadOnly": "Disabled"},
        {"name": "v", "mountPath": "/c", "readOnly": true, "recursiveReadOnly": "Enabled"},
    ]);
    assert_eq!(reported["containerStatuses"][0]["volumeMounts"], expected);
}

#[test]
fn containers_share_the_limit_on_termination_messages() {
    let containers = ["a", "b", "c", "d"].map(|name| json!({"name": name}));
    let pod = pod(json!({"restartPolicy": "Never", "containers": containers}));
    let mut run = exited("a", 0, 0, 5, 1);
    if let ContainerPhase::Exited { exit, .. } = &mut run.phase {
        exit.message = format!("x{}", "ä".repeat(2000));
    }

    let reported = status_json(&pod, vec![run], &prepared(&[]), 6);

    assert_eq!(state(&reported)["terminated"]["message"], format!("x{}", "ä".repeat(1535)));
}

#[test]
fn ready_condition_names_every_closed_readiness_gate() {
    let gates = json!([{"conditionType": "first"}, {"conditionType": "second"}]);
    let pod = pod(json!({"containers": [{"name": "c"}], "readinessGates": gates}));

    let reported = status_json(&pod, vec![running("c", 0, 0)], &prepared(&[]), 1);

    let conditions = reported["conditions"].as_array().unwrap();
    let ready = conditions.iter().find(|condition| condition["type"] == "Ready").unwrap();
    let message = ready["message"].as_str().unwrap();
    assert!(message.contains("\"first\"") && message.contains("\"second\""), "{message}");
}

#[test]
fn containers_that_were_due_to_start_fail_with_their_pod() {
    let pod = pod(json!({"initContainers": [{"name": "i"}, {"name": "j"}], "containers": [{"name": "c"}]}));
    let mut worker_state = prepared(&[]);
    worker_state.terminal = Some(("DeadlineExceeded".to_owned(), "why".to_owned()));

    let completed = |name| exited(name, 0, 0, 1, 0);
    for (runs, expected) in [
        (vec![], json!([137, null, null])),
        (vec![completed("i")], json!([0, null, null])),
        (vec![completed("i"), completed("j")], json!([0, 0, 137])),
    ] {
        let reported = status_json(&pod, runs, &worker_state, 2);

        let init = &reported["initContainerStatuses"];
        let states = [&init[0]["state"], &init[1]["state"], state(&reported)];
        assert_eq!(json!(states.map(|state| &state["terminated"]["exitCode"])), expected);
    }
}

#[test]
fn ephemeral_container_is_neither_ready_nor_started() {
    let mut pod = pod(json!({"containers": [{"name": "c"}], "ephemeralContainers": [{"name": "debug"}]}));
    normalize_pod(&mut pod);

    let reported = status_json(&pod, vec![running("c", 0, 0), running("debug", 0, 0)], &prepared(&[]), 1);

    let debug = &reported["ephemeralContainerStatuses"][0];
    assert_eq!((&debug["ready"], &debug["started"]), (&json!(false), &Value::Null));
}
