//! Computes the replica proposal and status of each metric of an HPA.

use super::PodObject;
use super::adapter_metrics::MetricResponses;
use super::custom_metrics;
use super::query::QueryScope;
use super::replicas::{self, ReplicaRequest, ReplicaResult, Sample, Tolerance, UsageTarget};
use super::usage::{PodUsage, UsageSource};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource;
use raftsman_apimachinery::quantity::Quantity;

/// The state of the scale target that metrics are evaluated against.
pub(super) struct MetricInputs<'a> {
    pub pods: &'a [PodObject],
    pub usage: &'a dyn UsageSource,
    pub scope: &'a QueryScope<'a>,
    pub responses: &'a MetricResponses,
    /// The target's `spec.replicas`.
    pub current: i32,
    pub status_replicas: i32,
    pub tolerance: Tolerance,
    pub now: Timestamp,
}

/// The replica count that a metric proposes, with the metric's description and status.
pub(super) struct Proposal {
    pub replicas: i32,
    pub metric: String,
    pub status: MetricStatus,
}

/// A failed metric: the condition's reason and message, and the `summary` for the Event that covers all metrics.
pub(super) struct MetricError {
    pub reason: &'static str,
    pub message: String,
    pub summary: String,
}

/// Evaluates one metric.
///
/// # Errors
///
/// The metric is invalid or has no value.
pub(super) fn propose(inputs: &MetricInputs<'_>, spec: &MetricSpec) -> Result<Proposal, MetricError> {
    let kind = spec.type_.as_str();
    match (&spec.resource, &spec.container_resource) {
        (Some(source), _) if kind == "Resource" => {
            let (result, metric) =
                propose_for_resource(inputs, &source.name, None, &source.target).map_err(|message| MetricError {
                    reason: "FailedGetResourceMetric",
                    summary: format!("failed to get {} resource metric value: {message}", source.name),
                    message,
                })?;

            let current = value_status(&source.name, result);
            let resource = Some(ResourceMetricStatus { name: source.name.clone(), current });
            let status = MetricStatus { type_: kind.to_owned(), resource, ..MetricStatus::default() };
            Ok(Proposal { replicas: result.replicas, metric, status })
        }
        (_, Some(source)) if kind == "ContainerResource" => {
            let container = Some(source.container.as_str());
            let (result, metric) =
                propose_for_resource(inputs, &source.name, container, &source.target).map_err(|message| {
                    MetricError {
                        reason: "FailedGetContainerResourceMetric",
                        summary: format!("failed to get {} container metric value: {message}", source.container),
                        message,
                    }
                })?;

            let name = source.name.clone();
            let container = source.container.clone();
            let current = value_status(&source.name, result);
            let container_resource = Some(ContainerResourceMetricStatus { container, current, name });
            let status = MetricStatus { type_: kind.to_owned(), container_resource, ..MetricStatus::default() };
            Ok(Proposal { replicas: result.replicas, metric, status })
        }
        _ => custom_metrics::propose(inputs, spec).unwrap_or_else(|| {
            let message = format!("unknown metric source type {kind:?}");
            Err(MetricError { reason: "InvalidMetricSourceType", summary: message.clone(), message })
        }),
    }
}

fn propose_for_resource(
    inputs: &MetricInputs<'_>,
    name: &str,
    container: Option<&str>,
    target: &MetricTarget,
) -> Result<(ReplicaResult, String), String> {
    let value = |(object, _): &PodObject| {
        let used = inputs.usage.get(&object.meta.uid)?;
        Some(Sample { usage: milli_usage(&used, name, container)?, time: used.time, window: used.window })
    };
    let request = ReplicaRequest {
        pods: inputs.pods,
        value: &value,
        is_cpu: name == "cpu",
        current: inputs.current,
        tolerance: inputs.tolerance,
        now: inputs.now,
    };

    if let Some(average) = &target.average_value {
        let average = average.0.parse::<Quantity>().map_or(0, Quantity::milli_value);
        let result = replicas::result(&request, &UsageTarget::Average(average));
        let result = result.map_err(|message| format!("failed to get {name} usage: {message}"))?;
        return Ok((result, format!("{name} resource")));
    }

    let Some(percent) = target.average_utilization else {
        let message = "invalid resource metric source: neither an average utilization target nor an average value (usage) target was set";
        return Err(message.to_owned());
    };

    let requests = replicas::requests(inputs.pods, name, container);
    let result = requests.and_then(|requests| replicas::result(&request, &UsageTarget::Utilization(percent, requests)));
    let result = result.map_err(|message| format!("failed to get {name} utilization: {message}"))?;
    let source_type = if container.is_some() { "container resource" } else { "resource" };
    Ok((result, format!("{name} {source_type} utilization (percentage of request)")))
}

/// The usage of a pod or of one of its containers, in milli-units.
fn milli_usage(used: &PodUsage, resource: &str, container: Option<&str>) -> Option<i64> {
    let mut containers =
        used.containers.iter().filter(|entry| container.is_none_or(|only| entry.name == only)).peekable();
    containers.peek()?;
    let total: u128 = match resource {
        "cpu" => containers.map(|entry| u128::from(entry.cpu)).sum::<u128>().div_ceil(1_000_000),
        "memory" => containers.map(|entry| u128::from(entry.memory)).sum::<u128>() * 1000,
        _ => return None,
    };
    Some(i64::try_from(total).unwrap_or(i64::MAX))
}

fn value_status(resource: &str, result: ReplicaResult) -> MetricValueStatus {
    let average = if resource == "memory" {
        Quantity::from_bytes(result.average / 1000)
    } else {
        Quantity::from_millis(result.average)
    };
    MetricValueStatus {
        average_utilization: result.utilization,
        average_value: Some(resource::Quantity(average.to_string())),
        value: None,
    }
}
