//! The annotations in which `autoscaling/v1` carries the fields that only v2 has. Their text is what Go's encoder
//! writes, because clients compare it.
//!
//! Mirrors Kubernetes' `pkg/apis/autoscaling/annotations.go`.

use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{at_mut, ensure, remove};
use serde_json::{Map, Value};

pub(super) const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
pub(super) const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
pub(super) const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
pub(super) const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";

/// Reserved, but never written.
const TOLERANCES: [&str; 2] =
    ["autoscaling.alpha.kubernetes.io/scale-down-tolerance", "autoscaling.alpha.kubernetes.io/scale-up-tolerance"];

/// One order that agrees with the field order of every Go type in these annotations.
const KEY_ORDER: &str = "type status lastTransitionTime reason message object pods resource containerResource external \
    target kind name apiVersion metricName metricSelector targetValue currentValue targetAverageUtilization \
    currentAverageUtilization targetAverageValue currentAverageValue selector averageValue container matchLabels \
    matchExpressions key operator values ScaleUp ScaleDown StabilizationWindowSeconds SelectPolicy Policies Tolerance \
    Type Value PeriodSeconds";

/// Parses an annotation. One that is not JSON is ignored.
pub(super) fn read(object: &Value, name: &str) -> Option<Value> {
    serde_json::from_str(meta::annotation(object, name)?).ok()
}

/// Parses an annotation that holds a list of objects. Any other content is ignored.
pub(super) fn read_list(object: &Value, name: &str) -> Option<Vec<Value>> {
    match read(object, name)? {
        Value::Array(items) if items.iter().all(Value::is_object) => Some(items),
        _ => None,
    }
}

pub(super) fn write(object: &mut Value, name: &str, value: &Value) {
    let text = encode(value).replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");

    if let Some(annotations) = ensure(object, "metadata.annotations") {
        annotations.insert(name.to_owned(), text.into());
    }
}

fn encode(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", items.iter().map(encode).collect::<Vec<_>>().join(",")),
        Value::Object(fields) => encode_fields(fields),
        scalar => scalar.to_string(),
    }
}

fn encode_fields(fields: &Map<String, Value>) -> String {
    let mut fields: Vec<(&String, &Value)> = fields.iter().collect();
    fields.sort_by_key(|(name, _)| KEY_ORDER.split(' ').position(|key| key == name.as_str()));

    let encode_field = |(name, value): (&String, &Value)| {
        // The keys of a Go map are sorted.
        let text = if name == "matchLabels" { value.to_string() } else { encode(value) };
        format!("{}:{text}", Value::from(name.as_str()))
    };

    format!("{{{}}}", fields.into_iter().map(encode_field).collect::<Vec<_>>().join(","))
}

/// Gives the named annotations the values that they have in `source`.
pub(super) fn restore(object: &mut Value, source: &Value, names: &[&str]) {
    remove_named(object, names);

    for name in names {
        if let Some(text) = meta::annotation(source, name)
            && let Some(annotations) = ensure(object, "metadata.annotations")
        {
            annotations.insert((*name).to_owned(), text.into());
        }
    }
}

pub(super) fn remove_all(object: &mut Value) {
    remove_named(object, &[METRICS, BEHAVIOR, CURRENT_METRICS, CONDITIONS]);
    remove_named(object, &TOLERANCES);
}

pub(super) fn remove_named(object: &mut Value, names: &[&str]) {
    let Some(annotations) = at_mut(object, "metadata.annotations").and_then(Value::as_object_mut) else { return };
    annotations.retain(|name, _| !names.contains(&name.as_str()));

    if annotations.is_empty() {
        remove(object, "metadata.annotations");
    }
}
