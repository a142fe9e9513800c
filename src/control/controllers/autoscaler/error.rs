//! Why an HPA cannot compute a replica count.
//!
//! The texts appear in conditions and Events, and are upstream's because users search for them. Each layer quotes the
//! one below it: a [`MetricError`] wraps a [`ProposalError`], which wraps a [`QueryError`] or a [`ReplicaError`].

use super::adapter_metrics::MetricsApi;
use crate::scale::ScaleError;
use raftsman_apimachinery::quantity::ParseQuantityError;
use raftsman_apimachinery::selector::SelectorError;
use std::error::Error as _;

/// Why a `scaleTargetRef` cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub(super) enum TargetError {
    #[error("no matches for kind {kind:?} in group {group:?}")]
    UnknownKind { kind: String, group: String },
    #[error("{resource} {name:?} not found")]
    NotFound { resource: String, name: String },
    #[error(transparent)]
    Scale(#[from] ScaleError),
}

/// Why the target's selector does not identify the pods of this HPA.
#[derive(Debug, thiserror::Error)]
pub(super) enum PodSelectorError {
    #[error("the HPA target's scale is missing a selector")]
    Missing,
    #[error("pods by selector {selector} are controlled by multiple HPAs: [{}]", .hpas.join(" "))]
    Ambiguous { selector: String, hpas: Vec<String> },
}

impl PodSelectorError {
    /// The reason of the condition and the Event.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Missing => "InvalidSelector",
            Self::Ambiguous { .. } => "AmbiguousSelector",
        }
    }
}

/// A failed metric, by its source type. The text names the metric, for the Event that covers all metrics.
#[derive(Debug, thiserror::Error)]
pub(super) enum MetricError {
    #[error("failed to get {resource} resource metric value: {source}")]
    Resource { resource: String, source: ProposalError },
    #[error("failed to get {container} container metric value: {source}")]
    ContainerResource { container: String, source: ProposalError },
    #[error("failed to get pods metric value: {0}")]
    Pods(#[source] ProposalError),
    #[error("failed to get object metric value: {0}")]
    Object(#[source] ProposalError),
    #[error("failed to get {metric} external metric value: {source}")]
    External { metric: String, source: ProposalError },
    #[error("unknown metric source type {source_type:?}")]
    UnknownType { source_type: String },
}

impl MetricError {
    /// The reason of the condition and of the metric's own Event.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Resource { .. } => "FailedGetResourceMetric",
            Self::ContainerResource { .. } => "FailedGetContainerResourceMetric",
            Self::Pods(_) => "FailedGetPodsMetric",
            Self::Object(_) => "FailedGetObjectMetric",
            Self::External { .. } => "FailedGetExternalMetric",
            Self::UnknownType { .. } => "InvalidMetricSourceType",
        }
    }

    /// The message that goes with [`Self::reason`]: only the cause, since the reason names the source type.
    pub fn message(&self) -> String {
        self.source().map_or_else(|| self.to_string(), ToString::to_string)
    }
}

/// Why a metric proposes no replica count.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProposalError {
    #[error("failed to get {resource} usage: {source}")]
    Usage { resource: String, source: Box<ReplicaError> },
    #[error("failed to get {resource} utilization: {source}")]
    Utilization { resource: String, source: Box<ReplicaError> },
    #[error("unable to calculate ready pods: {0}")]
    ReadyPods(#[source] ReplicaError),
    #[error(transparent)]
    Replicas(#[from] ReplicaError),

    #[error("unable to get metric {metric}: {source}")]
    PodsQuery { metric: String, source: QueryError },
    #[error(transparent)]
    ObjectQuery(Box<ObjectQueryError>),
    #[error("failed to get {} object metric: {source}", .source.metric)]
    ObjectAverageQuery { source: Box<ObjectQueryError> },
    #[error("unable to get external metric {namespace}/{metric}/{selector}: {source}")]
    ExternalQuery { namespace: String, metric: String, selector: String, source: Box<QueryError> },

    #[error(
        "invalid resource metric source: neither an average utilization target nor an average value (usage) target was set"
    )]
    NoResourceTarget,
    #[error("invalid {source_type} metric source: neither a value target nor an average value target was set")]
    NoValueTarget { source_type: &'static str },
}

/// The failed query of an `Object` metric, with the described object.
#[derive(Debug, thiserror::Error)]
#[error("unable to get metric {metric}: {kind} on {namespace} {name}/{source}")]
pub(super) struct ObjectQueryError {
    pub metric: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub source: QueryError,
}

/// Why a metrics adapter supplied no values.
#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    #[error("unable to map kind {kind} to resource: no matches for kind {kind:?} in group {group:?}")]
    UnknownKind { kind: String, group: String },
    #[error(transparent)]
    Selector(#[from] SelectorError),
    #[error("unable to fetch metrics from {api} metrics API: the query was not sent")]
    NotSent { api: MetricsApi },
    /// The request failed with this message.
    #[error("unable to fetch metrics from {api} metrics API: {message}")]
    Request { api: MetricsApi, message: String },
    #[error("unable to fetch metrics from {api} metrics API: {source}")]
    InvalidValue { api: MetricsApi, source: ParseQuantityError },
    #[error("no metrics returned from {api} metrics API")]
    NoValues { api: MetricsApi },
    #[error("the custom metrics API server returned {count} results when we asked for exactly one")]
    NotOneValue { count: usize },
}

/// Why the pods' values and requests yield no replica count.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplicaError {
    #[error("no pods returned by selector while calculating replica count")]
    NoPods,
    #[error("did not receive metrics for targeted pods (pods might be unready)")]
    NoMeasuredPods,
    #[error("no metrics returned matched known pods")]
    NothingRequested,
    #[error("missing pod-level request for {resource} in Pod {pod}")]
    MissingPodRequest { resource: String, pod: String },
    #[error("missing request for {resource} in container {container} of Pod {pod}")]
    MissingContainerRequest { resource: String, container: String, pod: String },
    #[error("container {container} not found in Pod {pod}")]
    UnknownContainer { container: String, pod: String },
}
