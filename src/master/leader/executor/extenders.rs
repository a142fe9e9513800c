//! HTTP client for scheduler extenders (`k8s.io/kube-scheduler/extender/v1`).
//!
//! Mirrors Kubernetes' `pkg/scheduler/extender.go`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftsman_apiserver::{Destination, HttpWebhookClient, NodeTls, Trust};
use raftsman_config::{SchedulerConfig, SchedulerSource};
use raftsman_reconciler::{ExecuteError, objects};
use raftsman_scheduler::{
    Configuration, Extender, ExtenderCall, ExtenderRequest, ExtenderResponse, ExtenderResults, ExtenderTls,
    NodeResults, NodeVictims, Standby, Victim,
};
use raftsman_state::{Key, Object, View};
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Extenders score up to 10 and plugins up to 100, so this is also the scale factor between them.
const MAX_EXTENDER_SCORE: i64 = 10;

/// The scheduler's configuration and extender clients.
pub struct Scheduling {
    pub config: Configuration,
    /// Responses for the scheduler to read.
    pub extender_results: Arc<ExtenderResults>,
    /// The scheduler's state between leaderships.
    pub standby: Arc<Standby>,
    servers: Vec<ExtenderClient>,
    webhooks: HttpWebhookClient,
}

struct ExtenderClient {
    extender: Extender,
    timeout: Duration,
    ca_bundle: Vec<u8>,
    identity: Option<NodeTls>,
}

/// Why the scheduler's configuration cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum SchedulingError {
    #[error("scheduler.config {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("scheduler.config {}: {source}", path.display())]
    Parse { path: PathBuf, source: serde_yaml::Error },
    #[error("scheduler.config {}: {}", path.display(), problems.join("; "))]
    InvalidFile { path: PathBuf, problems: Vec<String> },
    #[error("scheduler.config: {}", problems.join("; "))]
    InvalidInline { problems: Vec<String> },
    #[error("scheduler.config: extenders[{position}].tlsConfig: {source}")]
    ExtenderTls { position: usize, source: PemError },
}

impl SchedulingError {
    /// Whether every restart would fail in the same way. A file that cannot be read may appear later.
    pub fn is_permanent(&self) -> bool {
        !matches!(self, Self::Read { .. } | Self::ExtenderTls { .. })
    }
}

/// Why a certificate or key of an extender cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("invalid Base64: {0}")]
    Base64(#[from] base64::DecodeError),
    #[error("{}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
}

/// A failed call to an extender.
#[derive(Debug, thiserror::Error)]
#[error("extender {url}: {source}")]
struct ExtenderError {
    url: String,
    source: CallError,
}

#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("request timed out")]
    TimedOut,
    #[error(transparent)]
    Request(Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    InvalidResponse(serde_json::Error),
    /// The `error` field of the response.
    #[error("{message}")]
    Reported { message: String },
}

/// Loads the scheduler configuration; the defaults if the host has none.
fn load_config(configured: Option<&SchedulerConfig>) -> Result<Configuration, SchedulingError> {
    match configured.map(|configured| &configured.config) {
        None => Ok(Configuration::default()),
        Some(SchedulerSource::Inline(json)) => {
            Configuration::parse(json).map_err(|problems| SchedulingError::InvalidInline { problems })
        }
        Some(SchedulerSource::File(path)) => load_file(path),
    }
}

fn load_file(path: &Path) -> Result<Configuration, SchedulingError> {
    let text = std::fs::read_to_string(path).map_err(|source| SchedulingError::Read { path: path.into(), source })?;
    let json = serde_yaml::from_str(&text).map_err(|source| SchedulingError::Parse { path: path.into(), source })?;

    Configuration::parse(&json).map_err(|problems| SchedulingError::InvalidFile { path: path.into(), problems })
}

/// The inline Base64 data if set, otherwise the file's contents.
fn pem(file: Option<&Path>, data: &str) -> Result<Vec<u8>, PemError> {
    match file {
        _ if !data.is_empty() => Ok(STANDARD.decode(data)?),
        Some(path) => std::fs::read(path).map_err(|source| PemError::Read { path: path.into(), source }),
        None => Ok(Vec::new()),
    }
}

impl ExtenderClient {
    fn new(extender: &Extender) -> Result<Self, PemError> {
        let default = ExtenderTls::default();
        let tls = extender.tls_config.as_ref().unwrap_or(&default);
        let ca_bundle = pem(tls.ca_file.as_deref(), &tls.ca_data)?;
        let certificate = pem(tls.cert_file.as_deref(), &tls.cert_data)?;
        let key = pem(tls.key_file.as_deref(), &tls.key_data)?;
        let identity = (!certificate.is_empty()).then(|| NodeTls { ca: ca_bundle.clone(), certificate, key });
        let timeout = extender.timeout().unwrap_or_default();
        Ok(Self { extender: extender.clone(), timeout, ca_bundle, identity })
    }

    fn trust(&self) -> Trust<'_> {
        let insecure = self.extender.tls_config.as_ref().is_some_and(|tls| tls.insecure);
        match &self.ca_bundle[..] {
            _ if insecure => Trust::SkipVerify,
            // As upstream, HTTPS without a CA skips certificate verification.
            [] if self.extender.enable_https => Trust::SkipVerify,
            [] => Trust::System,
            pem => Trust::CaBundle(pem),
        }
    }

    /// Calls one verb and returns its response.
    async fn post(&self, webhooks: &HttpWebhookClient, verb: &str, body: &Value) -> Result<Value, ExtenderError> {
        let url = format!("{}/{verb}", self.extender.url_prefix.trim_end_matches('/'));
        self.post_to(webhooks, &url, body).await.map_err(|source| ExtenderError { url, source })
    }

    async fn post_to(&self, webhooks: &HttpWebhookClient, url: &str, body: &Value) -> Result<Value, CallError> {
        let server_name = self.extender.tls_config.as_ref().map(|tls| tls.server_name.as_str());
        let server_name = server_name.filter(|server_name| !server_name.is_empty());
        let trust = self.trust();
        let server = Destination { url, server_name, trust, identity: self.identity.as_ref(), token: None };

        let call = tokio::time::timeout(self.timeout, webhooks.post(&server, Bytes::from(body.to_string())));
        let bytes = call.await.map_err(|_| CallError::TimedOut)?.map_err(|error| CallError::Request(error.into()))?;
        let response: Value = serde_json::from_slice(&bytes).map_err(CallError::InvalidResponse)?;

        match field(&response, "error").as_str().filter(|message| !message.is_empty()) {
            Some(message) => Err(CallError::Reported { message: message.to_owned() }),
            None => Ok(response),
        }
    }
}

/// Looks up a JSON field case-insensitively, as Go does.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let members = object.as_object().into_iter().flatten();
    members.into_iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value)
}

fn json_of(object: &Object) -> Value {
    serde_json::from_slice(&object.json()).unwrap_or_default()
}

fn string_entries(value: &Value) -> impl Iterator<Item = (&str, &str)> {
    let members = value.as_object().into_iter().flatten();
    members.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
}

impl Scheduling {
    /// # Errors
    /// The configuration or a TLS file is invalid or unreadable.
    pub fn new(source: Option<&SchedulerConfig>, webhooks: HttpWebhookClient) -> Result<Self, SchedulingError> {
        let config = load_config(source)?;
        let servers = config.extenders.iter().enumerate().map(|(position, extender)| {
            ExtenderClient::new(extender).map_err(|source| SchedulingError::ExtenderTls { position, source })
        });
        let servers = servers.collect::<Result<_, _>>()?;
        let standby = Arc::new(Standby::new(&config));
        Ok(Self { config, extender_results: Arc::default(), standby, servers, webhooks })
    }

    /// Calls the extenders for a pod and stores the response for the scheduler.
    ///
    /// # Errors
    /// The pod no longer exists, or binding failed.
    pub(crate) async fn call(&self, pod_key: &Key, request: &Value) -> Result<(), ExecuteError> {
        let request: ExtenderRequest = serde_json::from_value(request.clone())
            .map_err(|error| ExecuteError::Rejected(format!("invalid extender request: {error}")))?;

        let view = self.webhooks.store.view();
        let pod = view.get(pod_key).filter(|pod| pod.meta.uid == request.uid);
        let pod = pod.ok_or_else(|| ExecuteError::NotFound(pod_key.to_string()))?;

        let servers: Vec<&ExtenderClient> =
            request.extenders.iter().filter_map(|position| self.servers.get(*position)).collect();
        let response = match &request.ask {
            ExtenderCall::Nodes(nodes) => {
                self.filter_and_prioritize(&view, &json_of(pod), &servers, nodes).await.map(ExtenderResponse::Nodes)
            }
            ExtenderCall::Victims(candidates) => self
                .process_preemption(&view, &json_of(pod), &servers, candidates.clone())
                .await
                .map(ExtenderResponse::Victims),
            ExtenderCall::Bind(node) => return self.bind(pod_key, &request.uid, &servers, node).await,
        };

        let response = response.unwrap_or_else(|error| ExtenderResponse::Failed(error.to_string()));
        self.extender_results.put(pod_key, request.uid, response);
        Ok(())
    }

    /// Filters the nodes through each extender in turn, then has each score the remaining ones.
    async fn filter_and_prioritize(
        &self,
        view: &View,
        pod: &Value,
        servers: &[&ExtenderClient],
        nodes: &[Arc<str>],
    ) -> Result<NodeResults, ExtenderError> {
        let mut remaining = nodes.to_vec();
        let mut results = NodeResults::default();

        // The scheduler has one work key for all pods, so its span does not name the pod.
        let namespace = pod["metadata"]["namespace"].as_str();
        let name = pod["metadata"]["name"].as_str();

        for server in servers.iter().filter(|server| !server.extender.filter_verb.is_empty()) {
            let body = extender_args(view, pod, server, &remaining);
            let response = match server.post(&self.webhooks, &server.extender.filter_verb, &body).await {
                Ok(response) => response,
                Err(error) if server.extender.ignorable => {
                    let reason = error.to_string();
                    tracing::warn!(namespace, pod = name, reason, "skipping an ignorable extender that failed");
                    continue;
                }
                Err(error) => return Err(error),
            };

            let allowed = feasible_names(&response);
            let unresolvable: HashMap<&str, &str> =
                string_entries(field(&response, "failedAndUnresolvableNodes")).collect();
            let resolvable: HashMap<&str, &str> = string_entries(field(&response, "failedNodes")).collect();

            remaining.retain(|node| {
                let is_allowed = allowed.contains(&&**node);
                if !is_allowed {
                    let (reason, is_resolvable) = match (unresolvable.get(&**node), resolvable.get(&**node)) {
                        (Some(reason), _) => ((*reason).to_owned(), false),
                        (None, Some(reason)) => ((*reason).to_owned(), true),
                        _ => (format!("node(s) rejected by extender {}", server.extender.url_prefix), true),
                    };
                    results.rejected.insert(node.clone(), (reason, is_resolvable));
                }
                is_allowed
            });

            if remaining.is_empty() {
                break;
            }
        }

        results.scores = remaining.iter().map(|node| (node.clone(), 0)).collect();
        let prioritizers =
            servers.iter().filter(|server| !server.extender.prioritize_verb.is_empty() && !remaining.is_empty());
        for server in prioritizers {
            let body = extender_args(view, pod, server, &remaining);

            // An extender that fails to prioritize adds no score.
            match server.post(&self.webhooks, &server.extender.prioritize_verb, &body).await {
                Err(error) => tracing::warn!(
                    namespace,
                    pod = name,
                    reason = error.to_string(),
                    "extender failed to prioritize nodes; ignoring its scores"
                ),
                Ok(response) => {
                    for item in response.as_array().into_iter().flatten() {
                        let score = field(item, "score").as_i64().unwrap_or(0).clamp(0, MAX_EXTENDER_SCORE);
                        let weighted = score.saturating_mul(server.extender.weight).saturating_mul(MAX_EXTENDER_SCORE);
                        if let Some(sum) = field(item, "host").as_str().and_then(|host| results.scores.get_mut(host)) {
                            *sum = sum.saturating_add(weighted);
                        }
                    }
                }
            }
        }

        Ok(results)
    }

    /// Passes the preemption candidates through each extender in turn.
    async fn process_preemption(
        &self,
        view: &View,
        pod: &Value,
        servers: &[&ExtenderClient],
        mut remaining: Vec<NodeVictims>,
    ) -> Result<HashMap<Arc<str>, Vec<Arc<str>>>, ExtenderError> {
        for server in servers.iter().filter(|server| !server.extender.preempt_verb.is_empty()) {
            let cached = server.extender.node_cache_capable;
            let pod_of = |victim: &Victim| {
                if cached {
                    return json!({ "UID": victim.uid });
                }
                let key = Key::new(&objects::PODS, &victim.namespace, &victim.name);
                view.get(&key).map(|pod| json_of(pod)).unwrap_or_default()
            };

            let name = if cached { "NodeNameToMetaVictims" } else { "NodeNameToVictims" };
            let candidate = |candidate: &NodeVictims| {
                let pods: Vec<Value> = candidate.victims.iter().map(pod_of).collect();
                (candidate.node.to_string(), json!({ "Pods": pods, "NumPDBViolations": candidate.violations }))
            };
            let body = json!({ "Pod": pod, name: remaining.iter().map(candidate).collect::<Map<_, _>>() });

            let response = match server.post(&self.webhooks, &server.extender.preempt_verb, &body).await {
                Ok(response) => response,
                Err(_) if server.extender.ignorable => continue,
                Err(error) => return Err(error),
            };

            let accepted = field(&response, "nodeNameToMetaVictims");
            remaining.retain_mut(|candidate| {
                let Some(kept) = accepted.get(&*candidate.node) else { return false };
                let uids = field(kept, "pods").as_array().into_iter().flatten();
                let victims = uids.filter_map(|pod| field(pod, "uid").as_str()).map(|uid| {
                    let known = candidate.victims.iter().find(|victim| *victim.uid == *uid).cloned();
                    let look_up = || view.by_uid(uid).map(|pod| victim(pod));
                    known.or_else(look_up)
                });

                let victims = victims.flatten().collect();
                candidate.victims = victims;
                true
            });
        }

        let uids = |candidate: NodeVictims| {
            (candidate.node, candidate.victims.into_iter().map(|victim| victim.uid).collect::<Vec<Arc<str>>>())
        };
        Ok(remaining.into_iter().map(uids).collect())
    }

    async fn bind(&self, pod: &Key, uid: &str, servers: &[&ExtenderClient], node: &str) -> Result<(), ExecuteError> {
        let server = servers.first().ok_or_else(|| ExecuteError::Rejected("no extender binds pods".to_owned()))?;
        let body = json!({ "PodName": pod.name(), "PodNamespace": pod.namespace(), "PodUID": uid, "Node": node });
        let bound = server.post(&self.webhooks, &server.extender.bind_verb, &body).await;
        bound.map(drop).map_err(|error| ExecuteError::Unavailable(error.to_string()))
    }
}

fn victim(pod: &Object) -> Victim {
    Victim { namespace: pod.key.namespace().into(), name: pod.key.name().into(), uid: pod.meta.uid.clone() }
}

/// `ExtenderArgs`: node names for `nodeCacheCapable` extenders, otherwise whole Nodes.
fn extender_args(view: &View, pod: &Value, server: &ExtenderClient, nodes: &[Arc<str>]) -> Value {
    if server.extender.node_cache_capable {
        return json!({ "Pod": pod, "Nodes": null, "NodeNames": nodes });
    }
    let node = |name: &Arc<str>| view.get(&Key::new(&objects::NODES, "", name)).map(|node| json_of(node));
    let items: Vec<Value> = nodes.iter().filter_map(node).collect();
    json!({ "Pod": pod, "Nodes": { "metadata": {}, "items": items }, "NodeNames": null })
}

/// The feasible nodes in an `ExtenderFilterResult`.
fn feasible_names(response: &Value) -> Vec<&str> {
    if let Some(feasible_names) = field(response, "nodeNames").as_array() {
        return feasible_names.iter().filter_map(Value::as_str).collect();
    }
    let items = field(field(response, "nodes"), "items").as_array().into_iter().flatten();
    items.filter_map(|node| node["metadata"]["name"].as_str()).collect()
}
