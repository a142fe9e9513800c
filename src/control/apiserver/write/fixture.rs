//! Test fixture: a write path over an in-memory store.
#![allow(clippy::unwrap_used, reason = "tests")]

use super::context::RequestInputs;
use super::{Api, Caller, Target, WriteContext, WriteOptions};
use crate::config::ApiConfig;
use raftsman_resources::kind::RequestTime;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::Store;
use raftsman_state::{Key, Object};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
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

pub(super) fn pick<T: Clone>(random: &mut StdRng, items: &[T]) -> T {
    items.choose(random).unwrap().clone()
}

/// A non-empty text that needs escaping, or resembles what the fast paths look for in JSON.
pub(super) fn random_text(random: &mut StdRng) -> String {
    let parts = ["a", "\"\\\n\u{1}é😀", r#"{"i:0":{}}"#, r#""f:status""#, r#""resourceVersion":"""#, r#""ephemeral""#];
    [pick(random, &parts), pick(random, &parts)].concat()
}

/// A valid pod without a name, with a random selection of the fields that the fast paths treat specially.
pub(super) fn random_pod(random: &mut StdRng) -> Value {
    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let env = json!([{ "name": "TEXT", "value": random_text(random) }]);
    let mut pod = json!({
        "metadata": { "labels": { "app": "web" }, "annotations": { "text": random_text(random) } },
        "spec": { "containers": [{ "name": "c", "image": "i:1", "env": env, "resources": { "requests": { "cpu": "0.5" } } }] },
    });

    for (field, content) in [
        ("nodeName", json!("n")),
        ("hostNetwork", json!(true)),
        ("restartPolicy", json!("Never")),
        ("automountServiceAccountToken", json!(false)),
        ("resourceClaims", json!([{ "name": "gpu", "resourceClaimName": "shared" }])),
        ("volumes", json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "data" } }])),
        ("volumes", json!([{ "name": "v", "ephemeral": { "volumeClaimTemplate": { "spec": claim } } }])),
    ] {
        if pick(random, &[true, false, false]) {
            pod["spec"][field] = content;
        }
    }

    pod
}

impl Fixture {
    /// Runs `plan` on the current state, with a time and a request UID that depend only on `request`.
    pub fn with_context<T>(&self, request: u32, plan: impl FnOnce(&WriteContext<'_>) -> T) -> T {
        let view = self.store.view();
        let now = raftsman_apimachinery::time::add_seconds("2030-01-02T03:04:05Z", request.into()).unwrap();
        let request = RequestInputs::new(RequestTime { now }, request.to_string());

        self.api.plan_inputs().with_context(&view, &request, plan)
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
