use super::*;
use serde_json::Value;

fn now() -> Timestamp {
    "2026-01-02T03:04:05Z".parse().unwrap()
}

fn pod(phase: &str, ready: bool) -> Pod {
    let ready = if ready { "True" } else { "False" };
    serde_json::from_value(json!({
        "metadata": { "name": "web-1", "labels": { "app": "web" } },
        "status": { "phase": phase, "conditions": [{ "type": "Ready", "status": ready }] },
    }))
    .unwrap()
}

fn budget(selector: Value, spec: Value, status: Value) -> PodDisruptionBudget {
    let mut budget = json!({
        "metadata": { "name": "pdb", "generation": 1 }, "spec": { "selector": selector },
        "status": { "observedGeneration": 1, "disruptionsAllowed": 1, "currentHealthy": 3, "desiredHealthy": 2, "expectedPods": 3 },
    });
    for (section, changes) in [("spec", spec), ("status", status)] {
        for (field, value) in changes.as_object().unwrap() {
            budget[section][field] = value.clone();
        }
    }
    serde_json::from_value(budget).unwrap()
}

fn web(status: Value) -> PodDisruptionBudget {
    budget(json!({ "matchLabels": { "app": "web" } }), json!({}), status)
}

/// The status code and cause of a denied eviction.
fn denial(decision: EvictionDecision) -> (u16, String) {
    let EvictionDecision::Denied(status) = decision else { panic!("{decision:?}") };
    let details = status.details.unwrap_or_default();
    let cause = &details["causes"][0];
    assert!(cause.is_null() || cause["reason"] == "DisruptionBudget");
    (status.code, cause["message"].as_str().unwrap_or(&status.message).to_owned())
}

#[test]
fn budget_applies_only_to_selected_running_pods() {
    let none = web(json!({ "disruptionsAllowed": 0 }));
    assert_eq!(check_eviction(&pod("Pending", false), &[&none], now()), EvictionDecision::Allowed);
    assert_eq!(check_eviction(&pod("Succeeded", false), &[&none], now()), EvictionDecision::Allowed);
    let other = budget(json!({ "matchLabels": { "app": "db" } }), json!({}), json!({}));
    let no_selector = budget(Value::Null, json!({}), json!({}));
    assert_eq!(check_eviction(&pod("Running", true), &[&other, &no_selector], now()), EvictionDecision::Allowed);
    let match_all = budget(json!({}), json!({}), json!({ "disruptionsAllowed": 0 }));
    assert_eq!(denial(check_eviction(&pod("Running", true), &[&match_all], now())).0, 429);
    assert_eq!(denial(check_eviction(&pod("Running", true), &[&match_all, &none], now())).0, 500);
}

#[test]
fn evictions_consume_budget_until_exhausted() {
    let other = budget(json!({ "matchLabels": { "app": "db" } }), json!({}), json!({}));
    let EvictionDecision::ConsumesBudget(1, status) =
        check_eviction(&pod("Running", true), &[&other, &web(json!({}))], now())
    else {
        panic!()
    };
    assert_eq!((status.disruptions_allowed, status.disrupted_pods.unwrap()["web-1"].0), (Some(0), now()));
    let condition = &status.conditions.unwrap()[0];
    assert_eq!((condition.status.as_str(), condition.reason.as_str()), ("False", "InsufficientPods"));

    let spent = json!({ "disruptionsAllowed": 0, "currentHealthy": 2 });
    assert_eq!(
        denial(check_eviction(&pod("Running", true), &[&web(spent)], now())),
        (429, "The disruption budget pdb needs 2 healthy pods and has 2 currently".to_owned())
    );

    let unseen = json!({ "observedGeneration": 0 });
    assert_eq!(
        denial(check_eviction(&pod("Running", true), &[&web(unseen)], now())),
        (429, "The disruption budget pdb is still being processed by the server.".to_owned())
    );

    let failed = json!({ "disruptionsAllowed": 0, "conditions": [{
        "type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": "no scale", "lastTransitionTime": "2026-01-01T00:00:00Z",
    }] });
    let message = denial(check_eviction(&pod("Running", true), &[&web(failed)], now())).1;
    assert!(message.ends_with("because it failed sync: no scale"), "{message}");
}

#[test]
fn unready_pods_follow_unhealthy_eviction_policy() {
    let unhealthy = pod("Running", false);
    let disrupted = |policy: &str, healthy: i32| {
        let selector = json!({ "matchLabels": { "app": "web" } });
        let status = json!({ "disruptionsAllowed": 0, "currentHealthy": healthy });
        check_eviction(&unhealthy, &[&budget(selector, json!({ "unhealthyPodEvictionPolicy": policy }), status)], now())
    };
    assert_eq!(disrupted("IfHealthyBudget", 2), EvictionDecision::AllowedAtRevision);
    assert_eq!(denial(disrupted("IfHealthyBudget", 1)).0, 429);
    assert_eq!(disrupted("AlwaysAllow", 1), EvictionDecision::AllowedAtRevision);
}
