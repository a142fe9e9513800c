//! Checks whether PodDisruptionBudgets allow a node to be killed. Pure.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_api::pod::is_ready;
use raftsman_apimachinery::selector::Selector;

pub fn covers(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| Selector::from_label_selector(spec.selector.as_ref()?).ok());
    let labels = pod.metadata.labels.as_ref();

    pod.metadata.namespace == budget.metadata.namespace
        && selector.is_some_and(|selector| selector.matches(|key| labels?.get(key).map(String::as_str)))
}

/// As in an eviction, a pod that is not ready is no further disruption while enough others are.
fn counts_against(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let healthy = budget.status.as_ref().and_then(|status| status.current_healthy.zip(status.desired_healthy));
    let is_met = healthy.is_some_and(|(current, desired)| desired > 0 && current >= desired);

    covers(budget, pod) && (is_ready(pod) || !is_met)
}

/// Why these pods may not all be disrupted at once; `None` if they may.
pub fn violation(pods: &[&Pod], budgets: &[PodDisruptionBudget]) -> Option<String> {
    budgets.iter().find_map(|budget| {
        let count = pods.iter().filter(|pod| counts_against(budget, pod)).count();
        let allowed = budget.status.as_ref().and_then(|status| status.disruptions_allowed).unwrap_or(0);
        let name = budget.metadata.name.as_deref().unwrap_or_default();
        let requested = i32::try_from(count).unwrap_or(i32::MAX);
        (requested > allowed).then(|| {
            format!("disruption budget {name:?} allows {allowed} disruptions, but {count} of its pods would be lost")
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn read<T: serde::de::DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn reports_violation_when_budget_is_exceeded() {
        let pod = |namespace: &str, app: &str| -> Pod {
            read(json!({
                "metadata": { "namespace": namespace, "labels": { "app": app } },
                "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] },
            }))
        };
        let budget = |allowed: i32| -> PodDisruptionBudget {
            read(json!({
                "metadata": { "namespace": "a", "name": "web" },
                "spec": { "selector": { "matchLabels": { "app": "web" } } },
                "status": { "disruptionsAllowed": allowed, "currentHealthy": 3, "desiredHealthy": 2, "expectedPods": 3 },
            }))
        };
        let one = pod("a", "web");
        let two = pod("a", "web");
        let elsewhere = pod("b", "web");
        let other = pod("a", "db");
        assert_eq!(violation(&[&one, &elsewhere, &other], &[budget(1)]), None);
        assert!(violation(&[&one, &two], &[budget(1)]).unwrap().contains("\"web\" allows 1"));
        assert_eq!(violation(&[&elsewhere, &other], &[budget(0)]), None);

        let unready = Pod { status: None, ..one };
        assert_eq!(violation(&[&unready], &[budget(0)]), None);

        let mut unmet = budget(0);
        unmet.status.as_mut().unwrap().current_healthy = Some(1);
        assert!(violation(&[&unready], &[unmet]).is_some());
    }
}
