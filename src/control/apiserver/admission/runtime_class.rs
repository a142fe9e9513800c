//! The `RuntimeClass` plugin: applies the class's overhead and scheduling constraints to a pod.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/runtimeclass/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Reads};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, set};
use raftsman_state::{Key, Resource, View};
use serde_json::{Map, Value};

pub(super) struct RuntimeClass;

const RESOURCE: &str = "node.k8s.io/runtimeclasses";

impl AdmissionPlugin for RuntimeClass {
    fn name(&self) -> &'static str {
        "RuntimeClass"
    }

    fn reads(&self) -> Reads {
        Reads::resources(&[RESOURCE])
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        if !review.creates("pods") {
            return Ok(());
        }
        let name = review.object.text("spec.runtimeClassName");
        let applied = match find_class(review.context.view, name) {
            None if !name.is_empty() => Err(format!("pod rejected: RuntimeClass {name:?} not found")),
            class => apply(review.object, &class.unwrap_or_default()),
        };
        applied.map_err(|reason| Status::forbidden("", "pods", &review.target.name, &reason).into())
    }

    fn validate(&self, review: &AdmissionContext<'_>, _effects: &mut Effects) -> Result<(), PlanError> {
        if !review.creates("pods") || !review.object.has("spec.overhead") {
            return Ok(());
        }

        let class = find_class(review.context.view, review.object.text("spec.runtimeClassName"));
        if class.is_some_and(|class| class.has("overhead.podFixed")) {
            return Ok(());
        }

        let reason = "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead";
        Err(Status::forbidden("", "pods", &review.target.name, reason).into())
    }
}

fn find_class(view: &View, name: &str) -> Option<Value> {
    let object = view.get(&Key::new(&Resource::from(RESOURCE), "", name))?;
    serde_json::from_slice(&object.json()).ok()
}

/// Applies a class to a pod. Fails if the pod conflicts with the class.
fn apply(pod: &mut Value, class: &Value) -> Result<(), String> {
    let overhead = class.at("overhead.podFixed");
    let class_overhead = parse_quantities(overhead);
    let pod_overhead = parse_quantities(pod.at("spec.overhead"));
    if class_overhead.is_some() && class_overhead != pod_overhead {
        if pod_overhead.is_some() {
            return Err("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead".to_owned());
        }
        set(pod, "spec.overhead", overhead.clone());
    }

    let mut selector = pod.at("spec.nodeSelector").as_object().cloned().unwrap_or_default();
    for (key, value) in class.at("scheduling.nodeSelector").as_object().into_iter().flatten() {
        match selector.get(key) {
            Some(pod_value) if pod_value != value => {
                let class = value.as_str().unwrap_or("");
                let pod_value = pod_value.as_str().unwrap_or("");
                return Err(format!(
                    "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {class}; pod.spec.nodeSelector[{key}] = {pod_value}"
                ));
            }
            _ => selector.insert(key.clone(), value.clone()),
        };
    }
    if !selector.is_empty() {
        set(pod, "spec.nodeSelector", Value::Object(selector));
    }

    let class_tolerations = class.list("scheduling.tolerations");
    if !class_tolerations.is_empty() {
        let merged = merge_tolerations(&[pod.list("spec.tolerations"), class_tolerations].concat());
        set(pod, "spec.tolerations", merged);
    }

    Ok(())
}

/// Resources with parsed quantities, so that notation does not matter; `None` if there are none.
fn parse_quantities(resources: &Value) -> Option<Vec<(&str, Option<Quantity>)>> {
    let resources: &Map<String, Value> = resources.as_object().filter(|resources| !resources.is_empty())?;
    let amount = |value: &Value| value.as_str().and_then(|text| text.parse().ok());
    let mut all: Vec<_> = resources.iter().map(|(name, value)| (name.as_str(), amount(value))).collect();
    all.sort_by_key(|(name, _)| *name);
    Some(all)
}

/// Drops every toleration that another one covers.
fn merge_tolerations(all: &[Value]) -> Vec<Value> {
    let mut kept: Vec<Value> = Vec::new();
    for (index, toleration) in all.iter().enumerate() {
        let later = all.iter().skip(index + 1).filter(|other| *other != toleration);
        if !kept.iter().chain(later).any(|other| is_superset(other, toleration)) {
            kept.push(toleration.clone());
        }
    }
    kept
}

/// Whether `wide` tolerates everything that `narrow` does.
fn is_superset(wide: &Value, narrow: &Value) -> bool {
    let exists = |toleration: &Value| toleration.text("operator") == "Exists";
    let key = wide.text("key") == narrow.text("key") || wide.text("key").is_empty() && exists(wide);
    let effect = wide.text("effect").is_empty() || wide.text("effect") == narrow.text("effect");
    let long_enough = match (wide.int("tolerationSeconds"), narrow.int("tolerationSeconds")) {
        (Some(wide), Some(narrow)) => narrow <= wide,
        (Some(_), None) => false,
        (None, _) => true,
    };
    let value = exists(wide) || !exists(narrow) && narrow.text("value") == wide.text("value");
    key && effect && long_enough && value
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn applies_overhead_and_scheduling() {
        let class = json!({
            "overhead": { "podFixed": { "cpu": "10m", "memory": "1Mi" } },
            "scheduling": {
                "nodeSelector": { "vm": "yes" },
                "tolerations": [{ "key": "vm", "operator": "Exists" }, { "key": "x", "operator": "Exists" }],
            },
        });
        let own = json!({ "key": "vm", "operator": "Equal", "value": "a", "effect": "NoSchedule" });
        let mut pod = json!({ "spec": { "nodeSelector": { "disk": "ssd" }, "tolerations": [own] } });

        assert_eq!(apply(&mut pod, &class), Ok(()));
        let spec = json!({
            "overhead": { "cpu": "10m", "memory": "1Mi" },
            "nodeSelector": { "disk": "ssd", "vm": "yes" },
            "tolerations": [{ "key": "vm", "operator": "Exists" }, { "key": "x", "operator": "Exists" }],
        });
        assert_eq!(pod["spec"], spec);

        // An equivalent value is left as it is.
        pod["spec"]["overhead"]["cpu"] = json!("0.010");
        let before = pod.clone();
        assert_eq!(apply(&mut pod, &class), Ok(()));
        assert_eq!(pod, before);
    }

    #[test]
    fn rejects_pod_that_conflicts_with_class() {
        let class = json!({
            "overhead": { "podFixed": { "cpu": "10m" } }, "scheduling": { "nodeSelector": { "vm": "yes" } },
        });

        for (class, spec, reason) in [
            (&class, json!({ "overhead": { "cpu": "20m" } }), "doesn't match RuntimeClass's defined Overhead"),
            (
                &class,
                json!({ "nodeSelector": { "vm": "no" } }),
                "nodeSelector[vm] = yes; pod.spec.nodeSelector[vm] = no",
            ),
        ] {
            let result = apply(&mut json!({ "spec": spec }), class);
            assert!(result.as_ref().is_err_and(|error| error.ends_with(reason)), "{result:?}");
        }

        assert_eq!(apply(&mut json!({ "spec": {} }), &Value::Null), Ok(()));
    }

    #[test]
    fn merge_keeps_widest_tolerations() {
        let wide = json!({ "operator": "Exists" });
        let short = json!({ "key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5 });
        let long = json!({ "key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 9 });
        let other = json!({ "key": "b", "value": "c", "effect": "NoSchedule" });
        assert_eq!(merge_tolerations(&[short.clone(), long.clone(), other.clone()]), [long.clone(), other.clone()]);
        assert_eq!(merge_tolerations(&[other.clone(), other.clone()]), std::slice::from_ref(&other));
        assert_eq!(merge_tolerations(&[short, wide.clone(), other, long]), [wide]);
    }
}
