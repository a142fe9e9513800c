//! The Targets column of `kubectl get hpa`.
//!
//! Mirrors Kubernetes' `pkg/printers/internalversion/printers.go`.

use crate::kinds::columns::NONE;
use raftsman_apimachinery::value::At;
use serde_json::Value;

const MAX_PRINTED_METRICS: usize = 2;

/// Formats the metrics as `current/target`.
pub(super) fn format_targets(specs: &[Value], statuses: &[Value]) -> String {
    if specs.is_empty() {
        return NONE.to_owned();
    }
    let none = Value::Null;
    let all = specs.iter().enumerate().map(|(index, spec)| format_target(spec, statuses.get(index).unwrap_or(&none)));
    let printed = all.take(MAX_PRINTED_METRICS).collect::<Vec<_>>().join(", ");
    match specs.len().saturating_sub(MAX_PRINTED_METRICS) {
        0 => printed,
        more => format!("{printed} + {more} more..."),
    }
}

fn format_target(spec: &Value, status: &Value) -> String {
    let (source, by_resource) = match spec.text("type") {
        "External" => ("external", false),
        "Pods" => ("pods", false),
        "Object" => ("object", false),
        "Resource" => ("resource", true),
        "ContainerResource" => ("containerResource", true),
        _ => return "<unknown type>".to_owned(),
    };

    let spec = spec.at(source);
    let current = status.at(source).at("current");
    let or_unknown = |text: &str| if text.is_empty() { "<unknown>".to_owned() } else { text.to_owned() };
    let average = spec.text("target.averageValue");

    if by_resource {
        let name = spec.text("name");
        if !average.is_empty() {
            return format!("{name}: {}/{average}", or_unknown(current.text("averageValue")));
        }

        let percent = |value: Option<i64>, placeholder: &str| {
            value.map_or_else(|| placeholder.to_owned(), |value| format!("{value}%"))
        };
        let actual = current.int("averageUtilization");
        let desired = spec.int("target.averageUtilization");
        return format!("{name}: {}/{}", percent(actual, "<unknown>"), percent(desired, "<auto>"));
    }

    match (average, source) {
        ("", _) => format!("{}/{}", or_unknown(current.text("value")), spec.text("target.value")),
        (average, "pods") => format!("{}/{average}", or_unknown(current.text("averageValue"))),
        (average, _) => format!("{}/{average} (avg)", or_unknown(current.text("averageValue"))),
    }
}
