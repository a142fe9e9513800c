//! Metrics that adapters serve: of the target's pods, of another object, or of something outside the cluster.

use super::metrics::{Known, Proposal, Silent};
use super::query;
use super::readings::MetricQuery;
use super::replicas::{self, Goal, Question, Value};
use crate::ownership::PodObject;
use crate::pods;
use k8s_openapi::api::autoscaling::v2::{
    ExternalMetricSource, ExternalMetricStatus, MetricIdentifier, MetricSpec, MetricStatus, MetricValueStatus,
    ObjectMetricSource, ObjectMetricStatus, PodsMetricSource, PodsMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource;
use raftsman_api::quantity::Quantity;
use std::collections::HashMap;
use std::time::Duration;

/// Values by the names of their objects, or why there are none.
type Values<'a> = Result<Vec<(&'a str, i64)>, String>;

/// Asks one such metric; `None`: it is none of them.
pub(super) fn propose(known: &Known<'_>, spec: &MetricSpec) -> Option<Result<Proposal, Silent>> {
    let read = |query: MetricQuery| query::values(known.answers, &query);
    let values = known.scope.query(spec)?.and_then(read);
    let (reason, what, proposal) = match spec.type_.as_str() {
        "Pods" => ("FailedGetPodsMetric", "pods".to_owned(), of_pods(known, spec.pods.as_ref()?, values)),
        "Object" => ("FailedGetObjectMetric", "object".to_owned(), of_object(known, spec.object.as_ref()?, values)),
        _ => {
            let source = spec.external.as_ref()?;
            ("FailedGetExternalMetric", format!("{} external", source.metric.name), external(known, source, values))
        }
    };
    Some(proposal.map_err(|why| Silent { reason, first: format!("failed to get {what} metric value: {why}"), why }))
}

fn of_pods(known: &Known<'_>, source: &PodsMetricSource, values: Values<'_>) -> Result<Proposal, String> {
    let name = &source.metric.name;
    let values = values.map_err(|why| format!("unable to get metric {name}: {why}"))?;
    let values: HashMap<&str, i64> = values.into_iter().collect();
    let value = |(object, _): &PodObject| {
        Some(Value { used: *values.get(object.key.name())?, time: known.now, window: Duration::ZERO })
    };
    let Known { pods, current, tolerance, now, .. } = *known;
    let question = Question { pods, value: &value, is_cpu: false, current, tolerance, now };
    let answer = replicas::answer(&question, &Goal::Average(source.target.average_value.as_ref().map_or(0, milli)))?;
    let current = MetricValueStatus { average_value: shown(answer.average), ..MetricValueStatus::default() };
    let pods = Some(PodsMetricStatus { metric: source.metric.clone(), current });
    let status = MetricStatus { type_: "Pods".to_owned(), pods, ..MetricStatus::default() };
    Ok(Proposal { replicas: answer.replicas, metric: format!("pods metric {name}"), status })
}

fn of_object(known: &Known<'_>, source: &ObjectMetricSource, values: Values<'_>) -> Result<Proposal, String> {
    let ObjectMetricSource { described_object: object, metric, target } = source;
    let (name, kind) = (&metric.name, &object.kind);
    let used = values.and_then(|values| match values[..] {
        [(_, used)] => Ok(used),
        _ => Err(format!(
            "the custom metrics API server returned {} results when we asked for exactly one",
            values.len()
        )),
    });
    let used = used.map_err(|why| {
        format!("unable to get metric {name}: {kind} on {} {}/{why}", known.scope.namespace, object.name)
    });
    let ((replicas, current), called) = match (target.type_.as_str(), &target.value, &target.average_value) {
        ("Value", Some(goal), _) => (whole(known, used?, goal)?, format!("{kind} metric {name}")),
        ("AverageValue", _, Some(goal)) => {
            let used = used.map_err(|why| format!("failed to get {name} object metric: {why}"))?;
            // Upstream calls it that, and people search for its words.
            (shared(known, used, goal), format!("external metric {name}({})", selector(metric)))
        }
        _ => return Err(no_target("object")),
    };
    let object = Some(ObjectMetricStatus { described_object: object.clone(), metric: metric.clone(), current });
    let status = MetricStatus { type_: "Object".to_owned(), object, ..MetricStatus::default() };
    Ok(Proposal { replicas, metric: called, status })
}

fn external(known: &Known<'_>, source: &ExternalMetricSource, values: Values<'_>) -> Result<Proposal, String> {
    let ExternalMetricSource { metric, target } = source;
    let (name, selector) = (&metric.name, selector(metric));
    let values = values
        .map_err(|why| format!("unable to get external metric {}/{name}/{selector}: {why}", known.scope.namespace))?;
    let used = values.into_iter().map(|(_, used)| used).fold(0, i64::saturating_add);
    let (replicas, current) = match (&target.average_value, &target.value) {
        (Some(goal), _) => shared(known, used, goal),
        (None, Some(goal)) => whole(known, used, goal)?,
        (None, None) => return Err(no_target("external")),
    };
    let external = Some(ExternalMetricStatus { metric: metric.clone(), current });
    let status = MetricStatus { type_: "External".to_owned(), external, ..MetricStatus::default() };
    Ok(Proposal { replicas, metric: format!("external metric {name}({selector})"), status })
}

/// The value itself is to be the goal: the pods that are ready made it what it is.
fn whole(known: &Known<'_>, used: i64, goal: &resource::Quantity) -> Result<(i32, MetricValueStatus), String> {
    let ratio = used as f64 / milli(goal).max(1) as f64;
    let status = MetricValueStatus { value: shown(used), ..MetricValueStatus::default() };
    if known.tolerance.holds(ratio) {
        return Ok((known.current, status));
    }
    if known.pods.is_empty() {
        return Err(format!("unable to calculate ready pods: {}", replicas::NO_PODS));
    }
    let ready = known.pods.iter().filter(|(_, pod)| pods::phase(pod) == "Running" && pods::is_ready(pod));
    Ok((replicas::count(ratio, ready.count()), status))
}

/// Each pod is to have so much of the value.
fn shared(known: &Known<'_>, used: i64, goal: &resource::Quantity) -> (i32, MetricValueStatus) {
    let needed = used as f64 / milli(goal).max(1) as f64;
    let stays = known.tolerance.holds(needed / f64::from(known.counted));
    let average = (used as f64 / f64::from(known.counted.max(1))).ceil() as i64;
    let status = MetricValueStatus { average_value: shown(average), ..MetricValueStatus::default() };
    (if stays { known.counted } else { replicas::count(needed, 1) }, status)
}

fn no_target(kind: &str) -> String {
    format!("invalid {kind} metric source: neither a value target nor an average value target was set")
}

fn milli(quantity: &resource::Quantity) -> i64 {
    quantity.0.parse::<Quantity>().map_or(0, Quantity::milli_value)
}

fn shown(milli: i64) -> Option<resource::Quantity> {
    Some(resource::Quantity(Quantity::millis(milli).to_string()))
}

/// A metric's selector as upstream's messages have it.
fn selector(metric: &MetricIdentifier) -> String {
    let Some(selector) = &metric.selector else { return "nil".to_owned() };
    let labels: String =
        selector.match_labels.iter().flatten().map(|(key, value)| format!("{key}: {value},")).collect();
    let expressions = selector.match_expressions.iter().flatten().map(|one| {
        let values = one.values.as_deref().unwrap_or_default().join(" ");
        format!("LabelSelectorRequirement{{Key:{},Operator:{},Values:[{values}],}},", one.key, one.operator)
    });
    let expressions: String = expressions.collect();
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement{{{expressions}}},}}"
    )
}
