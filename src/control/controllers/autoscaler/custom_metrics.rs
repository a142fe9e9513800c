//! Replica proposals for `Pods`, `Object` and `External` metrics, which metrics adapters serve.
//!
//! Mirrors Kubernetes' `pkg/controller/podautoscaler/horizontal.go` and `replica_calculator.go`.

use super::PodObject;
use super::adapter_metrics::MetricQuery;
use super::error::{MetricError, ObjectQueryError, ProposalError, QueryError, ReplicaError};
use super::metrics::{MetricInputs, Proposal};
use super::query;
use super::replicas::{self, ReplicaRequest, Sample, UsageTarget};
use k8s_openapi::api::autoscaling::v2::{
    ExternalMetricSource, ExternalMetricStatus, MetricIdentifier, MetricSpec, MetricStatus, MetricValueStatus,
    ObjectMetricSource, ObjectMetricStatus, PodsMetricSource, PodsMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_reconciler::pods;
use std::collections::HashMap;
use std::time::Duration;

/// Metric values by object name.
type Values<'a> = Result<Vec<(&'a str, i64)>, QueryError>;

/// The proposal for one metric; `None` if adapters do not serve its type.
pub(super) fn propose(inputs: &MetricInputs<'_>, spec: &MetricSpec) -> Option<Result<Proposal, MetricError>> {
    let read = |query: MetricQuery| query::values(inputs.responses, &query);
    let values = inputs.scope.query(spec)?.and_then(read);

    Some(match spec.type_.as_str() {
        "Pods" => propose_for_pods(inputs, spec.pods.as_ref()?, values).map_err(MetricError::Pods),
        "Object" => propose_for_object(inputs, spec.object.as_ref()?, values).map_err(MetricError::Object),
        _ => {
            let external = spec.external.as_ref()?;
            propose_for_external(inputs, external, values)
                .map_err(|source| MetricError::External { metric: external.metric.name.clone(), source })
        }
    })
}

fn propose_for_pods(
    inputs: &MetricInputs<'_>,
    source: &PodsMetricSource,
    values: Values<'_>,
) -> Result<Proposal, ProposalError> {
    let name = &source.metric.name;
    let values = values.map_err(|source| ProposalError::PodsQuery { metric: name.clone(), source })?;
    let values: HashMap<&str, i64> = values.into_iter().collect();
    let value = |(object, _): &PodObject| {
        Some(Sample { usage: *values.get(object.key.name())?, time: inputs.now, window: Duration::ZERO })
    };

    let MetricInputs { pods, current, tolerance, now, .. } = *inputs;
    let request = ReplicaRequest { pods, value: &value, is_cpu: false, current, tolerance, now };
    let result =
        replicas::result(&request, &UsageTarget::Average(source.target.average_value.as_ref().map_or(0, milli)))?;

    let current = MetricValueStatus { average_value: to_quantity(result.average), ..MetricValueStatus::default() };
    let pods = Some(PodsMetricStatus { metric: source.metric.clone(), current });
    let status = MetricStatus { type_: "Pods".to_owned(), pods, ..MetricStatus::default() };
    Ok(Proposal { replicas: result.replicas, metric: format!("pods metric {name}"), status })
}

fn propose_for_object(
    inputs: &MetricInputs<'_>,
    source: &ObjectMetricSource,
    values: Values<'_>,
) -> Result<Proposal, ProposalError> {
    let ObjectMetricSource { described_object: object, metric, target } = source;
    let name = &metric.name;
    let kind = &object.kind;

    let usage = values.and_then(|values| match values[..] {
        [(_, usage)] => Ok(usage),
        _ => Err(QueryError::NotOneValue { count: values.len() }),
    });
    let usage = usage.map_err(|source| {
        Box::new(ObjectQueryError {
            metric: name.clone(),
            kind: kind.clone(),
            namespace: inputs.scope.namespace.to_owned(),
            name: object.name.clone(),
            source,
        })
    });

    let ((replicas, current), description) = match (target.type_.as_str(), &target.value, &target.average_value) {
        ("Value", Some(target_value), _) => {
            let usage = usage.map_err(ProposalError::ObjectQuery)?;
            (replicas_for_value(inputs, usage, target_value)?, format!("{kind} metric {name}"))
        }
        ("AverageValue", _, Some(target_value)) => {
            let usage = usage.map_err(|source| ProposalError::ObjectAverageQuery { source })?;
            // Upstream says "external metric" here too, and users search for its messages.
            (
                replicas_for_average_value(inputs, usage, target_value),
                format!("external metric {name}({})", format_selector(metric)),
            )
        }
        _ => return Err(ProposalError::NoValueTarget { source_type: "object" }),
    };

    let object = Some(ObjectMetricStatus { described_object: object.clone(), metric: metric.clone(), current });
    let status = MetricStatus { type_: "Object".to_owned(), object, ..MetricStatus::default() };
    Ok(Proposal { replicas, metric: description, status })
}

fn propose_for_external(
    inputs: &MetricInputs<'_>,
    source: &ExternalMetricSource,
    values: Values<'_>,
) -> Result<Proposal, ProposalError> {
    let ExternalMetricSource { metric, target } = source;
    let name = &metric.name;
    let selector = format_selector(metric);

    let values = values.map_err(|error| ProposalError::ExternalQuery {
        namespace: inputs.scope.namespace.to_owned(),
        metric: name.clone(),
        selector: selector.clone(),
        source: error.into(),
    })?;
    let usage = values.into_iter().map(|(_, usage)| usage).fold(0, i64::saturating_add);

    let (replicas, current) = match (&target.average_value, &target.value) {
        (Some(target_value), _) => replicas_for_average_value(inputs, usage, target_value),
        (None, Some(target_value)) => replicas_for_value(inputs, usage, target_value)?,
        (None, None) => return Err(ProposalError::NoValueTarget { source_type: "external" }),
    };

    let external = Some(ExternalMetricStatus { metric: metric.clone(), current });
    let status = MetricStatus { type_: "External".to_owned(), external, ..MetricStatus::default() };
    Ok(Proposal { replicas, metric: format!("external metric {name}({selector})"), status })
}

/// A `Value` target: scales the number of ready pods by the ratio of the value to the target.
fn replicas_for_value(
    inputs: &MetricInputs<'_>,
    usage: i64,
    target_value: &resource::Quantity,
) -> Result<(i32, MetricValueStatus), ProposalError> {
    let ratio = usage as f64 / milli(target_value).max(1) as f64;
    let status = MetricValueStatus { value: to_quantity(usage), ..MetricValueStatus::default() };

    if inputs.tolerance.contains(ratio) {
        return Ok((inputs.current, status));
    }
    if inputs.pods.is_empty() {
        return Err(ProposalError::ReadyPods(ReplicaError::NoPods));
    }

    let ready = inputs.pods.iter().filter(|(_, pod)| pods::phase(pod) == "Running" && pods::is_ready(pod));
    Ok((replicas::count(ratio, ready.count()), status))
}

/// An `AverageValue` target: divides the value among the pods.
fn replicas_for_average_value(
    inputs: &MetricInputs<'_>,
    usage: i64,
    target_value: &resource::Quantity,
) -> (i32, MetricValueStatus) {
    let needed = usage as f64 / milli(target_value).max(1) as f64;
    let within_tolerance = inputs.tolerance.contains(needed / f64::from(inputs.status_replicas));
    let average = (usage as f64 / f64::from(inputs.status_replicas.max(1))).ceil() as i64;
    let status = MetricValueStatus { average_value: to_quantity(average), ..MetricValueStatus::default() };
    (if within_tolerance { inputs.status_replicas } else { replicas::count(needed, 1) }, status)
}

fn milli(quantity: &resource::Quantity) -> i64 {
    quantity.0.parse::<Quantity>().map_or(0, Quantity::milli_value)
}

fn to_quantity(milli: i64) -> Option<resource::Quantity> {
    Some(resource::Quantity(Quantity::from_millis(milli).to_string()))
}

/// Formats a metric's selector as in upstream's messages.
fn format_selector(metric: &MetricIdentifier) -> String {
    let Some(selector) = &metric.selector else { return "nil".to_owned() };

    let labels: String =
        selector.match_labels.iter().flatten().map(|(key, value)| format!("{key}: {value},")).collect();
    let expressions = selector.match_expressions.iter().flatten().map(|requirement| {
        let values = requirement.values.as_deref().unwrap_or_default().join(" ");
        format!(
            "LabelSelectorRequirement{{Key:{},Operator:{},Values:[{values}],}},",
            requirement.key, requirement.operator
        )
    });
    let expressions: String = expressions.collect();

    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement{{{expressions}}},}}"
    )
}
