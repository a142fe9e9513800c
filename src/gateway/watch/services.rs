//! Writes the Services of Gateways that have their own address.

use crate::plan::cache::NamespacedName;
use crate::plan::gateway::services::{ServiceAction, ServiceChange};
use crate::plan::status::GATEWAY_API;
use crate::watch::leader::LeaderElection;
use http::{Method, Request};
use kube::Client;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::watch;

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Applies the planned changes while this proxy is the leader.
pub async fn write(client: &Client, election: &LeaderElection, mut planned: watch::Receiver<Vec<ServiceChange>>) {
    while planned.changed().await.is_ok() {
        let changes = planned.borrow_and_update().clone();
        let mut failed = false;
        for change in &changes {
            if !election.is_leader() {
                break;
            }
            match apply(client, change).await {
                Ok(()) => {}
                // The cache is behind; the watch event will trigger a new plan.
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                Err(error) => {
                    tracing::warn!(service = %change.name, %error, "cannot write the Service of a Gateway; if that is forbidden, apply `raftsman gateway --manifest` again");
                    failed = true;
                }
            }
        }
        if failed {
            tokio::time::sleep(RETRY_DELAY).await;
            planned.mark_changed();
        }
    }
}

async fn apply(client: &Client, change: &ServiceChange) -> Result<(), kube::Error> {
    let collection = format!("/api/v1/namespaces/{}/services", change.name.namespace);
    let object = format!("{collection}/{}", change.name.name);
    let (method, path, body) = match &change.action {
        ServiceAction::Create(service) => (Method::POST, collection, service.clone()),
        ServiceAction::Patch(patch) => (Method::PATCH, object, patch.clone()),
        ServiceAction::Delete { uid, unless_exists } => {
            if let Some((gateway, gateway_uid)) = unless_exists
                && gateway_exists(client, gateway, gateway_uid).await?
            {
                return Ok(());
            }
            (Method::DELETE, object, json!({ "preconditions": { "uid": uid } }))
        }
    };
    let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header("content-type", content_type);
    let request = request.body(body.to_string().into_bytes()).map_err(kube::Error::HttpError)?;
    client.request::<Value>(request).await.map(drop)
}

/// Lists instead of getting, so that a kind that is briefly not served is an error, not a missing object.
async fn gateway_exists(client: &Client, name: &NamespacedName, uid: &str) -> Result<bool, kube::Error> {
    let path =
        format!("{GATEWAY_API}/namespaces/{}/gateways?fieldSelector=metadata.name%3D{}", name.namespace, name.name);
    let list: Value = client.request(Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?).await?;
    Ok(list["items"].as_array().into_iter().flatten().any(|gateway| gateway["metadata"]["uid"] == uid))
}
