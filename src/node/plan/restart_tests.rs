//! Containers with restart policies and rules of their own × how they ended → what follows.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use super::fixture::{exited, input, pod, prepared, root, running};
use super::{Memory, PodAction, plan, status};
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::border::ContainerStatus;
use serde_json::{Value, json};

const ALL: [&str; 4] = ["init", "side", "a", "b"];

fn rule(action: &str, operator: &str, values: &[i32]) -> Value {
    json!({"action": action, "exitCodes": {"operator": operator, "values": values}})
}

/// The phase, and what is started, stopped and forgotten.
fn outcome(pod: &Pod, runs: &[ContainerStatus], memory: &Memory) -> String {
    let observed = root(runs.to_vec());
    let input = input(pod, Some(&observed), memory, 1000);
    let words = plan(&input).actions.into_iter().filter_map(|action| match action {
        PodAction::Start { container, attempt } => Some(format!("start {container} {attempt}")),
        PodAction::Stop { container, grace, .. } => Some(format!("stop {container} {}", grace.as_secs())),
        PodAction::Forget { container, attempt } => Some(format!("forget {container} {attempt}")),
        _ => None,
    });
    status(&input).phase.into_iter().chain(words).collect::<Vec<_>>().join(", ")
}

#[test]
fn rules_come_before_the_containers_policy_and_that_before_the_pods() {
    let again = "Running, start a 1";
    for (of_pod, own, rules, code, expected) in [
        ("Always", "Never", vec![], 0, "Succeeded"),
        ("Always", "Never", vec![], 1, "Failed"),
        ("Never", "Always", vec![], 0, again),
        ("Never", "OnFailure", vec![], 1, again),
        ("Always", "OnFailure", vec![], 0, "Succeeded"),
        ("Never", "Never", vec![rule("Restart", "In", &[42])], 42, again),
        ("Never", "Never", vec![rule("Restart", "In", &[42])], 1, "Failed"),
        ("Never", "Never", vec![rule("Restart", "NotIn", &[42])], 0, again),
        ("Never", "Never", vec![rule("Restart", "NotIn", &[42])], 42, "Failed"),
    ] {
        let container = json!({"name": "a", "restartPolicy": own, "restartPolicyRules": rules});
        let pod = pod(json!({"restartPolicy": of_pod, "containers": [container]}));
        assert_eq!(outcome(&pod, &[exited("a", 0, 0, 5, code)], &prepared(&ALL)), expected, "{container} {code}");
    }
}

#[test]
fn an_init_container_has_its_own_policy_too() {
    for (of_pod, own, expected) in [("Always", "Never", "Failed"), ("Never", "OnFailure", "Pending, start init 1")] {
        let init = json!([{"name": "init", "restartPolicy": own}]);
        let pod = pod(json!({"restartPolicy": of_pod, "initContainers": init, "containers": [{"name": "a"}]}));
        assert_eq!(outcome(&pod, &[exited("init", 0, 0, 5, 1)], &prepared(&ALL)), expected);
    }
}

/// Any end of the sidecar, and any bad one of `a`, has all start again.
fn together() -> Pod {
    let rules = |fine: &[i32]| json!([rule("RestartAllContainers", "NotIn", fine)]);
    pod(json!({
        "restartPolicy": "Never",
        "initContainers": [{"name": "init"}, {"name": "side", "restartPolicy": "Always", "restartPolicyRules": rules(&[])}],
        "containers": [{"name": "a", "restartPolicy": "Never", "restartPolicyRules": rules(&[0])}, {"name": "b"}],
    }))
}

#[test]
fn all_containers_are_killed_and_start_again_in_their_order() {
    let (pod, memory) = (together(), prepared(&ALL));
    let said = |runs: &[ContainerStatus]| {
        let status = serde_json::to_value(status(&input(&pod, Some(&root(runs.to_vec())), &memory, 1000))).unwrap();
        let conditions = status["conditions"].as_array().unwrap();
        let restarting = conditions.iter().find(|one| one["type"] == "AllContainersRestarting").unwrap();
        (restarting["status"] == "True", status["containerStatuses"][1]["state"]["waiting"]["reason"].clone())
    };
    let mut runs = vec![exited("init", 0, 0, 1, 0), running("side", 0, 2), running("a", 0, 3), running("b", 0, 3)];
    assert_eq!((outcome(&pod, &runs, &memory).as_str(), said(&runs).0), ("Running", false));
    runs[2] = exited("a", 0, 3, 10, 42);
    assert_eq!((outcome(&pod, &runs, &memory).as_str(), said(&runs).0), ("Running, stop side 0, stop b 0", true));
    (runs[1], runs[3]) = (exited("side", 0, 2, 11, 137), exited("b", 0, 3, 11, 137));
    assert_eq!(outcome(&pod, &runs, &memory), "Running, start init 1");
    runs.push(running("init", 1, 12));
    assert_eq!(outcome(&pod, &runs, &memory), "Running");
    assert_eq!(said(&runs), (false, json!("RestartingAllContainers")));
    runs[4] = exited("init", 1, 12, 13, 0);
    assert_eq!(outcome(&pod, &runs, &memory), "Running, start side 1");
    runs.push(running("side", 1, 14));
    assert_eq!(outcome(&pod, &runs, &memory), "Running, start a 1, start b 1");
    runs.push(running("a", 1, 15));
    assert_eq!(outcome(&pod, &runs, &memory), "Running, start b 1");
    runs.push(running("b", 1, 15));
    assert_eq!(outcome(&pod, &runs, &memory), "Running", "how the sidecar was killed asks for no second round");
}

#[test]
fn what_began_before_the_agent_knew_is_killed_too() {
    let runs = [exited("init", 0, 0, 1, 0), exited("side", 0, 2, 4, 1), running("a", 0, 5)];
    assert_eq!(outcome(&together(), &runs, &prepared(&ALL)), "Pending, stop a 0");
}

#[test]
fn a_sidecar_that_is_stopped_when_the_work_is_done_restarts_nothing() {
    let (pod, mut memory) = (together(), prepared(&ALL));
    let mut runs =
        [exited("init", 0, 0, 1, 0), running("side", 0, 2), exited("a", 0, 3, 9, 0), exited("b", 0, 3, 9, 0)];
    assert_eq!(outcome(&pod, &runs, &memory), "Running, stop side 30");
    memory.status = Some(status(&input(&pod, Some(&root(runs.to_vec())), &memory, 9)));
    runs[1] = exited("side", 0, 2, 10, 143);
    assert_eq!(outcome(&pod, &runs, &memory), "Succeeded");
}

#[test]
fn the_run_that_asked_for_it_is_not_forgotten() {
    let rules = json!([rule("RestartAllContainers", "In", &[42])]);
    let pod = pod(json!({"containers": [{"name": "a", "restartPolicy": "Always", "restartPolicyRules": rules}]}));
    let runs = [exited("a", 0, 0, 1, 42), exited("a", 1, 2, 3, 42), exited("a", 2, 4, 5, 1), running("a", 3, 6)];
    assert_eq!(outcome(&pod, &runs, &prepared(&ALL)), "Running, forget a 0");
}
