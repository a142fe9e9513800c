//! What each metric of an autoscaler says, for its status and for the size of its target.

use super::adapted;
use super::query::Scope;
use super::readings::MetricAnswers;
use super::replicas::{self, Answer, Goal, Question, Tolerance, Value};
use super::usage::{PodUse, Usages};
use crate::ownership::PodObject;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource;
use raftsman_api::quantity::Quantity;

/// What is known of the target.
pub(super) struct Known<'a> {
    pub pods: &'a [PodObject],
    pub usages: &'a dyn Usages,
    pub scope: &'a Scope<'a>,
    pub answers: &'a MetricAnswers,
    /// How many pods it is to have, and how many it says that it has.
    pub current: i32,
    pub counted: i32,
    pub tolerance: Tolerance,
    pub now: Timestamp,
}

/// A size that a metric asks for, and what the metric is called.
pub(super) struct Proposal {
    pub replicas: i32,
    pub metric: String,
    pub status: MetricStatus,
}

/// Why a metric says nothing: the reason of the condition, then the words for it and for all metrics together.
pub(super) struct Silent {
    pub reason: &'static str,
    pub why: String,
    pub first: String,
}

/// Asks one metric.
///
/// # Errors
/// It says nothing.
pub(super) fn propose(known: &Known<'_>, spec: &MetricSpec) -> Result<Proposal, Silent> {
    let kind = spec.type_.as_str();
    match (&spec.resource, &spec.container_resource) {
        (Some(source), _) if kind == "Resource" => {
            let (answer, metric) = by_resource(known, &source.name, None, &source.target).map_err(|why| Silent {
                reason: "FailedGetResourceMetric",
                first: format!("failed to get {} resource metric value: {why}", source.name),
                why,
            })?;
            let current = current(&source.name, answer);
            let resource = Some(ResourceMetricStatus { name: source.name.clone(), current });
            let status = MetricStatus { type_: kind.to_owned(), resource, ..MetricStatus::default() };
            Ok(Proposal { replicas: answer.replicas, metric, status })
        }
        (_, Some(source)) if kind == "ContainerResource" => {
            let container = Some(source.container.as_str());
            let (answer, metric) =
                by_resource(known, &source.name, container, &source.target).map_err(|why| Silent {
                    reason: "FailedGetContainerResourceMetric",
                    first: format!("failed to get {} container metric value: {why}", source.container),
                    why,
                })?;
            let (name, container) = (source.name.clone(), source.container.clone());
            let current = current(&source.name, answer);
            let container_resource = Some(ContainerResourceMetricStatus { container, current, name });
            let status = MetricStatus { type_: kind.to_owned(), container_resource, ..MetricStatus::default() };
            Ok(Proposal { replicas: answer.replicas, metric, status })
        }
        _ => adapted::propose(known, spec).unwrap_or_else(|| {
            let why = format!("unknown metric source type {kind:?}");
            Err(Silent { reason: "InvalidMetricSourceType", first: why.clone(), why })
        }),
    }
}

fn by_resource(
    known: &Known<'_>,
    name: &str,
    container: Option<&str>,
    target: &MetricTarget,
) -> Result<(Answer, String), String> {
    let value = |(object, _): &PodObject| {
        let used = known.usages.of(&object.meta.uid)?;
        Some(Value { used: milli(&used, name, container)?, time: used.time, window: used.window })
    };
    let question = Question {
        pods: known.pods,
        value: &value,
        is_cpu: name == "cpu",
        current: known.current,
        tolerance: known.tolerance,
        now: known.now,
    };
    if let Some(average) = &target.average_value {
        let average = average.0.parse::<Quantity>().map_or(0, Quantity::milli_value);
        let answer = replicas::answer(&question, &Goal::Average(average));
        let answer = answer.map_err(|why| format!("failed to get {name} usage: {why}"))?;
        return Ok((answer, format!("{name} resource")));
    }
    let Some(percent) = target.average_utilization else {
        let why = "invalid resource metric source: neither an average utilization target nor an average value (usage) target was set";
        return Err(why.to_owned());
    };
    let requests = replicas::requests(known.pods, name, container);
    let answer = requests.and_then(|requests| replicas::answer(&question, &Goal::Utilization(percent, requests)));
    let answer = answer.map_err(|why| format!("failed to get {name} utilization: {why}"))?;
    let of = if container.is_some() { "container resource" } else { "resource" };
    Ok((answer, format!("{name} {of} utilization (percentage of request)")))
}

/// What a pod or one of its containers used, in thousandths.
fn milli(used: &PodUse, resource: &str, container: Option<&str>) -> Option<i64> {
    let mut counted = used.containers.iter().filter(|held| container.is_none_or(|only| held.name == only)).peekable();
    counted.peek()?;
    let all: u128 = match resource {
        "cpu" => counted.map(|held| u128::from(held.cpu)).sum::<u128>().div_ceil(1_000_000),
        "memory" => counted.map(|held| u128::from(held.memory)).sum::<u128>() * 1000,
        _ => return None,
    };
    Some(i64::try_from(all).unwrap_or(i64::MAX))
}

fn current(resource: &str, answer: Answer) -> MetricValueStatus {
    let average =
        if resource == "memory" { Quantity::bytes(answer.average / 1000) } else { Quantity::millis(answer.average) };
    MetricValueStatus {
        average_utilization: answer.utilization,
        average_value: Some(resource::Quantity(average.to_string())),
        value: None,
    }
}
