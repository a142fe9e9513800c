//! Writes status updates, skipping duplicates.

use crate::plan::cache::Settings;
use crate::plan::status::{GATEWAY_API, StatusChange};
use crate::watch::leader::LeaderElection;
use http::Request;
use kube::Client;
use serde_json::Value;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// An identical status is not rewritten within this period. This prevents a write loop if the server normalizes the
/// value.
const DEDUP_PERIOD: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Creates the GatewayClass. The manifest cannot, because it would contain an object of a kind that it defines itself.
async fn ensure_gateway_class(client: &Client) -> Result<(), kube::Error> {
    let class = serde_json::json!({
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "GatewayClass",
        "metadata": { "name": "raftsman" },
        "spec": { "controllerName": Settings::default().gateway_controller },
    });
    let request = Request::post(format!("{GATEWAY_API}/gatewayclasses")).header("content-type", "application/json");
    let request = request.body(class.to_string().into_bytes()).map_err(kube::Error::HttpError)?;
    match client.request::<Value>(request).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        result => result.map(drop),
    }
}

/// Writes the planned statuses while this proxy is the leader. After an error, notifies `changed` to request a new
/// plan.
pub async fn write(
    client: &Client,
    election: &LeaderElection,
    mut planned: watch::Receiver<Vec<StatusChange>>,
    changed: &Notify,
) {
    let mut written: HashMap<String, (Value, Instant)> = HashMap::new();
    let mut has_class = false;
    while planned.changed().await.is_ok() {
        let changes = planned.borrow_and_update().clone();
        if !election.is_leader() {
            continue;
        }
        // This fails until the Gateway API is installed, which may happen later.
        has_class = has_class || ensure_gateway_class(client).await.is_ok();
        written.retain(|_, (_, since)| since.elapsed() < DEDUP_PERIOD);
        for change in changes {
            let path = path(&change);
            if written.get(&path).is_some_and(|(status, _)| *status == change.status) {
                continue;
            }
            match send(client, &path, &change).await {
                Ok(()) => {
                    written.insert(path, (change.status, Instant::now()));
                }
                // The object was deleted or modified; the watch event will trigger a new plan.
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                Err(error) => {
                    tracing::warn!("{path}: {error}");
                    tokio::time::sleep(RETRY_DELAY).await;
                    changed.notify_one();
                }
            }
        }
    }
}

fn path(change: &StatusChange) -> String {
    let namespace = match change.name.namespace.as_str() {
        "" => String::new(),
        namespace => format!("/namespaces/{namespace}"),
    };
    format!("{}{namespace}/{}/{}/status", change.api, change.plural, change.name.name)
}

async fn send(client: &Client, path: &str, change: &StatusChange) -> Result<(), kube::Error> {
    let patch = serde_json::json!({
        "metadata": { "resourceVersion": change.resource_version },
        "status": change.status,
    });
    let request = Request::patch(path).header("content-type", "application/merge-patch+json");
    let request = request.body(patch.to_string().into_bytes()).map_err(kube::Error::HttpError)?;
    client.request::<Value>(request).await.map(drop)
}
