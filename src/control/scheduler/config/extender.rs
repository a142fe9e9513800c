//! Scheduler extender configuration (upstream's `Extender`).
//!
//! Mirrors Kubernetes' `pkg/scheduler/apis/config/types.go`.

use k8s_openapi::api::core::v1::Pod;
use raftsman_apimachinery::duration;
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Extender {
    /// The URL to which a verb is appended.
    pub url_prefix: String,
    /// The verb that filters nodes.
    pub filter_verb: String,
    /// The verb that reviews preemption victims.
    pub preempt_verb: String,
    /// The verb that scores nodes.
    pub prioritize_verb: String,
    /// Multiplier for the extender's scores.
    pub weight: i64,
    /// The verb that binds the pod instead of the scheduler.
    pub bind_verb: String,
    /// Whether to use TLS.
    #[serde(rename = "enableHTTPS")]
    pub enable_https: bool,
    /// The CA and client certificate.
    pub tls_config: Option<ExtenderTls>,
    /// Request timeout as a Go duration; 5 s if empty.
    pub http_timeout: String,
    /// The extender caches nodes, so only node names are sent.
    pub node_cache_capable: bool,
    /// Call the extender only for pods that request one of these; for all pods if empty.
    pub managed_resources: Vec<ManagedResource>,
    /// Continue scheduling if the extender fails.
    pub ignorable: bool,
}

/// A resource that an extender manages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ManagedResource {
    pub name: String,
    /// The scheduler does not check this resource itself.
    pub ignored_by_scheduler: bool,
}

/// `ExtenderTLSConfig`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ExtenderTls {
    /// Skip server certificate verification.
    pub insecure: bool,
    /// The name to verify in the server's certificate, if not the URL's host.
    pub server_name: String,
    /// The client certificate.
    pub cert_file: Option<PathBuf>,
    /// The client key.
    pub key_file: Option<PathBuf>,
    /// The CA that signs the server's certificate.
    pub ca_file: Option<PathBuf>,
    /// Inline client certificate, Base64-encoded.
    pub cert_data: String,
    /// Inline client key, Base64-encoded.
    pub key_data: String,
    /// Inline CA certificate, Base64-encoded.
    pub ca_data: String,
}

impl Extender {
    /// Whether the extender filters or scores nodes.
    pub fn checks_nodes(&self) -> bool {
        !self.filter_verb.is_empty() || !self.prioritize_verb.is_empty()
    }

    /// Whether the extender must be called for this pod.
    pub fn is_interested(&self, pod: &Pod) -> bool {
        let spec = pod.spec.as_ref();
        let containers = spec.map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        let resources = containers.into_iter().flatten().filter_map(|container| container.resources.as_ref());
        let mut names = resources.flat_map(|all| [&all.requests, &all.limits]).flatten().flat_map(|list| list.keys());
        self.managed_resources.is_empty()
            || names.any(|name| self.managed_resources.iter().any(|managed| managed.name == *name))
    }

    /// The request timeout; `None` if `httpTimeout` is invalid.
    pub fn timeout(&self) -> Option<Duration> {
        let value =
            if self.http_timeout.is_empty() { Some(DEFAULT_TIMEOUT) } else { duration::parse(&self.http_timeout) };
        value.map(|value| if value.is_zero() { DEFAULT_TIMEOUT } else { value })
    }
}

/// Returns all validation errors, each with its field path.
pub fn validate(extenders: &[Extender]) -> Vec<String> {
    let mut errors = Vec::new();
    for (position, extender) in extenders.iter().enumerate() {
        let mut report = |reason: &str| errors.push(format!("extenders[{position}].{reason}"));
        if !extender.url_prefix.starts_with("http://") && !extender.url_prefix.starts_with("https://") {
            report("urlPrefix: must begin with http:// or https://");
        }
        if !extender.prioritize_verb.is_empty() && extender.weight < 1 {
            report("weight: must be at least 1 with a prioritizeVerb");
        }
        if extender.timeout().is_none() {
            report("httpTimeout: must be a duration such as 5s");
        }
    }

    if extenders.iter().filter(|extender| !extender.bind_verb.is_empty()).count() > 1 {
        errors.push("extenders: only one can have a bindVerb".to_owned());
    }

    errors
}
