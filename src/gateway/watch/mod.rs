//! The control loop: watches objects, computes plans, and writes statuses and Services.

mod cluster;
mod events;
mod leader;
mod objects;
mod reflector;
mod services;
mod writer;

pub use cluster::ClusterState;

use crate::watch::leader::LeaderElection;
use crate::watch::objects::{ENDPOINT_SLICES, WATCHED_KINDS};
use crate::watch::reflector::{Change, reflect};
use anyhow::{Context as _, bail};
use kube::Client;
use parking_lot::Mutex;
use serde::Deserialize as _;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Batches changes that arrive close together into one plan.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(100);

/// Watches the cluster until the process exits. `ready` is called once the first plan is active.
pub async fn run(client: Client, cluster: Arc<ClusterState>, identity: String, ready: impl Fn()) {
    // The channel closes when every kind has been listed.
    let (listing, mut listed) = mpsc::channel::<()>(1);
    for resource in WATCHED_KINDS {
        let (client, cluster, listing) = (client.clone(), Arc::clone(&cluster), Mutex::new(Some(listing.clone())));
        tokio::spawn(async move {
            let on_change = |change: Change| {
                cluster.apply(&resource, change);
                listing.lock().take();
            };
            reflect(client, resource.source, on_change).await;
        });
    }
    {
        let (client, cluster, listing) = (client.clone(), Arc::clone(&cluster), Mutex::new(Some(listing)));
        tokio::spawn(async move {
            let on_change = |change: Change| {
                cluster.apply_slices(change);
                listing.lock().take();
            };
            reflect(client, ENDPOINT_SLICES, on_change).await;
        });
    }
    let _ = listed.recv().await;
    let (statuses, planned) = watch::channel(Vec::new());
    let (warnings, warnings_rx) = watch::channel(Vec::new());
    let (services, services_rx) = watch::channel(Vec::new());
    let election = LeaderElection::default();
    let namespace = client.default_namespace().to_owned();
    let leading = election.run(client.clone(), &namespace, &identity, || cluster.changed.notify_one());
    let writing = writer::write(&client, &election, planned, &cluster.changed);
    let provisioning = services::write(&client, &election, services_rx);
    let recording = events::record(&client, &election, warnings_rx);
    let planning = async {
        loop {
            let planned = cluster.plan();
            statuses.send_replace(planned.statuses);
            services.send_replace(planned.services);
            warnings.send_replace(planned.warnings);
            ready();
            tokio::time::sleep(DEBOUNCE_DELAY).await;
            cluster.changed.notified().await;
        }
    };
    tokio::join!(leading, writing, provisioning, recording, planning);
}

/// Loads a static set of objects from a file instead of a cluster.
///
/// # Errors
///
/// Fails if the file cannot be read or contains an unsupported kind.
pub fn read_file(cluster: &ClusterState, path: &Path) -> anyhow::Result<()> {
    let context = || path.display().to_string();
    let text = std::fs::read_to_string(path).with_context(context)?;
    for document in serde_yaml::Deserializer::from_str(&text) {
        let object = Value::deserialize(document).with_context(context)?;
        let kind = object["kind"].as_str().unwrap_or_default().to_owned();
        let watched: Vec<_> = WATCHED_KINDS.iter().filter(|resource| resource.kind == kind).collect();
        if kind == "EndpointSlice" {
            cluster.apply_slices(Change::Put(object));
            continue;
        }
        if watched.is_empty() && !object.is_null() {
            bail!("{}: unsupported kind {kind:?}", context());
        }
        for resource in watched.into_iter().filter(|resource| (resource.source.filter)(&object)) {
            cluster.apply(resource, Change::Put(object.clone()));
        }
    }
    cluster.plan().warnings.iter().for_each(events::log);
    Ok(())
}
