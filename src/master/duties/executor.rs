//! Carries out plans through the one write path, fenced by the leadership's term. It makes no choices.

use super::Scheduling;
use super::adapters::Adapters;
use raftsman_api::kind::Subresource;
use raftsman_api::status::Status;
use raftsman_apiserver::purge_namespace;
use raftsman_apiserver::write::{Api, Binding, Caller, DeleteOptions, PatchKind, Preconditions, Target, WriteOptions};
use raftsman_controllers::objects::{AUTOSCALERS, NAMESPACES};
use raftsman_controllers::{Action, ExecuteError, Executor};
use raftsman_state::Key;
use serde_json::{Value, json};
use std::sync::Arc;

/// The executor of one leadership (or of none, for what any master writes).
#[derive(Clone)]
pub struct ApiExecutor {
    api: Arc<Api>,
    term: Option<u64>,
    asked: Option<(Arc<Scheduling>, Arc<Adapters>)>,
}

impl ApiExecutor {
    /// An executor whose writes are refused once the term is over; `None`: unfenced.
    pub fn new(api: Arc<Api>, term: Option<u64>) -> Self {
        Self { api, term, asked: None }
    }

    /// The same, and it carries questions: the scheduler's to extenders, autoscalers' to metrics adapters, and the namespace
    /// controller's to extension API servers.
    #[must_use]
    pub(super) fn asking(self, scheduling: Arc<Scheduling>, adapters: Arc<Adapters>) -> Self {
        Self { asked: Some((scheduling, adapters)), ..self }
    }

    fn caller(&self, controller: &str) -> Caller {
        let user = match controller {
            "default-scheduler" => "system:kube-scheduler".to_owned(),
            controller => format!("system:serviceaccount:kube-system:{controller}"),
        };
        match self.term {
            Some(term) => Caller::duty(user, manager(controller), term),
            None => Caller::system(user, manager(controller)),
        }
    }

    fn target(&self, key: &Key, part: Option<Subresource>) -> Result<Target, ExecuteError> {
        let target = self.api.stored_target(key).map_err(refused)?;
        Ok(Target { part, ..target })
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

/// Whose the fields are that a duty changes. Tools are told by the names of upstream's programs which changes to leave alone, such as
/// an autoscaler's.
fn manager(controller: &str) -> &'static str {
    if controller == "default-scheduler" { "kube-scheduler" } else { "kube-controller-manager" }
}

fn refused(status: Status) -> ExecuteError {
    match (status.code, status.reason) {
        (404, _) => ExecuteError::NotFound(status.message),
        (409, "AlreadyExists") => ExecuteError::AlreadyExists(status.message),
        (409, _) => ExecuteError::Conflict(status.message),
        (429 | 500..=599, _) => ExecuteError::Unavailable(status.message),
        _ => ExecuteError::Refused(status.message),
    }
}

#[async_trait::async_trait]
impl Executor for ApiExecutor {
    async fn execute(&self, controller: &str, action: &Action) -> Result<(), ExecuteError> {
        if !action.is_allowed_to(controller) {
            return Err(ExecuteError::Refused(format!(
                "{controller} has no right to {} {}",
                action.verb(),
                action.key()
            )));
        }
        let caller = self.caller(controller);
        let options = WriteOptions::default();
        let result = match action {
            Action::Create { key, object } => self
                .api
                .create(&caller, &self.target(key, None)?.named_as(""), object.clone(), &options)
                .await
                .map(drop),
            Action::Update { key, revision, object, part } => {
                let mut object = object.clone();
                object["metadata"]["resourceVersion"] = revision.to_string().into();
                self.api.update(&caller, &self.target(key, *part)?, object, &options).await.map(drop)
            }
            Action::Patch { key, uid, revision, patch, part } => {
                self.patch(&caller, &self.target(key, *part)?, uid, *revision, patch).await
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
            Action::Ask { about, question } => match &self.asked {
                Some((_, adapters)) if about.resource == *AUTOSCALERS => {
                    return adapters.ask(caller.user, about, question);
                }
                Some((_, adapters)) if about.resource == *NAMESPACES => {
                    let uid = question["uid"].as_str().unwrap_or_default();
                    purge_namespace(&self.api, &adapters.nodes, about.name(), uid).await
                }
                Some((scheduling, _)) => return scheduling.ask(about, question).await,
                None => return Err(ExecuteError::Refused("nobody is there to be asked".to_owned())),
            },
            Action::AssignPodCidr { node, uid, cidrs } => {
                let patch = json!({ "spec": { "podCIDR": cidrs.first(), "podCIDRs": cidrs } });
                self.patch(&caller, &self.target(node, None)?, uid, None, &patch).await
            }
            Action::Event(note) => {
                return Err(ExecuteError::Refused(format!("the event {} must become a write first", note.reason)));
            }
        };
        result.map_err(refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_controllers::objects::CONFIG_MAPS;

    #[tokio::test]
    async fn a_write_beyond_the_rights_of_a_duty_is_refused() {
        let store = Arc::new(raftsman_store::memory::MemoryStore::default());
        let api = Api::new(store, raftsman_apiserver::ApiConfig::default());
        let executor = ApiExecutor::new(api.clone(), None);
        let create = |kind: &str, key: Key| {
            let metadata = json!({ "name": key.name() });
            Action::Create { key, object: json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata }) }
        };
        let namespace = create("Namespace", Key::new(&NAMESPACES, "", "own"));
        assert!(executor.execute("first-objects-controller", &namespace).await.is_ok());
        let map = create("ConfigMap", Key::new(&CONFIG_MAPS, "own", "a"));
        assert!(matches!(executor.execute("job-controller", &map).await, Err(ExecuteError::Refused(_))));
        assert!(api.store().view().get(map.key()).is_none());
        assert!(executor.execute("bootstrap-signer", &map).await.is_ok());
    }

    #[test]
    fn fields_belong_to_programs_that_tools_know() {
        let names = ["deployment-controller", "horizontal-pod-autoscaler", "default-scheduler"].map(manager);
        assert_eq!(names, ["kube-controller-manager", "kube-controller-manager", "kube-scheduler"]);
    }
}
