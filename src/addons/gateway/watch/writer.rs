//! Writes status updates, skipping duplicates.

use crate::plan::cache::Settings;
use crate::plan::status::{GATEWAY_API, StatusChange};
use crate::watch::leader::LeaderElection;
use http::Request;
use kube::Client;
use serde_json::Value;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// An identical status is not rewritten within this period. This prevents a write loop if the server normalizes the
/// value.
const DEDUP_PERIOD: Duration = Duration::from_secs(60);
pub const RETRY_DELAY: Duration = Duration::from_secs(5);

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

/// Waits for the next plan. After a failure, waits at most until the current one is due again. Returns `false` when
/// planning has ended.
pub async fn next_round<T>(planned: &mut watch::Receiver<T>, has_failed: bool) -> bool {
    if !has_failed {
        return planned.changed().await.is_ok();
    }
    !matches!(tokio::time::timeout(RETRY_DELAY, planned.changed()).await, Ok(Err(_)))
}

/// Writes the planned statuses while this proxy is the leader. An object whose status is rejected does not delay the
/// others.
pub async fn write(client: &Client, election: &LeaderElection, mut planned: watch::Receiver<Vec<StatusChange>>) {
    // The UID tells an object from its successor of the same name.
    let mut written: HashMap<(String, Option<String>), (Value, Instant)> = HashMap::new();
    let mut failed: HashMap<String, Instant> = HashMap::new();
    let mut has_class = false;

    while next_round(&mut planned, !failed.is_empty()).await {
        failed.retain(|_, since| since.elapsed() < RETRY_DELAY);
        let changes = planned.borrow_and_update().clone();
        if !election.is_leader() {
            continue;
        }

        // This fails until the Gateway API is installed, which may happen later.
        has_class = has_class || ensure_gateway_class(client).await.is_ok();

        written.retain(|_, (_, since)| since.elapsed() < DEDUP_PERIOD);
        for change in changes {
            let path = path(&change);
            let key = (path.clone(), change.uid.clone());
            if failed.contains_key(&path) || written.get(&key).is_some_and(|(status, _)| *status == change.status) {
                continue;
            }

            match send(client, &path, &change).await {
                Ok(()) => {
                    written.insert(key, (change.status, Instant::now()));
                }
                // The object was deleted or modified; the watch event will trigger a new plan.
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                Err(error) => {
                    tracing::warn!("{path}: {error}");
                    failed.insert(path, Instant::now());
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
