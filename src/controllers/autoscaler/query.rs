//! What adapters are asked for a metric, and what their lists say.

use super::readings::{MetricAnswers, MetricQuery, MetricsApi};
use crate::scale::Scalable;
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier, MetricSpec};
use raftsman_api::quantity::Quantity;
use raftsman_api::selector::Selector;
use raftsman_api::value::At;
use raftsman_state::View;
use serde_json::Value;

/// Where an autoscaler's metrics are.
pub(super) struct Scope<'a> {
    pub view: &'a View,
    pub namespace: &'a str,
    /// The selector of its target's pods.
    pub pods: String,
}

impl Scope<'_> {
    /// The query for a metric; `None`: no adapter has metrics of its type.
    pub fn query(&self, spec: &MetricSpec) -> Option<Result<MetricQuery, String>> {
        Some(match spec.type_.as_str() {
            "Pods" => self.custom(&["pods", "*"], &spec.pods.as_ref()?.metric, &self.pods),
            "Object" => {
                let source = spec.object.as_ref()?;
                self.of_object(&source.described_object, &source.metric)
            }
            "External" => {
                let metric = &spec.external.as_ref()?.metric;
                selector(metric).map(|own| self.at(MetricsApi::External, &[], metric, &[("labelSelector", &own)]))
            }
            _ => return None,
        })
    }

    fn of_object(
        &self,
        object: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<MetricQuery, String> {
        let version = object.api_version.as_deref().unwrap_or("");
        let (group, kind) = (version.split_once('/').map_or("", |(group, _)| group), &object.kind);
        // Whatever it is called: an autoscaler reads no metrics of another namespace.
        if group.is_empty() && kind == "Namespace" {
            return self.custom(&["metrics"], metric, "");
        }
        let known = Scalable::named(self.view, group, kind).ok_or_else(|| {
            format!("unable to map kind {kind} to resource: no matches for kind {kind:?} in group {group:?}")
        })?;
        self.custom(&[&known.name, &object.name], metric, "")
    }

    fn custom(&self, of: &[&str], metric: &MetricIdentifier, objects: &str) -> Result<MetricQuery, String> {
        let own = selector(metric)?;
        Ok(self.at(MetricsApi::Custom, of, metric, &[("labelSelector", objects), ("metricLabelSelector", &own)]))
    }

    fn at(&self, api: MetricsApi, of: &[&str], metric: &MetricIdentifier, parameters: &[(&str, &str)]) -> MetricQuery {
        let path = ["namespaces", self.namespace].into_iter().chain(of.iter().copied()).chain([metric.name.as_str()]);
        let given = parameters.iter().filter(|(_, value)| !value.is_empty());
        let parameters = given.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        MetricQuery { api, path: path.map(str::to_owned).collect(), parameters }
    }
}

fn selector(metric: &MetricIdentifier) -> Result<String, String> {
    let Some(selector) = &metric.selector else { return Ok(String::new()) };
    Selector::from_label_selector(selector).map(|selector| selector.to_string()).map_err(|error| error.to_string())
}

/// The values that a query was answered with, in thousandths, each with the name of the object that it is of.
///
/// # Errors
/// There are none.
pub(super) fn values<'a>(answers: &'a MetricAnswers, query: &MetricQuery) -> Result<Vec<(&'a str, i64)>, String> {
    let api = if query.api == MetricsApi::Custom { "custom" } else { "external" };
    let failed = |why: &str| format!("unable to fetch metrics from {api} metrics API: {why}");
    let (_, answer) = answers.iter().find(|(asked, _)| asked == query).ok_or_else(|| failed("it was not asked"))?;
    let items = answer.as_ref().map_err(|why| failed(why))?.list("items");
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
