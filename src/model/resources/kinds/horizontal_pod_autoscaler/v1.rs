//! `autoscaling/v1 HorizontalPodAutoscaler`, stored as `autoscaling/v2`. v1 has fields only for CPU utilization; the
//! other v2 fields round-trip through annotations.
//!
//! Mirrors these files of Kubernetes:
//! - `pkg/apis/autoscaling/v1/conversion.go`
//! - `pkg/apis/autoscaling/v1/defaults.go`

use super::HorizontalPodAutoscaler as Stored;
use super::annotations::{self, BEHAVIOR, CONDITIONS, CURRENT_METRICS, METRICS};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use k8s_openapi::api::autoscaling::{v1, v2};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, at_mut, remove, set, set_default};
use raftsman_decode::typed;
use serde_json::{Value, json};

pub struct HorizontalPodAutoscalerV1;

/// The annotations that carry parts of the spec, and of the status.
const SPEC_ANNOTATIONS: &[&str] = &[METRICS, BEHAVIOR];
const STATUS_ANNOTATIONS: &[&str] = &[CURRENT_METRICS, CONDITIONS];

/// Metric sources with their field paths as (v1, v2). `%` stands for `target` in a spec and `current` in a status.
const SOURCES: &[(&str, &[(&str, &str)])] = &[
    (
        "resource",
        &[("name", "name"), ("%AverageUtilization", "%.averageUtilization"), ("%AverageValue", "%.averageValue")],
    ),
    (
        "containerResource",
        &[
            ("name", "name"),
            ("container", "container"),
            ("%AverageUtilization", "%.averageUtilization"),
            ("%AverageValue", "%.averageValue"),
        ],
    ),
    ("pods", &[("metricName", "metric.name"), ("selector", "metric.selector"), ("%AverageValue", "%.averageValue")]),
    (
        "object",
        &[
            ("target", "describedObject"),
            ("metricName", "metric.name"),
            ("selector", "metric.selector"),
            ("%Value", "%.value"),
            ("averageValue", "%.averageValue"),
        ],
    ),
    (
        "external",
        &[
            ("metricName", "metric.name"),
            ("metricSelector", "metric.selector"),
            ("%Value", "%.value"),
            ("%AverageValue", "%.averageValue"),
        ],
    ),
];

/// The quantity that a v1 metric source has even if it is zero.
fn required_quantity(source: &str, role: &str) -> Option<String> {
    match (source, role) {
        ("object", _) | ("external", "current") => Some(format!("{role}Value")),
        ("pods", _) | (_, "current") => Some(format!("{role}AverageValue")),
        _ => None,
    }
}

/// Converts a metric to v1. `role` is `target` or `current`.
fn metric_to_v1(metric: &Value, role: &str) -> Value {
    let mut converted = json!({ "type": metric.text("type") });

    for (source, fields) in SOURCES.iter().filter(|(source, _)| metric.has(source)) {
        let mut v1_source = json!({});
        for (v1_path, v2_path) in *fields {
            let value = metric.at(source).at(&v2_path.replace('%', role));
            set(&mut v1_source, &v1_path.replace('%', role), value.clone());

            if matches!(*v1_path, "name" | "container" | "metricName") {
                set_default(&mut v1_source, v1_path, "");
            }
        }

        if *source == "object" {
            set_default(&mut v1_source, "target.kind", "");
            set_default(&mut v1_source, "target.name", "");
        }
        if let Some(field) = required_quantity(source, role) {
            set_default(&mut v1_source, &field, "0");
        }
        converted[*source] = v1_source;
    }

    converted
}

/// Converts a metric to v2. `role` is `target` or `current`.
fn metric_to_v2(metric: &Value, role: &str) -> Value {
    let mut converted = json!({ "type": metric.text("type") });

    for (source, fields) in SOURCES.iter().filter(|(source, _)| metric.has(source)) {
        let mut v2_source = json!({});
        for (v1_path, v2_path) in *fields {
            let value = metric.at(source).at(&v1_path.replace('%', role));
            set(&mut v2_source, &v2_path.replace('%', role), value.clone());
        }

        if role == "target" {
            set_target_type(source, &mut v2_source);
        }
        converted[*source] = v2_source;
    }

    converted
}

/// v1 has no target type: it follows from the values that are set.
fn set_target_type(source: &str, v2_source: &mut Value) {
    let target_type = match source {
        "object" if !v2_source.has("target.averageValue") => "Value",
        "external" if v2_source.has("target.value") => "Value",
        _ if v2_source.has("target.averageUtilization") => "Utilization",
        _ => "AverageValue",
    };
    set(v2_source, "target.type", target_type);

    if target_type == "AverageValue" && v2_source.text("target.value") == "0" {
        remove(v2_source, "target.value");
    }
}

/// Whether the metric is CPU utilization relative to requests, the only one with a v1 field.
fn is_cpu_utilization(metric: &Value, role: &str) -> bool {
    let resource = metric.at("resource");
    metric.text("type") == "Resource" && resource.text("name") == "cpu" && resource.at(role).has("averageUtilization")
}

fn cpu_metric(role: &str, percent: Value) -> Value {
    let mut metric = json!({ "type": "Resource", "resource": { "name": "cpu" } });
    metric["resource"][role] = json!({ "averageUtilization": percent });
    if role == "target" {
        metric["resource"][role]["type"] = "Utilization".into();
    }
    metric
}

/// Changes the case of the first letter of every key: upstream capitalizes them in the behavior annotation.
fn recase_keys(value: Value, case: fn(&char) -> char) -> Value {
    let name = |name: String| name.chars().take(1).map(|first| case(&first)).chain(name.chars().skip(1)).collect();
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(field, value)| (name(field), recase_keys(value, case)))
            .collect::<serde_json::Map<String, Value>>()
            .into(),
        Value::Array(all) => all.into_iter().map(|entry| recase_keys(entry, case)).collect(),
        other => other,
    }
}

/// The behavior as Go writes its internal type: capitalized, and with a null for each unset field.
fn behavior_to_v1(behavior: Value) -> Value {
    let mut behavior = recase_keys(behavior, char::to_ascii_uppercase);

    for direction in ["ScaleUp", "ScaleDown"] {
        if let Some(rules) = at_mut(&mut behavior, direction).and_then(Value::as_object_mut) {
            for field in ["StabilizationWindowSeconds", "SelectPolicy", "Policies", "Tolerance"] {
                rules.entry(field).or_insert(Value::Null);
            }
        }
    }

    behavior
}

/// The conditions with the fields that Go writes even if they are unset.
fn conditions_to_v1(conditions: &[Value]) -> Vec<Value> {
    let convert = |condition: &Value| {
        let mut converted = json!({ "type": "", "status": "", "lastTransitionTime": null });
        for (field, value) in condition.as_object().into_iter().flatten() {
            converted[field] = value.clone();
        }

        converted
    };

    conditions.iter().map(convert).collect()
}

fn to_v2(object: &impl serde::Serialize) -> Result<v2::HorizontalPodAutoscaler, Vec<Cause>> {
    typed(&HorizontalPodAutoscalerV1::to_stored(json!(object)))
}

impl Kind for HorizontalPodAutoscalerV1 {
    type Object = v1::HorizontalPodAutoscaler;

    const INFO: KindInfo = KindInfo { version: "v1", ..Stored::INFO };

    const COLUMNS: &'static [Column] = Stored::COLUMNS;

    const STORED_AS: Option<[&'static str; 3]> = Some(["autoscaling", "v2", "horizontalpodautoscalers"]);

    fn to_stored(mut object: Value) -> Value {
        // A delete marks the stored object. Converting that again would replace its metrics with the default.
        if object.text("apiVersion") == "autoscaling/v2" {
            return object;
        }

        let other_metrics = annotations::read_list(&object, METRICS).unwrap_or_default();
        let mut metrics: Vec<Value> = other_metrics.iter().map(|metric| metric_to_v2(metric, "target")).collect();
        let target_percent = remove(&mut object, "spec.targetCPUUtilizationPercentage");
        metrics.extend(target_percent.map(|percent| cpu_metric("target", percent)));
        set(&mut object, "spec.metrics", metrics);

        let behavior = annotations::read(&object, BEHAVIOR).map(|rules| recase_keys(rules, char::to_ascii_lowercase));
        if let Some(behavior) = behavior.filter(|rules| rules.map("scaleUp").or(rules.map("scaleDown")).is_some()) {
            set(&mut object, "spec.behavior", behavior);
        }

        let current_percent = remove(&mut object, "status.currentCPUUtilizationPercentage");
        let current_metrics: Vec<Value> = match annotations::read_list(&object, CURRENT_METRICS) {
            Some(metrics) => metrics.iter().map(|metric| metric_to_v2(metric, "current")).collect(),
            None => current_percent.map(|percent| cpu_metric("current", percent)).into_iter().collect(),
        };
        if !current_metrics.is_empty() {
            set(&mut object, "status.currentMetrics", current_metrics);
        }

        if let Some(conditions) = annotations::read_list(&object, CONDITIONS) {
            set(&mut object, "status.conditions", conditions);
        }

        set(&mut object, "apiVersion", "autoscaling/v2");
        Stored::default(&mut object);
        object
    }

    fn from_stored(mut object: Value) -> Value {
        let metrics = remove(&mut object, "spec.metrics").unwrap_or_default();
        let metrics = metrics.as_array().map(Vec::as_slice).unwrap_or_default();
        if let Some(cpu) = metrics.iter().find(|entry| is_cpu_utilization(entry, "target")) {
            let percent = cpu.at("resource.target.averageUtilization").clone();
            set(&mut object, "spec.targetCPUUtilizationPercentage", percent);
        }
        let others = metrics
            .iter()
            .filter(|entry| !is_cpu_utilization(entry, "target"))
            .map(|entry| metric_to_v1(entry, "target"));
        let others: Vec<Value> = others.collect();
        let current_metrics = remove(&mut object, "status.currentMetrics").unwrap_or_default();
        let current_metrics = current_metrics.as_array().map(Vec::as_slice).unwrap_or_default();
        if let Some(cpu) = current_metrics.iter().rfind(|entry| is_cpu_utilization(entry, "current")) {
            let percent = cpu.at("resource.current.averageUtilization").clone();
            set(&mut object, "status.currentCPUUtilizationPercentage", percent);
        }
        let current_metrics: Vec<Value> = current_metrics.iter().map(|entry| metric_to_v1(entry, "current")).collect();
        let conditions = conditions_to_v1(object.list("status.conditions"));
        remove(&mut object, "status.conditions");

        annotations::remove_all(&mut object);
        for (name, items) in [(METRICS, others), (CURRENT_METRICS, current_metrics), (CONDITIONS, conditions)] {
            if !items.is_empty() {
                annotations::write(&mut object, name, &items.into());
            }
        }
        if let Some(behavior) = remove(&mut object, "spec.behavior") {
            annotations::write(&mut object, BEHAVIOR, &behavior_to_v1(behavior));
        }

        set_default(&mut object, "status.currentReplicas", 0);
        set(&mut object, "apiVersion", "autoscaling/v1");
        object
    }

    /// As upstream, a write is converted and converted back before its manager is recorded.
    fn default(object: &mut Value) {
        *object = Self::from_stored(Self::to_stored(object.take()));
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({ "currentReplicas": 0, "desiredReplicas": 0 }));
        annotations::remove_named(object, STATUS_ANNOTATIONS);
    }

    fn prepare_update(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
        let preserved = if subresource == Some(Subresource::Status) { SPEC_ANNOTATIONS } else { STATUS_ANNOTATIONS };

        annotations::restore(object, old, preserved);
    }

    fn validate(object: &v1::HorizontalPodAutoscaler) -> Vec<Cause> {
        to_v2(object).map_or_else(|causes| causes, |object| Stored::validate(&object))
    }

    fn validate_update(
        new: &v1::HorizontalPodAutoscaler,
        old: &v1::HorizontalPodAutoscaler,
        subresource: Option<Subresource>,
    ) -> Vec<Cause> {
        match (to_v2(new), to_v2(old)) {
            (Ok(new), Ok(old)) => Stored::validate_update(&new, &old, subresource),
            (Err(causes), _) | (_, Err(causes)) => causes,
        }
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        Stored::cells(&Self::to_stored(object.clone()), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apimachinery::meta;

    #[test]
    fn v2_fields_round_trip_through_v1() {
        let metrics = json!([
            { "type": "Resource", "resource": { "name": "memory", "target": { "type": "AverageValue", "averageValue": "1Gi" } } },
            { "type": "Resource", "resource": { "name": "cpu", "target": { "type": "Utilization", "averageUtilization": 50 } } },
        ]);
        let mut stored = json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": { "name": "h" },
            "spec": {
                "scaleTargetRef": { "kind": "ReplicationController", "name": "w" }, "maxReplicas": 3, "metrics": metrics,
                "behavior": { "scaleDown": { "selectPolicy": "Disabled" } },
            },
            "status": {
                "currentReplicas": 1, "desiredReplicas": 1, "conditions": [{ "type": "AbleToScale", "status": "True", "lastTransitionTime": null }],
                "currentMetrics": [{ "type": "Resource", "resource": { "name": "cpu", "current": { "averageUtilization": 7, "averageValue": "7m" } } }],
            },
        });
        Stored::default(&mut stored);
        let as_v1 = HorizontalPodAutoscalerV1::from_stored(stored.clone());
        assert_eq!(as_v1.int("spec.targetCPUUtilizationPercentage"), Some(50));
        assert_eq!(as_v1.int("status.currentCPUUtilizationPercentage"), Some(7));

        let others = r#"[{"type":"Resource","resource":{"name":"memory","targetAverageValue":"1Gi"}}]"#;
        assert_eq!(meta::annotation(&as_v1, METRICS), Some(others));

        let scale_down =
            r#""ScaleDown":{"StabilizationWindowSeconds":null,"SelectPolicy":"Disabled","Policies":[{"Type""#;
        assert!(meta::annotation(&as_v1, BEHAVIOR).unwrap().contains(scale_down));

        assert_eq!(HorizontalPodAutoscalerV1::to_stored(as_v1), stored);
    }
}
