//! Computes the replica proposal and status of each metric of an HPA.
//!
//! Mirrors Kubernetes' `pkg/controller/podautoscaler/horizontal.go`.

use super::PodObject;
use super::adapter_metrics::MetricResponses;
use super::custom_metrics;
use super::error::{MetricError, ProposalError};
use super::query::QueryScope;
use super::replicas::{self, ReplicaRequest, ReplicaResult, Sample, Tolerance, UsageTarget};
use super::usage::{PodUsage, UsageSource};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricSource, ContainerResourceMetricStatus, MetricSpec, MetricStatus, MetricTarget,
    MetricValueStatus, ResourceMetricSource, ResourceMetricStatus,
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

/// Evaluates one metric.
pub(super) fn propose(inputs: &MetricInputs<'_>, spec: &MetricSpec) -> Result<Proposal, MetricError> {
    match (spec.type_.as_str(), &spec.resource, &spec.container_resource) {
        ("Resource", Some(resource), _) => propose_for_resource(inputs, resource)
            .map_err(|source| MetricError::Resource { resource: resource.name.clone(), source }),
        ("ContainerResource", _, Some(resource)) => propose_for_container(inputs, resource)
            .map_err(|source| MetricError::ContainerResource { container: resource.container.clone(), source }),
        _ => custom_metrics::propose(inputs, spec)
            .unwrap_or_else(|| Err(MetricError::UnknownType { source_type: spec.type_.clone() })),
    }
}

fn propose_for_resource(inputs: &MetricInputs<'_>, source: &ResourceMetricSource) -> Result<Proposal, ProposalError> {
    let (result, metric) = replicas_for_resource(inputs, &source.name, None, &source.target)?;

    let current = value_status(&source.name, result);
    let resource = Some(ResourceMetricStatus { name: source.name.clone(), current });
    let status = MetricStatus { type_: "Resource".to_owned(), resource, ..MetricStatus::default() };

    Ok(Proposal { replicas: result.replicas, metric, status })
}

fn propose_for_container(
    inputs: &MetricInputs<'_>,
    source: &ContainerResourceMetricSource,
) -> Result<Proposal, ProposalError> {
    let (result, metric) = replicas_for_resource(inputs, &source.name, Some(&source.container), &source.target)?;

    let container_resource = Some(ContainerResourceMetricStatus {
        container: source.container.clone(),
        current: value_status(&source.name, result),
        name: source.name.clone(),
    });
    let status = MetricStatus { type_: "ContainerResource".to_owned(), container_resource, ..MetricStatus::default() };

    Ok(Proposal { replicas: result.replicas, metric, status })
}

/// The replicas for a resource of whole pods or of one container, and the description of the metric.
fn replicas_for_resource(
    inputs: &MetricInputs<'_>,
    name: &str,
    container: Option<&str>,
    target: &MetricTarget,
) -> Result<(ReplicaResult, String), ProposalError> {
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
        let result =
            result.map_err(|error| ProposalError::Usage { resource: name.to_owned(), source: error.into() })?;
        return Ok((result, format!("{name} resource")));
    }

    let percent = target.average_utilization.ok_or(ProposalError::NoResourceTarget)?;
    let requests = replicas::requests(inputs.pods, name, container);
    let result = requests.and_then(|requests| replicas::result(&request, &UsageTarget::Utilization(percent, requests)));
    let result =
        result.map_err(|error| ProposalError::Utilization { resource: name.to_owned(), source: error.into() })?;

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
