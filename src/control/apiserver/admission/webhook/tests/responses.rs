//! Which responses admit a write, deny it, or count as a failed call.

use super::configuration;
use crate::config::ApiConfig;
use crate::webhook_client::{WebhookClient, WebhookRequest, WebhookResult};
use crate::write::{Api, Caller, DeleteOptions, Target, WriteOptions};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::patch;
use raftsman_apimachinery::status::Status;
use raftsman_state::memory::MemoryStore;
use serde_json::{Value, json};
use std::sync::Arc;

const MUTATING: &str = "MutatingWebhookConfiguration";
const VALIDATING: &str = "ValidatingWebhookConfiguration";

const ADD_DATA: &str = r#"[{"op": "add", "path": "/data", "value": {"a": "b"}}]"#;

/// Returns a review that allows the request, changed by this merge patch.
struct AlteredWebhook(Value);

#[async_trait::async_trait]
impl WebhookClient for AlteredWebhook {
    async fn call(&self, call: &WebhookRequest) -> WebhookResult {
        let sent = call.json();
        let response = json!({ "uid": sent["request"]["uid"], "allowed": true });
        let review = json!({ "kind": "AdmissionReview", "apiVersion": sent["apiVersion"], "response": response });

        Ok(patch::merge(&review, &self.0).unwrap())
    }
}

#[derive(Debug, Clone, Copy)]
struct Hook {
    kind: &'static str,
    version: &'static str,
    operation: &'static str,
}

impl Hook {
    fn on_create(kind: &'static str, version: &'static str) -> Self {
        Self { kind, version, operation: "CREATE" }
    }

    /// Creates and deletes a ConfigMap.
    async fn write(self, failure_policy: &str, change: &Value) -> Result<(), Status> {
        let client = Arc::new(AlteredWebhook(change.clone()));
        let api = Api::with_webhook_client(Arc::new(MemoryStore::default()), ApiConfig::default(), client);
        let caller = Caller { term: None, ..Caller::leader(0) };
        crate::bootstrap(&api, &caller).await.unwrap();

        let mut config = configuration(self.kind, "/", failure_policy);
        config["webhooks"][0]["admissionReviewVersions"] = json!([self.version]);
        config["webhooks"][0]["matchConditions"] = json!([]);
        config["webhooks"][0]["rules"][0]["operations"] = json!([self.operation]);

        let plural = raftsman_apimachinery::plural::guess_plural(self.kind);
        let hooks = Target::named("admissionregistration.k8s.io", "v1", &plural, "", "").unwrap();
        api.create(&caller, &hooks, config, &WriteOptions::default()).await.unwrap();

        let target = Target::named("", "v1", "configmaps", "default", "map").unwrap();
        api.create(&caller, &target, json!({}), &WriteOptions::default()).await?;
        api.delete(&caller, &target, &DeleteOptions::default()).await.map(drop)
    }
}

fn with_patch(patch_type: Option<&str>, operations: &str) -> Value {
    json!({ "response": { "patchType": patch_type, "patch": STANDARD.encode(operations) } })
}

#[tokio::test]
async fn an_invalid_response_follows_the_failure_policy() {
    for (kind, version, change) in [
        (VALIDATING, "v1", json!({ "response": null })),
        (VALIDATING, "v1", json!({ "response": { "uid": "other" } })),
        (VALIDATING, "v1", json!({ "kind": null })),
        (VALIDATING, "v1", json!({ "apiVersion": null })),
        (VALIDATING, "v1", json!({ "apiVersion": "admission.k8s.io/v1beta1" })),
        (VALIDATING, "v1beta1", json!({ "apiVersion": "admission.k8s.io/v1" })),
        (VALIDATING, "v1", json!({ "response": { "allowed": "true" } })),
        (VALIDATING, "v1", json!({ "response": { "warnings": "text" } })),
        (VALIDATING, "v1", json!({ "response": { "auditAnnotations": { "a": 1 } } })),
        (VALIDATING, "v1beta1", json!({ "response": { "status": { "code": "200" } } })),
        (VALIDATING, "v1", with_patch(None, ADD_DATA)),
        (VALIDATING, "v1", with_patch(Some("JSONPatch"), "")),
        (MUTATING, "v1", with_patch(None, ADD_DATA)),
        (MUTATING, "v1", with_patch(Some("JSONPatch"), "")),
        (MUTATING, "v1", with_patch(Some(""), ADD_DATA)),
        (MUTATING, "v1", with_patch(Some("MergePatch"), ADD_DATA)),
        (MUTATING, "v1", with_patch(Some("JSONPatch"), "{}")),
        (MUTATING, "v1beta1", json!({ "response": { "patch": "not base64" } })),
        (MUTATING, "v1beta1", json!({ "response": { "patch": [{ "op": "remove", "path": "/data" }] } })),
    ] {
        let hook = Hook::on_create(kind, version);

        let error = hook.write("Fail", &change).await.unwrap_err();
        assert!(error.message.contains("failed calling webhook"), "{hook:?} {change}: {error}");
        assert_eq!(error.code, 500);

        assert_eq!(hook.write("Ignore", &change).await, Ok(()), "{hook:?} {change}");
    }
}

#[tokio::test]
async fn responses_that_kubernetes_tolerates_admit_the_write() {
    let wrapped_patch = format!("{}\n", STANDARD.encode(ADD_DATA));

    for (kind, version, change) in [
        (VALIDATING, "v1", with_patch(None, "")),
        (VALIDATING, "v1beta1", json!({ "kind": null, "apiVersion": null, "response": { "uid": null } })),
        (VALIDATING, "v1beta1", with_patch(Some("JSONPatch"), ADD_DATA)),
        (MUTATING, "v1beta1", with_patch(None, ADD_DATA)),
        (MUTATING, "v1", with_patch(Some("JSONPatch"), "null")),
        (MUTATING, "v1", with_patch(Some("MergePatch"), "[]")),
        (MUTATING, "v1", json!({ "response": { "patch": [] } })),
        (MUTATING, "v1", json!({ "response": { "patchType": "JSONPatch", "patch": wrapped_patch } })),
    ] {
        let hook = Hook::on_create(kind, version);

        assert_eq!(hook.write("Fail", &change).await, Ok(()), "{hook:?} {change}");
    }
}

#[tokio::test]
async fn a_denial_with_an_unusable_patch_is_not_ignored() {
    let mut change = with_patch(Some("JSONPatch"), "not JSON");
    change["response"]["allowed"] = json!(false);

    let error = Hook::on_create(MUTATING, "v1").write("Ignore", &change).await.unwrap_err();
    assert!(error.message.contains("denied the request"), "{error}");
}

#[tokio::test]
async fn a_patch_with_operations_fails_a_delete() {
    let hook = Hook { kind: MUTATING, version: "v1", operation: "DELETE" };
    assert_eq!(hook.write("Fail", &with_patch(Some("JSONPatch"), "[]")).await, Ok(()));

    let error = hook.write("Ignore", &with_patch(Some("JSONPatch"), ADD_DATA)).await.unwrap_err();
    assert!(error.message.ends_with("a delete has no object to patch"), "{error}");
}
