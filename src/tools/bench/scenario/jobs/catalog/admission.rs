//! Admission policies, webhooks and quotas.

use super::super::stub_server::{Content, StubServer};
use super::prelude::*;
use crate::cluster::host_profile;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_pki::CertificateAuthority;
use raftsman_util::tls::{Identity, server_config};
use std::net::TcpListener;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::server::NoClientAuth;

pub(super) const JOBS: &[Job] = &[
    Job::new("policy-change", Among(10, "policies"), |trial| Box::pin(change_policy(trial))),
    Job::new("policy-check", Of(5, "policies"), |trial| Box::pin(write_under_policies(trial, CHECKED))),
    Job::new("policy-bypass", Among(10, "policies"), |trial| Box::pin(write_under_policies(trial, "unchecked"))),
    Job::new("webhook", Of(2, "webhooks"), |trial| Box::pin(write_through_webhooks(trial))),
    Job::new("quota", Among(30, "pods"), |trial| Box::pin(charge_quota(trial))),
];

const ADMISSION: &str = "admissionregistration.k8s.io/v1";
/// The ConfigMap that policies and webhooks select.
const CHECKED: &str = "checked";

fn rules() -> Value {
    json!([{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": ["configmaps"] }])
}

fn selector() -> Value {
    json!({ "matchLabels": { "app": CHECKED } })
}

/// Rejects one value.
fn policy(number: usize, forbidden: &str) -> Value {
    let spec = json!({
        "matchConstraints": { "resourceRules": rules(), "objectSelector": selector() },
        "validations": [
            { "expression": format!("object.data.value != '{forbidden}'"), "message": "forbidden value" },
            { "expression": "object.metadata.labels.all(key, !key.startsWith('internal.example/'))" },
        ],
    });
    object(ADMISSION, "ValidatingAdmissionPolicy", format!("policy-{number}"), json!({ "spec": spec }))
}

/// Creates `trial.size` policies with their bindings, and waits until all are in effect.
async fn create_policies(trial: &Trial<'_>) -> Result<()> {
    let forbidden = |number| format!("forbidden-{number}-of-{}", trial.size);
    let binding = |number| {
        let name = format!("policy-{number}");
        let spec = json!({ "policyName": name, "validationActions": ["Deny"] });
        object(ADMISSION, "ValidatingAdmissionPolicyBinding", name, json!({ "spec": spec }))
    };

    trial.api.create_all(trial.size, |number| policy(number, &forbidden(number))).await?;
    trial.api.create_all(trial.size, binding).await?;
    for number in 0..trial.size {
        wait_for_rejection(trial, &forbidden(number)).await?;
    }

    Ok(())
}

async fn wait_for_rejection(trial: &Trial<'_>, value: &str) -> Result<()> {
    let checked = config_map(CHECKED, value);
    let path = format!("{}?dryRun=All", collection_of(&checked));

    let is_rejected = async || {
        let (_, body) = trial.api.client.request(Method::POST, &path, JSON, checked.to_string().into()).await?;
        Ok(String::from_utf8_lossy(&body).contains("forbidden value"))
    };
    eventually(&format!("the rejection of {value}"), is_rejected).await
}

async fn change_policy(trial: &Trial<'_>) -> Result<Cost> {
    create_policies(trial).await?;

    let operation = async |n| {
        let forbidden = format!("revision-{n}");
        let changed = policy(0, &forbidden);

        trial.api.merge(&changed, &json!({ "spec": changed["spec"] })).await?;
        wait_for_rejection(trial, &forbidden).await
    };
    trial.measure(operation).await
}

async fn write_under_policies(trial: &Trial<'_>, name: &str) -> Result<Cost> {
    create_policies(trial).await?;
    let written = trial.api.create(&config_map(name, "initial")).await?;

    let operation = async |n: u64| {
        let data = json!({ "value": n.to_string() });
        let stored = trial.api.merge(&written, &json!({ "data": data })).await?;
        ensure!(stored["data"] == data, "the data did not change: {stored}");
        Ok(())
    };
    trial.measure(operation).await
}

async fn write_through_webhooks(trial: &Trial<'_>) -> Result<Cost> {
    let ca = CertificateAuthority::generate("webhook")?;
    let credentials = ca.issue_host(&host_profile("webhook"))?;
    let identity = Identity { certificate: credentials.certificate.as_bytes(), key: credentials.key.as_bytes() };
    let tls = TlsAcceptor::from(Arc::new(server_config(identity, Arc::new(NoClientAuth), &[b"http/1.1"])?));
    let server = StubServer::start(TcpListener::bind("127.0.0.1:0")?, Some(tls), Arc::new(copy_value))?;

    let webhook = |number| {
        json!({
            "name": format!("hook-{number}.bench.example"),
            "clientConfig": {
                "url": format!("https://{}/hook-{number}", server.address),
                "caBundle": STANDARD.encode(ca.certificate()),
            },
            "rules": rules(),
            "objectSelector": selector(),
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        })
    };
    let webhooks: Vec<Value> = (0..trial.size).map(webhook).collect();
    let checked = trial.api.create(&config_map(CHECKED, "initial")).await?;
    trial
        .api
        .create(&object(ADMISSION, "MutatingWebhookConfiguration", "hooks", json!({ "webhooks": webhooks })))
        .await?;

    let operation = async |n: u64| {
        let value = json!(n.to_string());
        let is_mutated = async || {
            let stored = trial.api.merge(&checked, &json!({ "data": { "value": value } })).await?;
            Ok((0..trial.size).all(|number| stored["data"][format!("hook-{number}")] == value))
        };
        eventually("the changes of all webhooks", is_mutated).await
    };
    trial.measure(operation).await
}

/// A mutating webhook that copies a ConfigMap's value to the key that its path names.
fn copy_value(path: &str, body: &[u8]) -> Option<Content> {
    let review: Value = serde_json::from_slice(body).ok()?;
    let request = &review["request"];
    let patch = json!([{ "op": "add", "path": format!("/data{path}"), "value": request["object"]["data"]["value"] }]);

    let response = json!({
        "uid": request["uid"],
        "allowed": true,
        "patchType": "JSONPatch",
        "patch": STANDARD.encode(patch.to_string()),
    });
    let review = json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response });
    Some(Content { media_type: JSON, body: review.to_string().into() })
}

/// Creates and deletes a pod in a namespace with a ResourceQuota.
async fn charge_quota(trial: &Trial<'_>) -> Result<Cost> {
    let hard = json!({ "pods": "100k", "requests.cpu": "1k" });
    let quota = object("v1", "ResourceQuota", "team", json!({ "spec": { "hard": hard } }));
    let wait_for_usage = async |pods: usize| {
        // Quantities are canonical: 1000 is written as 1k.
        let expected = if pods.is_multiple_of(1000) { format!("{}k", pods / 1000) } else { pods.to_string() };
        trial.api.wait_until(&quota, |quota| quota["status"]["used"]["pods"] == expected).await.map(drop)
    };

    trial.api.create_all(trial.size, pending_pod).await?;
    trial.api.create(&quota).await?;
    wait_for_usage(trial.size).await?;

    let operation = async |n: u64| {
        let pod = trial.api.create(&pending_pod(trial.size + n as usize)).await?;
        wait_for_usage(trial.size + 1).await?;

        trial.api.delete(&pod).await?;
        wait_for_usage(trial.size).await
    };
    trial.measure(operation).await
}
