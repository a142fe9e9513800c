//! Builds queries for the custom and external metrics APIs, and parses their responses.

use super::adapter_metrics::{MetricQuery, MetricResponses, MetricsApi};
use crate::scale::ScalableKind;
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier, MetricSpec};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::value::At;
use raftsman_state::View;
use serde_json::Value;

/// The namespace and pods that an HPA's metrics refer to.
pub(super) struct QueryScope<'a> {
    pub view: &'a View,
    pub namespace: &'a str,
    pub pod_selector: String,
}

impl QueryScope<'_> {
    /// The query for a metric; `None` if adapters do not serve its type.
    pub fn query(&self, spec: &MetricSpec) -> Option<Result<MetricQuery, String>> {
        Some(match spec.type_.as_str() {
            "Pods" => self.custom(&["pods", "*"], &spec.pods.as_ref()?.metric, &self.pod_selector),
            "Object" => {
                let source = spec.object.as_ref()?;
                self.object_query(&source.described_object, &source.metric)
            }
            "External" => {
                let metric = &spec.external.as_ref()?.metric;
                selector(metric).map(|metric_selector| {
                    self.build(MetricsApi::External, &[], metric, &[("labelSelector", &metric_selector)])
                })
            }
            _ => return None,
        })
    }

    fn object_query(
        &self,
        object: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<MetricQuery, String> {
        let version = object.api_version.as_deref().unwrap_or("");
        let group = version.split_once('/').map_or("", |(group, _)| group);
        let kind = &object.kind;

        // The object's name is ignored: an HPA must not read metrics of another namespace.
        if group.is_empty() && kind == "Namespace" {
            return self.custom(&["metrics"], metric, "");
        }

        let scalable = ScalableKind::by_kind(self.view, group, kind).ok_or_else(|| {
            format!("unable to map kind {kind} to resource: no matches for kind {kind:?} in group {group:?}")
        })?;
        self.custom(&[&scalable.name, &object.name], metric, "")
    }

    fn custom(&self, segments: &[&str], metric: &MetricIdentifier, objects: &str) -> Result<MetricQuery, String> {
        let metric_selector = selector(metric)?;
        Ok(self.build(
            MetricsApi::Custom,
            segments,
            metric,
            &[("labelSelector", objects), ("metricLabelSelector", &metric_selector)],
        ))
    }

    fn build(
        &self,
        api: MetricsApi,
        segments: &[&str],
        metric: &MetricIdentifier,
        parameters: &[(&str, &str)],
    ) -> MetricQuery {
        let path =
            ["namespaces", self.namespace].into_iter().chain(segments.iter().copied()).chain([metric.name.as_str()]);
        let non_empty = parameters.iter().filter(|(_, value)| !value.is_empty());
        let parameters = non_empty.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        MetricQuery { api, path: path.map(str::to_owned).collect(), parameters }
    }
}

fn selector(metric: &MetricIdentifier) -> Result<String, String> {
    let Some(selector) = &metric.selector else { return Ok(String::new()) };
    Selector::from_label_selector(selector).map(|selector| selector.to_string()).map_err(|error| error.to_string())
}

/// The values in the response to `query`, in milli-units, each with the name of its object.
///
/// # Errors
///
/// The query failed, or returned no or invalid values.
pub(super) fn values<'a>(responses: &'a MetricResponses, query: &MetricQuery) -> Result<Vec<(&'a str, i64)>, String> {
    let api = if query.api == MetricsApi::Custom { "custom" } else { "external" };
    let failed = |error: &str| format!("unable to fetch metrics from {api} metrics API: {error}");

    let (_, response) =
        responses.iter().find(|(sent, _)| sent == query).ok_or_else(|| failed("the query was not sent"))?;
    let items = response.as_ref().map_err(|error| failed(error))?.list("items");
    if items.is_empty() {
        return Err(format!("no metrics returned from {api} metrics API"));
    }

    let value = |item: &'a Value| {
        let text = item.at("value").as_str().map_or_else(|| item.at("value").to_string(), str::to_owned);
        let value = text.parse::<Quantity>().map_err(|error| failed(&error.to_string()))?;
        Ok((item.text("describedObject.name"), value.milli_value()))
    };
    items.iter().map(value).collect()
}
