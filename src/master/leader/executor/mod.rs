//! Executes controller plans through the API write path, fenced by the leader's term. It makes no decisions.

mod extenders;
mod metrics_adapters;
mod works;

pub use extenders::{Scheduling, SchedulingError};
pub use metrics_adapters::MetricsAdapters;

use crate::metrics;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::write::{Api, Binding, Caller, DeleteOptions, PatchKind, Preconditions, Target, WriteOptions};
use raftsman_apiserver::{NodeClients, purge_namespace};
use raftsman_federation::membership::WORKS;
use raftsman_reconciler::objects::{AUTOSCALERS, NAMESPACES};
use raftsman_reconciler::{Action, ExecuteError, Executor};
use raftsman_resources::kind::Subresource;
use raftsman_state::Key;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Instant;

/// The executor for one leader term, or without a term for writes that any master may make.
#[derive(Clone)]
pub struct ApiExecutor {
    api: Arc<Api>,
    term: Option<u64>,
    query_handlers: Option<(Arc<Scheduling>, Arc<MetricsAdapters>)>,
    nodes: Option<Arc<NodeClients>>,
}

impl ApiExecutor {
    /// Writes are rejected once `term` has ended; `None` means unfenced.
    pub fn new(api: Arc<Api>, term: Option<u64>) -> Self {
        Self { api, term, query_handlers: None, nodes: None }
    }

    /// Also deletes a namespace's objects on extension API servers, which it reaches through `nodes`.
    #[must_use]
    pub fn with_extension_servers(self, nodes: Arc<NodeClients>) -> Self {
        Self { nodes: Some(nodes), ..self }
    }

    /// Also handles queries: the scheduler's to extenders, and the HPA controller's to metrics adapters.
    #[must_use]
    pub fn with_query_handlers(self, scheduling: Arc<Scheduling>, adapters: Arc<MetricsAdapters>) -> Self {
        Self { query_handlers: Some((scheduling, adapters)), ..self }
    }

    fn caller(&self, controller: &str) -> Caller {
        let user = match controller {
            "default-scheduler" => "system:kube-scheduler".to_owned(),
            controller => format!("system:serviceaccount:kube-system:{controller}"),
        };
        match self.term {
            Some(term) => Caller::leader_task(user, field_manager(controller), term),
            None => Caller::system(user, field_manager(controller)),
        }
    }

    fn target(&self, key: &Key, subresource: Option<Subresource>) -> Result<Target, ExecuteError> {
        let target = self.api.stored_target(key).map_err(execute_error)?;
        Ok(Target { subresource, ..target })
    }

    async fn patch(
        &self,
        caller: &Caller,
        target: &Target,
        uid: &str,
        revision: Option<u64>,
        patch: &Value,
    ) -> Result<(), Status> {
        let mut patch = patch.clone();
        patch["metadata"]["uid"] = uid.into();
        if let Some(revision) = revision {
            patch["metadata"]["resourceVersion"] = revision.to_string().into();
        }

        self.api.patch(caller, target, PatchKind::Merge, &patch, &WriteOptions::default()).await.map(drop)
    }
}

/// The field manager of a controller's writes. Uses upstream's names, by which tools recognise changes to leave alone,
/// such as an autoscaler's.
fn field_manager(controller: &str) -> &'static str {
    if controller == "default-scheduler" { "kube-scheduler" } else { "kube-controller-manager" }
}

fn execute_error(status: Status) -> ExecuteError {
    match (status.code, status.reason) {
        (404, _) => ExecuteError::NotFound(status.message),
        (409, "AlreadyExists") => ExecuteError::AlreadyExists(status.message),
        (409, _) => ExecuteError::Conflict(status.message),
        (429 | 500..=599, _) => ExecuteError::Unavailable(status.message),
        _ => ExecuteError::Rejected(status.message),
    }
}

#[async_trait::async_trait]
impl Executor for ApiExecutor {
    async fn execute(&self, controller: &str, action: &Action) -> Result<(), ExecuteError> {
        if !action.is_allowed_for(controller) {
            return Err(ExecuteError::Rejected(format!(
                "{controller} is not allowed to {} {}",
                action.verb(),
                action.key()
            )));
        }

        let caller = self.caller(controller);
        let options = WriteOptions::default();
        let start = Instant::now();

        let result = match action {
            Action::Create { key, object } => self
                .api
                .create(&caller, &self.target(key, None)?.with_name(""), object.clone(), &options)
                .await
                .map(drop),
            Action::Update { key, revision, object, subresource } => {
                let mut object = object.clone();
                object["metadata"]["resourceVersion"] = revision.to_string().into();
                self.api.update(&caller, &self.target(key, *subresource)?, object, &options).await.map(drop)
            }
            Action::Patch { key, uid, revision, patch, subresource } => {
                self.patch(&caller, &self.target(key, *subresource)?, uid, *revision, patch).await
            }
            Action::Delete { key, uid, revision, grace, propagation } => {
                let options = DeleteOptions {
                    grace: *grace,
                    propagation: *propagation,
                    preconditions: Preconditions {
                        uid: Some(uid.to_string()),
                        resource_version: revision.map(|revision| revision.to_string()),
                    },
                    ..DeleteOptions::default()
                };
                self.api.delete(&caller, &self.target(key, None)?, &options).await.map(drop)
            }
            Action::Bind { pod, uid, node } => {
                let binding = Binding { uid: Some(uid.to_string()), ..Binding::to(&**node) };
                self.api.bind(&caller, pod.namespace(), pod.name(), &binding, &options).await.map(drop)
            }
            Action::Query { about, request } if about.resource == *WORKS => {
                return works::execute(&self.api, self.term, request).await;
            }
            Action::Query { about, request } if about.resource == *NAMESPACES => {
                let Some(nodes) = &self.nodes else {
                    return Err(ExecuteError::Rejected(
                        "this executor does not reach extension API servers".to_owned(),
                    ));
                };
                purge_namespace(&self.api, nodes, about.name(), request["uid"].as_str().unwrap_or_default()).await
            }
            Action::Query { about, request } => match &self.query_handlers {
                Some((_, adapters)) if about.resource == *AUTOSCALERS => {
                    return adapters.query_in_background(caller.user, about, request);
                }
                Some((scheduling, _)) => return scheduling.call(about, request).await,
                None => return Err(ExecuteError::Rejected("this executor does not handle queries".to_owned())),
            },
            Action::AssignPodCidr { node, uid, cidrs } => {
                let patch = json!({ "spec": { "podCIDR": cidrs.first(), "podCIDRs": cidrs } });
                self.patch(&caller, &self.target(node, None)?, uid, None, &patch).await
            }
            Action::Event(event) => {
                return Err(ExecuteError::Rejected(format!(
                    "event {} must be converted to a write first",
                    event.reason
                )));
            }
        };

        metrics::record_write(action, result.as_ref().err().map(|status| status.code), start.elapsed());
        result.map_err(execute_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::objects::CONFIG_MAPS;

    #[tokio::test]
    async fn rejects_write_beyond_the_controllers_permissions() {
        let store = Arc::new(raftsman_state::memory::MemoryStore::default());
        let api = Api::new(store, raftsman_apiserver::ApiConfig::default());
        let executor = ApiExecutor::new(api.clone(), None);
        let create = |kind: &str, key: Key| {
            let metadata = json!({ "name": key.name() });
            Action::Create { key, object: json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata }) }
        };

        let namespace = create("Namespace", Key::new(&NAMESPACES, "", "own"));
        assert!(executor.execute("first-objects-controller", &namespace).await.is_ok());

        let map = create("ConfigMap", Key::new(&CONFIG_MAPS, "own", "a"));
        assert!(matches!(executor.execute("job-controller", &map).await, Err(ExecuteError::Rejected(_))));
        assert!(api.store().view().get(map.key()).is_none());
        assert!(executor.execute("bootstrap-signer", &map).await.is_ok());
    }

    #[tokio::test]
    async fn writes_are_counted_with_their_status_codes() {
        let store = Arc::new(raftsman_state::memory::MemoryStore::default());
        let executor = ApiExecutor::new(Api::new(store, raftsman_apiserver::ApiConfig::default()), None);
        let object = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "twice" } });
        let create = Action::Create { key: Key::new(&NAMESPACES, "", "twice"), object };

        assert!(executor.execute("first-objects-controller", &create).await.is_ok());
        assert!(executor.execute("first-objects-controller", &create).await.is_err());

        let text = metrics::render();
        for code in [201, 409] {
            let series = format!("rest_client_requests_total{{code=\"{code}\",host=\"in-process\",method=\"POST\"}} ");
            let count = text.lines().find_map(|line| line.strip_prefix(series.as_str()));
            assert!(count.is_some_and(|count| count != "0"), "{series}\n{text}");
        }
    }

    #[test]
    fn field_managers_have_upstream_names() {
        let names = ["deployment-controller", "horizontal-pod-autoscaler", "default-scheduler"].map(field_manager);
        assert_eq!(names, ["kube-controller-manager", "kube-controller-manager", "kube-scheduler"]);
    }
}
