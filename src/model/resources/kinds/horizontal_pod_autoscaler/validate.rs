//! HorizontalPodAutoscaler validation.
//!
//! Mirrors Kubernetes' `pkg/apis/autoscaling/validation/validation.go`.

use crate::kinds::pod;
use crate::kinds::template::nonnegative;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricSource, CrossVersionObjectReference, ExternalMetricSource, HPAScalingRules,
    HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus, MetricIdentifier, MetricSpec, MetricTarget,
    ObjectMetricSource, PodsMetricSource,
};
use k8s_openapi::apimachinery::pkg::api::resource;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use serde_json::json;

const MAX_STABILIZATION_WINDOW_SECONDS: i32 = 3600;
const MAX_PERIOD_SECONDS: i32 = 1800;
const SOURCES: &[&str] = &["ContainerResource", "External", "Object", "Pods", "Resource"];

pub(super) fn status(status: &HorizontalPodAutoscalerStatus) -> Vec<Cause> {
    let mut causes = nonnegative("status.currentReplicas", status.current_replicas);
    causes.extend(nonnegative("status.desiredReplicas", Some(status.desired_replicas)));
    causes
}

pub(super) fn spec(spec: &HorizontalPodAutoscalerSpec) -> Vec<Cause> {
    let mut causes = Vec::new();

    let min = spec.min_replicas;
    let max = spec.max_replicas;
    if let Some(min) = min.filter(|min| *min < 1) {
        causes.push(Cause::invalid("spec.minReplicas", min, "must be greater than or equal to 1"));
    }
    match max {
        0 => causes.push(Cause::required("spec.maxReplicas", "must be set and greater than 0")),
        max if max < 0 => {
            causes.push(Cause::invalid("spec.maxReplicas", max, "must be greater than or equal to 1"));
        }
        _ => {}
    }
    if min.is_some_and(|min| max < min) {
        causes.push(Cause::invalid("spec.maxReplicas", max, "must be greater than or equal to `minReplicas`"));
    }

    let is_core_kind = spec.scale_target_ref.kind == "ReplicationController";
    let group = if is_core_kind { ApiGroup::Optional } else { ApiGroup::Required };
    causes.extend(validate_reference(&spec.scale_target_ref, "spec.scaleTargetRef", group));

    for (index, metric) in spec.metrics.iter().flatten().enumerate() {
        causes.extend(validate_metric(metric, &format!("spec.metrics[{index}]")));
    }
    let has_podless_metric =
        spec.metrics.iter().flatten().any(|metric| matches!(metric.type_.as_str(), "Object" | "External"));
    if min == Some(0) && !has_podless_metric {
        causes.push(Cause::forbidden("spec.metrics", "scaling to zero needs an Object or External metric"));
    }

    if let Some(behavior) = &spec.behavior {
        causes.extend(validate_scaling_rules(behavior.scale_up.as_ref(), "spec.behavior.scaleUp"));
        causes.extend(validate_scaling_rules(behavior.scale_down.as_ref(), "spec.behavior.scaleDown"));
    }

    causes
}

/// Whether the `apiVersion` of a reference must name a group, which excludes core kinds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ApiGroup {
    Required,
    Optional,
}

fn validate_reference(reference: &CrossVersionObjectReference, path: &str, group: ApiGroup) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, value) in [("kind", &reference.kind), ("name", &reference.name)] {
        let at = format!("{path}.{field}");
        if value.is_empty() {
            causes.push(Cause::required(at, ""));
        } else {
            causes.extend(invalid_each(&at, value, format::path_segment(value)));
        }
    }

    let version = reference.api_version.as_deref().unwrap_or("");
    let has_group = version.split_once('/').is_some_and(|(name, _)| !name.is_empty());
    let detail = match version.matches('/').count() {
        0 | 1 if !has_group && group == ApiGroup::Required => "apiVersion must specify API group".to_owned(),
        0 | 1 => return causes,
        _ => format!("unexpected GroupVersion string: {version}"),
    };

    causes.push(Cause::invalid(format!("{path}.apiVersion"), version, detail));
    causes
}

fn validate_metric(metric: &MetricSpec, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();

    let kind = metric.type_.as_str();
    if kind.is_empty() {
        causes.push(Cause::required(format!("{path}.type"), "must specify a metric source type"));
    }
    if !SOURCES.contains(&kind) {
        causes.push(Cause::not_supported(format!("{path}.type"), kind, SOURCES));
    }

    causes.extend(validate_first_source(metric, path));

    let sources = [
        ("object", "Object", metric.object.is_some()),
        ("external", "External", metric.external.is_some()),
        ("pods", "Pods", metric.pods.is_some()),
        ("resource", "Resource", metric.resource.is_some()),
        ("containerResource", "ContainerResource", metric.container_resource.is_some()),
    ];

    let has_one_source = sources.iter().filter(|(_, _, is_set)| *is_set).count() == 1;
    for (field, source_type, is_set) in sources {
        if source_type == kind && !is_set {
            let detail = "must populate information for the given metric source";
            causes.push(Cause::required(format!("{path}.{field}"), detail));
        } else if source_type != kind && is_set && !has_one_source {
            let detail = "must populate the given metric source only";
            causes.push(Cause::forbidden(format!("{path}.{field}"), detail));
        }
    }

    causes
}

/// If several sources are set, only the first is validated.
fn validate_first_source(metric: &MetricSpec, path: &str) -> Vec<Cause> {
    if let Some(source) = &metric.object {
        validate_object_source(source, &format!("{path}.object"))
    } else if let Some(source) = &metric.external {
        validate_external_source(source, &format!("{path}.external"))
    } else if let Some(source) = &metric.pods {
        validate_pods_source(source, &format!("{path}.pods"))
    } else if let Some(source) = &metric.resource {
        validate_resource(&source.name, &source.target, &format!("{path}.resource"))
    } else if let Some(source) = &metric.container_resource {
        validate_container_source(source, &format!("{path}.containerResource"))
    } else {
        Vec::new()
    }
}

fn validate_object_source(source: &ObjectMetricSource, path: &str) -> Vec<Cause> {
    let mut causes =
        validate_reference(&source.described_object, &format!("{path}.describedObject"), ApiGroup::Optional);
    causes.extend(validate_identifier(&source.metric, path));
    causes.extend(validate_target(&source.target, path));
    causes.extend(require_value_or_average(&source.target, path, "must set either a target value or averageValue"));

    causes
}

fn validate_external_source(source: &ExternalMetricSource, path: &str) -> Vec<Cause> {
    let mut causes = validate_identifier(&source.metric, path);
    causes.extend(validate_target(&source.target, path));

    let detail = "must set either a target value for metric or a per-pod target";
    causes.extend(require_value_or_average(&source.target, path, detail));
    if source.target.value.is_some() && source.target.average_value.is_some() {
        let detail = "may not set both a target value for metric and a per-pod target";
        causes.push(Cause::forbidden(format!("{path}.target.value"), detail));
    }

    causes
}

fn validate_pods_source(source: &PodsMetricSource, path: &str) -> Vec<Cause> {
    let mut causes = validate_identifier(&source.metric, path);
    causes.extend(validate_target(&source.target, path));

    if source.target.average_value.is_none() {
        let detail = "must specify a positive target averageValue";
        causes.push(Cause::required(format!("{path}.target.averageValue"), detail));
    }

    causes
}

fn validate_container_source(source: &ContainerResourceMetricSource, path: &str) -> Vec<Cause> {
    let mut causes = validate_resource(&source.name, &source.target, path);

    if !source.name.is_empty() {
        causes.extend(pod::resource_name(&source.name, &format!("{path}.name")));
    }

    if source.container.is_empty() {
        causes.push(Cause::required(format!("{path}.container"), "must specify a container"));
    } else {
        let errors = format::dns_label(&source.container);
        causes.extend(invalid_each(&format!("{path}.container"), &source.container, errors));
    }

    causes
}

fn validate_identifier(metric: &MetricIdentifier, path: &str) -> Vec<Cause> {
    let at = format!("{path}.metric.name");
    if metric.name.is_empty() {
        return vec![Cause::required(at, "must specify a metric name")];
    }
    invalid_each(&at, &metric.name, format::path_segment(&metric.name))
}

fn require_value_or_average(target: &MetricTarget, path: &str, detail: &str) -> Option<Cause> {
    let none = target.value.is_none() && target.average_value.is_none();
    none.then(|| Cause::required(format!("{path}.target.averageValue"), detail))
}

fn validate_resource(name: &str, metric_target: &MetricTarget, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if name.is_empty() {
        causes.push(Cause::required(format!("{path}.name"), "must specify a resource name"));
    }

    causes.extend(validate_target(metric_target, path));
    match (metric_target.average_utilization, &metric_target.average_value) {
        (None, None) => {
            let detail = "must set either a target raw value or a target utilization";
            causes.push(Cause::required(format!("{path}.target.averageUtilization"), detail));
        }
        (Some(_), Some(_)) => {
            let detail = "may not set both a target raw value and a target utilization";
            causes.push(Cause::forbidden(format!("{path}.target.averageValue"), detail));
        }
        _ => {}
    }

    causes
}

fn validate_target(target: &MetricTarget, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let kind = target.type_.as_str();
    if kind.is_empty() {
        causes.push(Cause::required(format!("{path}.target.type"), "must specify a metric target type"));
    }
    if !matches!(kind, "Utilization" | "Value" | "AverageValue") {
        let detail = "must be either Utilization, Value, or AverageValue";
        causes.push(Cause::invalid(format!("{path}.target.type"), kind, detail));
    }

    for (field, amount) in [("value", &target.value), ("averageValue", &target.average_value)] {
        if let Some(amount) = amount.as_ref().filter(|amount| !is_positive(amount)) {
            causes.push(Cause::invalid(format!("{path}.target.{field}"), amount.0.as_str(), "must be positive"));
        }
    }
    if let Some(percent) = target.average_utilization.filter(|percent| *percent < 1) {
        causes.push(Cause::invalid(format!("{path}.target.averageUtilization"), percent, "must be greater than 0"));
    }

    causes
}

fn amount(quantity: &resource::Quantity) -> Quantity {
    quantity.0.parse().unwrap_or_default()
}

fn is_positive(quantity: &resource::Quantity) -> bool {
    let amount = amount(quantity);
    !amount.is_zero() && !amount.is_negative()
}

fn validate_scaling_rules(rules: Option<&HPAScalingRules>, path: &str) -> Vec<Cause> {
    let Some(rules) = rules else {
        return Vec::new();
    };

    let mut causes = Vec::new();
    let at = format!("{path}.stabilizationWindowSeconds");
    match rules.stabilization_window_seconds {
        Some(window) if window < 0 => causes.push(Cause::invalid(at, window, "must be greater than or equal to zero")),
        Some(window) if window > MAX_STABILIZATION_WINDOW_SECONDS => {
            causes.push(Cause::invalid(
                at,
                window,
                format!("must be less than or equal to {MAX_STABILIZATION_WINDOW_SECONDS}"),
            ));
        }
        _ => {}
    }

    if let Some(select) = rules.select_policy.as_deref()
        && !matches!(select, "Max" | "Min" | "Disabled")
    {
        causes.push(Cause::not_supported(format!("{path}.selectPolicy"), select, &["Disabled", "Max", "Min"]));
    }

    let policies = rules.policies.as_deref().unwrap_or_default();
    if policies.is_empty() {
        causes.push(Cause::required(format!("{path}.policies"), "must specify at least one Policy"));
    }
    for (index, policy) in policies.iter().enumerate() {
        let at = format!("{path}.policies[{index}]");
        if !matches!(policy.type_.as_str(), "Pods" | "Percent") {
            causes.push(Cause::not_supported(format!("{at}.type"), &policy.type_, &["Percent", "Pods"]));
        }
        if policy.value <= 0 {
            causes.push(Cause::invalid(format!("{at}.value"), policy.value, "must be greater than zero"));
        }

        let period = policy.period_seconds;
        if period <= 0 {
            causes.push(Cause::invalid(format!("{at}.periodSeconds"), period, "must be greater than zero"));
        } else if period > MAX_PERIOD_SECONDS {
            let detail = format!("must be less than or equal to {MAX_PERIOD_SECONDS}");
            causes.push(Cause::invalid(format!("{at}.periodSeconds"), period, detail));
        }
    }

    if let Some(tolerance) = rules.tolerance.as_ref().filter(|tolerance| amount(tolerance).is_negative()) {
        let detail = "must be greater than or equal to 0";
        causes.push(Cause::invalid(format!("{path}.tolerance"), json!(tolerance), detail));
    }

    causes
}
