//! Builds queries for the custom and external metrics APIs, and parses their responses.
//!
//! Mirrors Kubernetes' `pkg/controller/podautoscaler/metrics/client.go`.

use super::adapter_metrics::{MetricQuery, MetricResponses, MetricsApi};
use super::error::QueryError;
use crate::scale::ScalableKind;
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier, MetricSpec};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::selector::{Selector, SelectorError};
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
    pub fn query(&self, spec: &MetricSpec) -> Option<Result<MetricQuery, QueryError>> {
        Some(match spec.type_.as_str() {
            "Pods" => self.custom(&["pods", "*"], &spec.pods.as_ref()?.metric, &self.pod_selector),
            "Object" => {
                let source = spec.object.as_ref()?;
                self.object_query(&source.described_object, &source.metric)
            }
            "External" => self.external(&spec.external.as_ref()?.metric),
            _ => return None,
        })
    }

    fn object_query(
        &self,
        object: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<MetricQuery, QueryError> {
        let version = object.api_version.as_deref().unwrap_or("");
        let group = version.split_once('/').map_or("", |(group, _)| group);
        let kind = &object.kind;

        // The object's name is ignored: an HPA must not read metrics of another namespace.
        if group.is_empty() && kind == "Namespace" {
            return self.custom(&["metrics"], metric, "");
        }

        let scalable = ScalableKind::by_kind(self.view, group, kind)
            .ok_or_else(|| QueryError::UnknownKind { kind: kind.clone(), group: group.to_owned() })?;
        self.custom(&[&scalable.name, &object.name], metric, "")
    }

    fn custom(&self, segments: &[&str], metric: &MetricIdentifier, objects: &str) -> Result<MetricQuery, QueryError> {
        let metric_selector = selector(metric)?;
        Ok(self.build(
            MetricsApi::Custom,
            segments,
            metric,
            &[("labelSelector", objects), ("metricLabelSelector", &metric_selector)],
        ))
    }

    fn external(&self, metric: &MetricIdentifier) -> Result<MetricQuery, QueryError> {
        let metric_selector = selector(metric)?;
        Ok(self.build(MetricsApi::External, &[], metric, &[("labelSelector", &metric_selector)]))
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

fn selector(metric: &MetricIdentifier) -> Result<String, SelectorError> {
    let Some(selector) = &metric.selector else { return Ok(String::new()) };
    Selector::from_label_selector(selector).map(|selector| selector.to_string())
}

/// The values in the response to `query`, in milli-units, each with the name of its object.
pub(super) fn values<'a>(
    responses: &'a MetricResponses,
    query: &MetricQuery,
) -> Result<Vec<(&'a str, i64)>, QueryError> {
    let api = query.api;
    let (_, response) = responses.iter().find(|(sent, _)| sent == query).ok_or(QueryError::NotSent { api })?;
    let list = response.as_ref().map_err(|message| QueryError::Request { api, message: message.clone() })?;

    let items = list.list("items");
    if items.is_empty() {
        return Err(QueryError::NoValues { api });
    }

    let value = |item: &'a Value| {
        let text = item.at("value").as_str().map_or_else(|| item.at("value").to_string(), str::to_owned);
        let value = text.parse::<Quantity>().map_err(|source| QueryError::InvalidValue { api, source })?;
        Ok((item.text("describedObject.name"), value.milli_value()))
    };
    items.iter().map(value).collect()
}
