//! Tests for container-level restart policies and rules.

use crate::plan::fixture::{exited, input, pod, prepared, running, sandbox};
use crate::plan::{PodAction, PodWorkerState, plan, status};
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::interface::ContainerStatus;
use serde_json::{Value, json};

const ALL: [&str; 4] = ["init", "side", "a", "b"];

fn rule(action: &str, operator: &str, values: &[i32]) -> Value {
    json!({"action": action, "exitCodes": {"operator": operator, "values": values}})
}

/// The phase, and the start, stop and remove actions.
fn outcome(pod: &Pod, runs: &[ContainerStatus], state: &PodWorkerState) -> String {
    let observed = sandbox(runs.to_vec());
    let input = input(pod, Some(&observed), state, 1000);
    let actions = plan(&input).actions.into_iter().filter_map(|action| match action {
        PodAction::Start { container, attempt } => Some(format!("start {container} {attempt}")),
        PodAction::Stop { container, grace, .. } => Some(format!("stop {container} {}", grace.as_secs())),
        PodAction::RemoveContainer { container, attempt } => Some(format!("forget {container} {attempt}")),
        _ => None,
    });
    status(&input).phase.into_iter().chain(actions).collect::<Vec<_>>().join(", ")
}

#[test]
fn rules_override_container_policy_which_overrides_pod_policy() {
    let restarted = "Running, start a 1";
    for (pod_policy, own, rules, code, expected) in [
        ("Always", "Never", vec![], 0, "Succeeded"),
        ("Always", "Never", vec![], 1, "Failed"),
        ("Never", "Always", vec![], 0, restarted),
        ("Never", "OnFailure", vec![], 1, restarted),
        ("Always", "OnFailure", vec![], 0, "Succeeded"),
        ("Never", "Never", vec![rule("Restart", "In", &[42])], 42, restarted),
        ("Never", "Never", vec![rule("Restart", "In", &[42])], 1, "Failed"),
        ("Never", "Never", vec![rule("Restart", "NotIn", &[42])], 0, restarted),
        ("Never", "Never", vec![rule("Restart", "NotIn", &[42])], 42, "Failed"),
    ] {
        let container = json!({"name": "a", "restartPolicy": own, "restartPolicyRules": rules});
        let pod = pod(json!({"restartPolicy": pod_policy, "containers": [container]}));
        assert_eq!(outcome(&pod, &[exited("a", 0, 0, 5, code)], &prepared(&ALL)), expected, "{container} {code}");
    }
}

#[test]
fn a_failed_probe_restarts_a_container_that_exits_with_0() {
    let mut state = prepared(&ALL);
    state.container_mut("a").stopped_by_probe = Some(0);

    for (policy, attempt, expected) in
        [("OnFailure", 0, "Running, start a 1"), ("OnFailure", 1, "Succeeded"), ("Never", 0, "Succeeded")]
    {
        let pod = pod(json!({"restartPolicy": policy, "containers": [{"name": "a"}]}));
        assert_eq!(outcome(&pod, &[exited("a", attempt, 0, 5, 0)], &state), expected, "{policy} {attempt}");
    }
}

#[test]
fn an_init_container_has_its_own_policy_too() {
    for (pod_policy, own, expected) in [("Always", "Never", "Failed"), ("Never", "OnFailure", "Pending, start init 1")]
    {
        let init = json!([{"name": "init", "restartPolicy": own}]);
        let pod = pod(json!({"restartPolicy": pod_policy, "initContainers": init, "containers": [{"name": "a"}]}));
        assert_eq!(outcome(&pod, &[exited("init", 0, 0, 5, 1)], &prepared(&ALL)), expected);
    }
}

/// Any exit of the sidecar, or a non-zero exit of `a`, restarts all containers.
fn restart_all_pod() -> Pod {
    let rules = |ignored: &[i32]| json!([rule("RestartAllContainers", "NotIn", ignored)]);
    pod(json!({
        "restartPolicy": "Never",
        "initContainers": [{"name": "init"}, {"name": "side", "restartPolicy": "Always", "restartPolicyRules": rules(&[])}],
        "containers": [{"name": "a", "restartPolicy": "Never", "restartPolicyRules": rules(&[0])}, {"name": "b"}],
    }))
}

#[test]
fn restart_all_kills_containers_and_restarts_them_in_order() {
    let pod = restart_all_pod();
    let state = prepared(&ALL);

    let restart_status = |runs: &[ContainerStatus]| {
        let status = serde_json::to_value(status(&input(&pod, Some(&sandbox(runs.to_vec())), &state, 1000))).unwrap();
        let conditions = status["conditions"].as_array().unwrap();
        let restarting = conditions.iter().find(|condition| condition["type"] == "AllContainersRestarting").unwrap();
        (restarting["status"] == "True", status["containerStatuses"][1]["state"]["waiting"]["reason"].clone())
    };

    let mut runs = vec![exited("init", 0, 0, 1, 0), running("side", 0, 2), running("a", 0, 3), running("b", 0, 3)];
    assert_eq!((outcome(&pod, &runs, &state).as_str(), restart_status(&runs).0), ("Running", false));

    runs[2] = exited("a", 0, 3, 10, 42);
    assert_eq!(
        (outcome(&pod, &runs, &state).as_str(), restart_status(&runs).0),
        ("Running, stop side 0, stop b 0", true)
    );

    runs[1] = exited("side", 0, 2, 11, 137);
    runs[3] = exited("b", 0, 3, 11, 137);
    assert_eq!(outcome(&pod, &runs, &state), "Running, start init 1");
    runs.push(running("init", 1, 12));
    assert_eq!(outcome(&pod, &runs, &state), "Running");
    assert_eq!(restart_status(&runs), (false, json!("RestartingAllContainers")));

    runs[4] = exited("init", 1, 12, 13, 0);
    assert_eq!(outcome(&pod, &runs, &state), "Running, start side 1");
    runs.push(running("side", 1, 14));
    assert_eq!(outcome(&pod, &runs, &state), "Running, start a 1, start b 1");
    runs.push(running("a", 1, 15));
    assert_eq!(outcome(&pod, &runs, &state), "Running, start b 1");
    runs.push(running("b", 1, 15));
    assert_eq!(outcome(&pod, &runs, &state), "Running", "the killed sidecar's exit must not trigger a second restart");
}

#[test]
fn restart_all_kills_container_started_after_trigger() {
    let runs = [exited("init", 0, 0, 1, 0), exited("side", 0, 2, 4, 1), running("a", 0, 5)];
    assert_eq!(outcome(&restart_all_pod(), &runs, &prepared(&ALL)), "Pending, stop a 0");
}

#[test]
fn sidecar_stopped_on_completion_triggers_no_restart() {
    let pod = restart_all_pod();
    let mut state = prepared(&ALL);
    let mut runs =
        [exited("init", 0, 0, 1, 0), running("side", 0, 2), exited("a", 0, 3, 9, 0), exited("b", 0, 3, 9, 0)];
    assert_eq!(outcome(&pod, &runs, &state), "Running, stop side 30");
    state.status = Some(status(&input(&pod, Some(&sandbox(runs.to_vec())), &state, 9)));
    runs[1] = exited("side", 0, 2, 10, 143);
    assert_eq!(outcome(&pod, &runs, &state), "Succeeded");
}

#[test]
fn triggering_instance_is_not_removed() {
    let rules = json!([rule("RestartAllContainers", "In", &[42])]);
    let pod = pod(json!({"containers": [{"name": "a", "restartPolicy": "Always", "restartPolicyRules": rules}]}));
    let runs = [exited("a", 0, 0, 1, 42), exited("a", 1, 2, 3, 42), exited("a", 2, 4, 5, 1), running("a", 3, 6)];
    assert_eq!(outcome(&pod, &runs, &prepared(&ALL)), "Running, forget a 0");
}
