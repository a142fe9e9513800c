//! Reads and writes the federation's objects in this cluster, with an administrator's rights.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::plural::guess_plural;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At as _;
use raftsman_apiserver::write::{Api, Caller, DeleteOptions, Target, WriteOptions};
use raftsman_federation::membership::{self, json_of};
use raftsman_federation::model::{GROUP, NAMESPACE};
use raftsman_reconciler::objects::NAMESPACES;
use raftsman_resources::crd::CRDS;
use raftsman_state::{Key, Object, Resource, View};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const FIELD_MANAGER: &str = "raftsman-federation";
/// Marks the CRDs that a newer version may replace.
const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(crate) struct Objects {
    pub api: Arc<Api>,
    pub caller: Caller,
}

impl Objects {
    /// Writes are rejected once `term` has ended; `None` means unfenced.
    pub fn new(api: Arc<Api>, term: Option<u64>) -> Self {
        Self { api, caller: Caller { term, manager: FIELD_MANAGER.to_owned(), ..Caller::leader(0) } }
    }

    /// A linearizable view.
    pub async fn read(&self) -> Result<View, Status> {
        self.api.store().read().await.map_err(|error| Status::unavailable(error.to_string()))
    }

    pub async fn apply(&self, object: &Value) -> Result<(), Status> {
        let target = self.api.stored_target(&key_of(object))?;
        let options = WriteOptions { manager: Some(FIELD_MANAGER.to_owned()), force: true, ..WriteOptions::default() };
        self.api.apply(&self.caller, &target, object, &options).await.map(drop)
    }

    /// Replaces the version that the object names, or creates it if it names none.
    pub async fn put(&self, object: Value) -> Result<(), Status> {
        let target = self.api.stored_target(&key_of(&object))?;
        let options = WriteOptions::default();
        if object.has("metadata.resourceVersion") {
            return self.api.update(&self.caller, &target, object, &options).await.map(drop);
        }
        self.api.create(&self.caller, &target.with_name(""), object, &options).await.map(drop)
    }

    /// Deletes an object. Fails if it is gone or, given a `resource_version`, has changed.
    pub async fn delete(&self, key: &Key, resource_version: Option<String>) -> Result<(), Status> {
        let mut options = DeleteOptions::default();
        options.preconditions.resource_version = resource_version;
        self.api.delete(&self.caller, &self.api.stored_target(key)?, &options).await.map(drop)
    }

    /// Deletes an object unless it is gone or being deleted.
    pub async fn remove(&self, key: &Key) -> Result<(), Status> {
        if self.api.store().view().get(key).is_none_or(|object| object.meta.deleting) {
            return Ok(());
        }
        match self.delete(key, None).await {
            Err(status) if status.code != 404 => Err(status),
            _ => Ok(()),
        }
    }

    /// Installs or updates the CRDs, and waits until they are served. Standard CRDs that someone else has installed are
    /// left as they are.
    pub async fn install_crds(&self) -> Result<(), Status> {
        let view = self.read().await?;
        let mut resources = Vec::new();
        for mut crd in membership::all_crds() {
            resources.push(Resource::new(crd.text("spec.group"), crd.text("spec.names.plural")));
            let is_foreign = |existing: &Arc<Object>| existing.meta.label(MANAGED_BY_LABEL) != Some(FIELD_MANAGER);
            if crd.text("spec.group") == GROUP || !view.get(&key_of(&crd)).is_some_and(is_foreign) {
                crd["metadata"]["labels"][MANAGED_BY_LABEL] = FIELD_MANAGER.into();
                self.apply(&crd).await?;
            }
        }

        let are_served = |view: &View| {
            let kinds = self.api.kinds(view);
            resources.iter().all(|resource| Target::from_key(&kinds, &Key::new(resource, "", "")).is_some())
        };
        self.wait_until("the federation's CRDs are established", &are_served).await
    }

    /// Waits until a namespace that is being deleted is gone.
    pub async fn wait_for_deletion(&self, namespace: &str) -> Result<(), Status> {
        let key = Key::new(&NAMESPACES, "", namespace);
        let is_settled = |view: &View| view.get(&key).is_none_or(|object| !object.meta.deleting);
        self.wait_until(&format!("the previous namespace {namespace} is deleted"), &is_settled).await
    }

    pub async fn wait_until(&self, what: &str, is_done: &(dyn Fn(&View) -> bool + Sync)) -> Result<(), Status> {
        let store = self.api.store();
        let mut revisions = store.revisions();
        let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
        while !is_done(&store.view()) {
            if !matches!(tokio::time::timeout_at(deadline, revisions.changed()).await, Ok(Ok(()))) {
                return Err(Status::unavailable(format!("timed out waiting until {what}; try again")));
            }
        }
        Ok(())
    }
}

/// The key of an object of one of the kinds that the federation writes.
pub(crate) fn key_of(object: &Value) -> Key {
    let group = object.text("apiVersion").rsplit_once('/').map_or("", |(group, _)| group);
    let resource = match object.text("kind") {
        "CustomResourceDefinition" => Resource::from(CRDS),
        kind => Resource::new(group, &guess_plural(kind)),
    };
    Key::new(&resource, object.text("metadata.namespace"), object.text("metadata.name"))
}

/// A Secret in the federation's namespace that holds `value` as JSON.
pub(crate) fn secret(name: &str, value: &impl Serialize) -> Value {
    let data = json!({ "value": STANDARD.encode(json!(value).to_string()) });
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name, "namespace": NAMESPACE }, "data": data })
}

/// Reads what [`secret`] has stored.
pub(crate) fn secret_value<T: DeserializeOwned>(secret: &Object) -> Option<T> {
    serde_json::from_slice(&STANDARD.decode(json_of(secret).text("data.value")).ok()?).ok()
}

pub(crate) fn config_map(name: &str, data: Value) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name, "namespace": NAMESPACE }, "data": data })
}

pub(crate) fn conflict(message: impl ToString) -> Status {
    Status::new(409, "Conflict", message.to_string())
}
