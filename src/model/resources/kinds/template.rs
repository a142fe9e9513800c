//! Defaulting and validation of pod templates and selectors, shared by the workload kinds.
//!
//! Mirrors these files of Kubernetes:
//! - `pkg/apis/core/validation/validation.go`
//! - `pkg/apis/apps/validation/validation.go`
//! - `staging/src/k8s.io/apimachinery/pkg/apis/meta/v1/validation/validation.go`

use crate::kind::KindInfo;
use crate::kinds::pod;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, at_mut};
use serde_json::{Value, json};

/// The path of a kind's pod template, if it has one.
pub fn path(info: &KindInfo) -> Option<&'static str> {
    match (info.group, info.plural) {
        ("", "podtemplates") => Some("template"),
        ("batch", "cronjobs") => Some("spec.jobTemplate.spec.template"),
        ("", "replicationcontrollers")
        | ("batch", "jobs")
        | ("apps", "daemonsets" | "deployments" | "replicasets" | "statefulsets") => Some("spec.template"),
        _ => None,
    }
}

/// Applies defaults to `spec.template.spec`.
pub fn default_template(object: &mut Value) {
    if let Some(spec) = at_mut(object, "spec.template.spec") {
        pod::default_spec(spec);
    }
}

/// Returns the warnings for `spec.template`.
pub fn template_warnings(object: &Value) -> Vec<String> {
    let path = "spec.template.spec";
    let mut warnings = pod::annotation_warnings(object.at("spec.template"), "spec.template.metadata");
    warnings.extend(pod::spec_warnings(object.at(path), path));
    warnings
}

/// Returns the warnings for a workload whose pods are named after it.
pub fn workload_warnings(object: &Value) -> Vec<String> {
    let mut warnings: Vec<String> = name_warning(object, "Pod names and hostnames").into_iter().collect();
    warnings.extend(template_warnings(object));
    warnings
}

/// Warns if a new object's name is not a DNS label although host names are derived from it.
pub fn name_warning(object: &Value, used_in: &str) -> Option<String> {
    let errors = format::dns_label(object.text("metadata.name"));
    (object.int("metadata.generation") == Some(1) && !errors.is_empty()).then(|| {
        let errors = errors.join(" ");
        format!(
            "metadata.name: this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended: [{errors}]"
        )
    })
}

pub fn nonnegative(path: &str, number: Option<i32>) -> Vec<Cause> {
    match number {
        Some(number) if number < 0 => vec![Cause::invalid(path, number, "must be greater than or equal to 0")],
        _ => Vec::new(),
    }
}

/// Validates the template of long-running pods, which must match `selector`. `kind` is used in messages.
pub fn validate_template(template: &PodTemplateSpec, selector: Option<&Selector>, kind: &str) -> Vec<Cause> {
    let path = "spec.template";
    let mut causes = validate_pod_template(template, selector);
    let Some(spec) = &template.spec else {
        return causes;
    };

    if let Some(policy) = spec.restart_policy.as_deref()
        && matches!(policy, "Never" | "OnFailure")
    {
        causes.push(Cause::not_supported(format!("{path}.spec.restartPolicy"), policy, &["Always"]));
    }
    if spec.active_deadline_seconds.is_some() {
        let detail = format!("activeDeadlineSeconds in {kind} is not Supported");
        causes.push(Cause::forbidden(format!("{path}.spec.activeDeadlineSeconds"), detail));
    }

    causes
}

/// Whether a number or percentage is zero. Unset and malformed values count as zero.
pub fn is_zero(amount: &Option<IntOrString>) -> bool {
    match amount {
        None => true,
        Some(IntOrString::Int(number)) => *number == 0,
        Some(IntOrString::String(text)) => format::percent(text).or_else(|| text.parse().ok()).unwrap_or(0) == 0,
    }
}

/// Validates a non-negative number or percentage.
pub fn int_or_percent(amount: &Option<IntOrString>, path: &str) -> Vec<Cause> {
    match amount {
        Some(IntOrString::Int(number)) => nonnegative(path, Some(*number)),
        Some(IntOrString::String(text)) if format::percent(text).is_none() => {
            let detail = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')";
            vec![Cause::invalid(path, text.as_str(), detail)]
        }
        _ => Vec::new(),
    }
}

pub fn at_most_100_percent(amount: &Option<IntOrString>, path: &str) -> Vec<Cause> {
    match amount {
        Some(IntOrString::String(text)) if format::percent(text).is_some_and(|percent| percent > 100) => {
            vec![Cause::invalid(path, text.as_str(), "must not be greater than 100%")]
        }
        _ => Vec::new(),
    }
}

/// Validates a pod template, whose labels must match `selector`.
pub fn validate_pod_template(template: &PodTemplateSpec, selector: Option<&Selector>) -> Vec<Cause> {
    let labels = template.metadata.as_ref().and_then(|metadata| metadata.labels.as_ref());

    let mut causes = Vec::new();
    if selector.is_some_and(|selector| !selector.matches(|key| labels?.get(key).map(String::as_str))) {
        let labels = json!(labels.cloned().unwrap_or_default());
        let detail = "`selector` does not match template `labels`";
        causes.push(Cause::invalid("spec.template.metadata.labels", labels, detail));
    }

    causes.extend(pod::validate_template(template, "spec.template"));
    causes
}

/// Validates a label selector.
pub fn label_selector(selector: &LabelSelector, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (key, value) in selector.match_labels.iter().flatten() {
        let at = format!("{path}.matchLabels");
        causes.extend(invalid_each(&at, key, format::qualified_name(key)));
        causes.extend(invalid_each(&at, value, format::label_value(value)));
    }

    for (index, requirement) in selector.match_expressions.iter().flatten().enumerate() {
        let at = format!("{path}.matchExpressions[{index}]");
        let values = requirement.values.as_deref().unwrap_or(&[]);
        match requirement.operator.as_str() {
            "In" | "NotIn" if values.is_empty() => causes
                .push(Cause::required(format!("{at}.values"), "must be specified when `operator` is 'In' or 'NotIn'")),
            "Exists" | "DoesNotExist" if !values.is_empty() => causes.push(Cause::forbidden(
                format!("{at}.values"),
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            )),
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => causes.push(Cause::invalid(format!("{at}.operator"), other, "not a valid selector operator")),
        }

        causes.extend(invalid_each(&format!("{at}.key"), &requirement.key, format::qualified_name(&requirement.key)));
        for (index, value) in values.iter().enumerate() {
            causes.extend(invalid_each(&format!("{at}.values[{index}]"), value, format::label_value(value)));
        }
    }

    causes
}

/// Parses and validates a workload's selector, which must not be empty. A missing selector matches nothing.
pub fn required_selector(selector: &LabelSelector) -> (Option<Selector>, Vec<Cause>) {
    let labels = selector.match_labels.as_ref().map_or(0, |map| map.len());
    let expressions = selector.match_expressions.as_ref().map_or(0, Vec::len);
    if labels + expressions == 0 {
        return (Some(Selector::nothing()), vec![Cause::required("spec.selector", "")]);
    }

    let causes = label_selector(selector, "spec.selector");
    if !causes.is_empty() {
        return (None, causes);
    }

    match Selector::from_label_selector(selector) {
        Ok(parsed) => (Some(parsed), causes),
        Err(error) => (None, vec![Cause::invalid("spec.selector", json!(selector), error)]),
    }
}
