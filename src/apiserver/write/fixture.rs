//! Test fixture: a write path over an in-memory store.
#![allow(clippy::unwrap_used, reason = "tests")]

use super::{Api, Caller, Target, WriteContext, WriteOptions};
use crate::config::ApiConfig;
use crate::webhook_client::WebhookResponses;
use raftsman_registry::kind::RequestTime;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::Store;
use raftsman_state::{Key, Object};
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) struct Fixture {
    pub api: Arc<Api>,
    pub store: Arc<MemoryStore>,
    pub caller: Caller,
}

pub(super) async fn fixture() -> Fixture {
    fixture_with(ApiConfig::default()).await
}

pub(super) async fn fixture_with(config: ApiConfig) -> Fixture {
    let store = Arc::new(MemoryStore::default());
    let api = Api::new(store.clone(), config);
    let caller = Caller::system("system:test", "test");
    crate::bootstrap(&api, &caller).await.unwrap();
    Fixture { api, store, caller }
}

pub(super) fn target(plural: &str, name: &str) -> Target {
    let group = if matches!(plural, "deployments" | "replicasets") { "apps" } else { "" };
    let namespace = if plural == "namespaces" || plural == "nodes" { "" } else { "default" };
    Target::named(group, "v1", plural, namespace, name).unwrap()
}

pub(super) fn value(object: &Object) -> Value {
    serde_json::from_slice(&object.json()).unwrap()
}

pub(super) fn pod(name: &str) -> Value {
    json!({ "metadata": { "name": name }, "spec": { "containers": [{ "name": "c", "image": "i" }] } })
}

pub(super) fn service(name: &str, spec: Value) -> Value {
    let mut service = json!({ "metadata": { "name": name }, "spec": { "ports": [{ "port": 80 }] } });
    for (key, value) in spec.as_object().unwrap() {
        service["spec"][key] = value.clone();
    }
    service
}

impl Fixture {
    /// Runs `plan` on the current state, with a fixed time and request UID.
    pub fn with_context<T>(&self, plan: impl FnOnce(&WriteContext<'_>) -> T) -> T {
        let view = self.store.view();
        plan(&WriteContext {
            view: &view,
            kinds: &self.api.kinds(&view),
            request_time: &RequestTime { now: "2030-01-02T03:04:05Z".to_owned() },
            request_uid: "request",
            webhook_responses: &WebhookResponses::default(),
        })
    }

    /// Adds a validating webhook for a core resource. The fixture has no webhook client, so each call fails.
    pub async fn add_unreachable_webhook(
        &self,
        resource: &str,
    ) -> Result<Arc<Object>, raftsman_apimachinery::status::Status> {
        let rule = json!({ "operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": [resource] });
        let webhook = json!({
            "name": "a.example.com", "rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": { "service": { "namespace": "default", "name": "missing" } },
        });
        let target = Target::named("admissionregistration.k8s.io", "v1", "validatingwebhookconfigurations", "", "");
        let config = json!({ "metadata": { "name": "a" }, "webhooks": [webhook] });
        self.api.create(&self.caller, &target.unwrap(), config, &WriteOptions::default()).await
    }

    pub async fn create(
        &self,
        plural: &str,
        json: Value,
    ) -> Result<Arc<Object>, raftsman_apimachinery::status::Status> {
        self.api.create(&self.caller, &target(plural, ""), json, &WriteOptions::default()).await
    }

    pub fn is_reserved(&self, resource: &str, name: &str) -> bool {
        self.store.view().get(&Key::new(&resource.into(), "", name)).is_some()
    }
}
