//! Pod × observed → `status`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use super::fixture::{at, exited, input, pod, prepared, root, running, simple};
use super::{Fence, ImageState, Input, Memory, Retry, status};
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::border::{ContainerStatus, FenceStatus};
use serde_json::{Value, json};

fn look(pod: &Pod, runs: Vec<ContainerStatus>, memory: &Memory, now: u64) -> Value {
    let observed = root(runs);
    serde_json::to_value(status(&input(pod, Some(&observed), memory, now))).unwrap()
}

fn condition(status: &Value, kind: &str) -> String {
    let all = status["conditions"].as_array().unwrap();
    let found = all.iter().find(|condition| condition["type"] == kind).unwrap();
    match found["reason"].as_str() {
        Some(reason) => format!("{} {reason}", found["status"].as_str().unwrap()),
        None => found["status"].as_str().unwrap().to_owned(),
    }
}

fn state(status: &Value) -> &Value {
    &status["containerStatuses"][0]["state"]
}

#[test]
fn phases_follow_containers_and_policy() {
    let phase = |policy: &str, runs: Vec<ContainerStatus>| {
        look(&simple(policy), runs, &prepared(&[]), 10)["phase"].as_str().unwrap().to_owned()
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
fn a_container_whose_process_is_gone_is_not_ready_even_before_its_end_is_recorded() {
    let ready = |pid| {
        let run = ContainerStatus { pid, ..running("c", 0, 0) };
        condition(&look(&simple("Always"), vec![run], &prepared(&[]), 10), "Ready")
    };
    assert_eq!([ready(Some(7)), ready(None)], ["True", "False ContainersNotReady"]);
}

#[test]
fn a_fenced_pod_begins_with_its_first_word() {
    let (pod, memory) = (simple("Always"), prepared(&[]));
    let begins = |pod: &Pod, epoch| {
        let mut observed = root(vec![]);
        observed.fence = Some(FenceStatus { epoch, frozen: epoch == 0 });
        let fence = Fence { fenced: true, holds: Some(2), told: 2 };
        status(&Input { fence, ..input(pod, Some(&observed), &memory, 0) }).start_time.is_some()
    };
    assert_eq!((begins(&pod, 0), begins(&pod, 2)), (false, true));
    let mut known = pod.clone();
    known.status = Some(serde_json::from_value(json!({"startTime": "1970-01-12T13:46:40Z"})).unwrap());
    assert!(begins(&known, 0), "one that is frozen has begun all the same");
}

#[test]
fn a_running_pod_is_ready_and_addressed() {
    let seen = look(&simple("Always"), vec![running("c", 0, 3)], &prepared(&[]), 10);
    assert_eq!(seen["podIP"], "10.244.1.2");
    assert_eq!(seen["podIPs"], json!([{"ip": "10.244.1.2"}]));
    assert_eq!(seen["hostIP"], "10.89.0.11");
    assert_eq!(seen["qosClass"], "BestEffort");
    assert_eq!(seen["startTime"], "1970-01-12T13:46:40Z");
    assert_eq!(state(&seen)["running"]["startedAt"], "1970-01-12T13:46:43Z");
    for kind in ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"] {
        assert_eq!(condition(&seen, kind), "True", "{kind}");
    }
}

#[test]
fn a_pod_and_its_host_may_have_an_address_of_each_family() {
    let (pod, memory) = (simple("Always"), prepared(&[]));
    let mut observed = root(vec![running("c", 0, 3)]);
    observed.addresses.push("fd00::2".parse().unwrap());
    let mut input = input(&pod, Some(&observed), &memory, 10);
    input.host_ips.second = Some("fd00::11".parse().unwrap());
    let seen = serde_json::to_value(status(&input)).unwrap();
    assert_eq!((&seen["podIP"], &seen["hostIP"]), (&json!("10.244.1.2"), &json!("10.89.0.11")));
    assert_eq!(seen["podIPs"], json!([{"ip": "10.244.1.2"}, {"ip": "fd00::2"}]));
    assert_eq!(seen["hostIPs"], json!([{"ip": "10.89.0.11"}, {"ip": "fd00::11"}]));
}

#[test]
fn waiting_says_why() {
    let pod = simple("Always");
    let mut memory = prepared(&[]);
    assert_eq!(state(&look(&pod, vec![], &memory, 0)), &json!({"waiting": {"reason": "ContainerCreating"}}));
    let retry = Retry::with(None, at(0), "ErrImagePull", "not found".to_owned(), super::pull_delay);
    memory.images.insert("c".to_owned(), ImageState::Failed(retry));
    assert_eq!(
        state(&look(&pod, vec![], &memory, 0)),
        &json!({"waiting": {"reason": "ErrImagePull", "message": "not found"}})
    );
    let text = "Back-off pulling image \"app:1\": ErrImagePull: not found";
    assert_eq!(
        state(&look(&pod, vec![], &memory, 2)),
        &json!({"waiting": {"reason": "ImagePullBackOff", "message": text}})
    );
    memory.images.clear();
    let retry = Retry::next(None, at(0), "CreateContainerConfigError", "secret \"s\" not found".to_owned());
    memory.container_mut("c").unmade = Some(retry);
    let expected = json!({"waiting": {"reason": "CreateContainerConfigError", "message": "secret \"s\" not found"}});
    assert_eq!(state(&look(&pod, vec![], &memory, 0)), &expected);
    let seen = look(&pod, vec![], &memory, 0);
    assert_eq!(condition(&seen, "Ready"), "False ContainersNotReady");
    let ready = seen["conditions"].as_array().unwrap().iter().find(|c| c["type"] == "Ready").unwrap();
    assert_eq!(ready["message"], "containers with unready status: [c]");
}

#[test]
fn a_crash_loop_keeps_the_last_state() {
    let mut memory = prepared(&[]);
    memory.container_mut("c").streak = Some(4);
    let seen = look(&simple("Always"), vec![exited("c", 4, 0, 5, 137)], &memory, 6);
    let text = "back-off 8s restarting failed container=c pod=p_ns(u)";
    assert_eq!(state(&seen), &json!({"waiting": {"reason": "CrashLoopBackOff", "message": text}}));
    let container = &seen["containerStatuses"][0];
    assert_eq!(container["lastState"]["terminated"]["reason"], "OOMKilled");
    assert_eq!(container["lastState"]["terminated"]["exitCode"], 137);
    assert_eq!(container["restartCount"], 4);
    assert_eq!(container["ready"], false);
    assert_eq!(seen["phase"], "Running");
}

#[test]
fn an_ended_pod_says_how() {
    let seen = look(&simple("Never"), vec![exited("c", 0, 0, 5, 0)], &prepared(&[]), 6);
    assert_eq!(state(&seen)["terminated"]["reason"], "Completed");
    assert_eq!(condition(&seen, "Ready"), "False PodCompleted");
    assert_eq!(condition(&seen, "Initialized"), "True PodCompleted");
    let seen = look(&simple("Never"), vec![exited("c", 0, 0, 5, 2)], &prepared(&[]), 6);
    assert_eq!(state(&seen)["terminated"]["reason"], "Error");
    assert_eq!(condition(&seen, "Ready"), "False PodFailed");
}

#[test]
fn a_rejected_pod_shows_its_own_reason() {
    let pod = simple("Always");
    let told = |memory: &Memory| status(&input(&pod, None, memory, 0));
    let mut memory = Memory::new(at(0));
    memory.status = Some(told(&memory));
    memory.ended = Some(("SysctlForbidden".to_owned(), "why".to_owned()));
    // Also when it is told again.
    for _ in 0..2 {
        let now = told(&memory);
        assert_eq!((now.phase.as_deref(), now.reason.as_deref()), (Some("Failed"), Some("SysctlForbidden")));
        // `kubectl get` would show what they wait for.
        assert_eq!(now.container_statuses, None);
        memory.status = Some(now);
    }
}

#[test]
fn containers_wait_for_their_init_containers() {
    let pod =
        pod(json!({"initContainers": [{"name": "i", "image": "a"}], "containers": [{"name": "c", "image": "a"}]}));
    let initializing = json!({"waiting": {"reason": "PodInitializing"}});
    let seen = look(&pod, vec![], &prepared(&[]), 1);
    assert_eq!((&seen["initContainerStatuses"][0]["state"], state(&seen)), (&initializing, &initializing));
    let seen = look(&pod, vec![running("i", 0, 0)], &prepared(&[]), 1);
    assert_eq!(seen["phase"], "Pending");
    assert_eq!(state(&seen), &initializing);
    assert_eq!(condition(&seen, "Initialized"), "False ContainersNotInitialized");
    let seen = look(&pod, vec![exited("i", 0, 0, 1, 0)], &prepared(&[]), 2);
    assert_eq!(state(&seen), &initializing, "though nothing is left to initialize");
    let seen = look(&pod, vec![exited("i", 0, 0, 1, 0), running("c", 0, 1)], &prepared(&[]), 2);
    assert_eq!((seen["phase"].as_str(), condition(&seen, "Ready")), (Some("Running"), "True".to_owned()));
    assert_eq!(seen["initContainerStatuses"][0]["ready"], true);
}

#[test]
fn a_failed_init_container_leaves_the_others_waiting() {
    let pod = pod(json!({"restartPolicy": "Never", "initContainers": [{"name": "i", "image": "a"}],
        "containers": [{"name": "c", "image": "a"}]}));
    let seen = look(&pod, vec![exited("i", 0, 0, 1, 1)], &prepared(&[]), 2);
    assert_eq!((&seen["phase"], state(&seen)), (&json!("Failed"), &json!({"waiting": {"reason": "PodInitializing"}})));
    assert_eq!(condition(&seen, "Initialized"), "False ContainersNotInitialized");
}

#[test]
fn a_run_has_not_begun_before_its_hook_has_ended() {
    let hook = json!({"postStart": {"exec": {"command": ["x"]}}});
    let pod = pod(json!({"containers": [{"name": "c", "image": "a", "lifecycle": hook}]}));
    let mut memory = prepared(&[]);
    memory.container_mut("c").hook = Some(0);
    let seen = look(&pod, vec![running("c", 0, 0)], &memory, 1);
    assert_eq!(
        (&seen["phase"], state(&seen)),
        (&json!("Pending"), &json!({"waiting": {"reason": "ContainerCreating"}}))
    );
    assert_eq!(seen["containerStatuses"][0]["ready"], false);
    memory.container_mut("c").hook = None;
    let seen = look(&pod, vec![running("c", 0, 0)], &memory, 1);
    assert_eq!((&seen["phase"], condition(&seen, "Ready")), (&json!("Running"), "True".to_owned()));
}

#[test]
fn readiness_is_the_probes_verdict_on_this_run() {
    let pod = pod(json!({"containers": [{"name": "c", "image": "a", "readinessProbe": {"tcpSocket": {"port": 80}}}]}));
    for (verdict, expected) in
        [(None, false), (Some((0, true)), false), (Some((1, true)), true), (Some((1, false)), false)]
    {
        let mut memory = prepared(&[]);
        memory.container_mut("c").ready = verdict;
        let seen = look(&pod, vec![running("c", 1, 0)], &memory, 1);
        assert_eq!(seen["containerStatuses"][0]["ready"], expected, "{verdict:?}");
    }
}

#[test]
fn a_startup_probe_holds_readiness_back() {
    let pod = pod(json!({"containers": [{"name": "c", "image": "a", "startupProbe": {"tcpSocket": {"port": 80}}}]}));
    let mut memory = prepared(&[]);
    assert_eq!(look(&pod, vec![running("c", 0, 0)], &memory, 1)["containerStatuses"][0]["started"], false);
    memory.container_mut("c").started = Some(0);
    assert_eq!(look(&pod, vec![running("c", 0, 0)], &memory, 1)["containerStatuses"][0]["ready"], true);
}

#[test]
fn transition_times_stay_while_nothing_changes() {
    let pod = simple("Always");
    let mut memory = prepared(&[]);
    let observed = root(vec![running("c", 0, 0)]);
    memory.status = Some(status(&input(&pod, Some(&observed), &memory, 10)));
    let later = status(&input(&pod, Some(&observed), &memory, 99));
    assert_eq!(Some(&later), memory.status.as_ref());
    let ended = root(vec![exited("c", 0, 0, 100, 1)]);
    let after = serde_json::to_value(status(&input(&pod, Some(&ended), &memory, 100))).unwrap();
    let since = |kind: &str| {
        let all = after["conditions"].as_array().unwrap().clone();
        all.into_iter().find(|condition| condition["type"] == kind).unwrap()["lastTransitionTime"].clone()
    };
    assert_eq!(since("Ready"), "1970-01-12T13:48:20Z");
    assert_eq!(since("Initialized"), "1970-01-12T13:46:50Z");
}

#[test]
fn a_deleted_pod_ends_with_its_last_container() {
    let mut pod = simple("Always");
    pod.metadata.deletion_timestamp = Some(crate::time::seconds(at(5)));
    assert_eq!(look(&pod, vec![running("c", 0, 0)], &prepared(&[]), 6)["phase"], "Running");
    assert_eq!(look(&pod, vec![exited("c", 0, 0, 6, 0)], &prepared(&[]), 6)["phase"], "Succeeded");
    assert_eq!(look(&pod, vec![exited("c", 0, 0, 6, 143)], &prepared(&[]), 6)["phase"], "Failed");
}

#[test]
fn no_final_phase_is_reported_while_a_container_runs() {
    let mut evicted = prepared(&[]);
    evicted.ended = Some(("Evicted".to_owned(), "why".to_owned()));
    let seen = look(&simple("Always"), vec![running("c", 0, 0)], &evicted, 6);
    assert_eq!((seen["phase"].as_str(), condition(&seen, "Ready")), (Some("Running"), "False PodFailed".to_owned()));
    assert_eq!(look(&simple("Always"), vec![exited("c", 0, 0, 6, 143)], &evicted, 6)["phase"], "Failed");
    let job = pod(json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "a"}],
        "initContainers": [{"name": "s", "image": "a", "restartPolicy": "Always"}]}));
    for (sidecar, phase) in [(running("s", 0, 0), "Running"), (exited("s", 0, 0, 6, 143), "Succeeded")] {
        assert_eq!(look(&job, vec![sidecar, exited("c", 0, 1, 5, 0)], &prepared(&[]), 6)["phase"], phase);
    }
}

#[test]
fn a_container_says_who_it_runs_as() {
    let user = Some(raftsman_runtime::border::ContainerUser { uid: 1, gid: 2, groups: vec![2, 3] });
    let seen = look(&simple("Always"), vec![ContainerStatus { user, ..running("c", 0, 0) }], &prepared(&[]), 1);
    assert_eq!(
        seen["containerStatuses"][0]["user"],
        json!({"linux": {"uid": 1, "gid": 2, "supplementalGroups": [2, 3]}})
    );
}

#[test]
fn a_failed_pod_keeps_the_reason_why_its_container_did_not_start() {
    let (mut pod, mut memory) = (simple("Never"), prepared(&[]));
    pod.status = serde_json::from_value(json!({"phase": "Failed"})).unwrap();
    memory.container_mut("c").failed_starts.push(super::FailedStart {
        attempt: 0,
        at: at(0),
        message: "why".to_owned(),
    });
    assert_eq!(state(&look(&pod, vec![], &memory, 1))["terminated"]["message"], "why");
}
