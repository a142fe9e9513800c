//! The cluster's side: objects come in, plans follow, statuses go out.

mod cluster;
mod events;
mod feed;
mod lead;
mod objects;
mod writer;

pub use cluster::Cluster;

use crate::watch::feed::{Change, follow};
use crate::watch::lead::Lead;
use crate::watch::objects::{FOLLOWED, SLICES};
use anyhow::{Context as _, bail};
use kube::Client;
use parking_lot::Mutex;
use serde::Deserialize as _;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Objects that change together make one plan.
const GATHER: Duration = Duration::from_millis(100);

/// Follows the cluster for as long as the process runs. `ready` is called when the first plan is in force.
pub async fn run(client: Client, cluster: Arc<Cluster>, me: String, ready: impl Fn()) {
    // Its end comes when each kind has been listed.
    let (listing, mut listed) = mpsc::channel::<()>(1);
    for followed in FOLLOWED {
        let (client, cluster, listing) = (client.clone(), Arc::clone(&cluster), Mutex::new(Some(listing.clone())));
        tokio::spawn(async move {
            let tell = |change: Change| {
                cluster.apply(|world| (followed.put)(world, change));
                listing.lock().take();
            };
            follow(client, followed.wanted, tell).await;
        });
    }
    {
        let (client, cluster, listing) = (client.clone(), Arc::clone(&cluster), Mutex::new(Some(listing)));
        tokio::spawn(async move {
            let tell = |change: Change| {
                cluster.apply_slices(change);
                listing.lock().take();
            };
            follow(client, SLICES, tell).await;
        });
    }
    let _ = listed.recv().await;
    let (statuses, planned) = watch::channel(Vec::new());
    let (warnings, warned) = watch::channel(Vec::new());
    let lead = Lead::default();
    let namespace = client.default_namespace().to_owned();
    let leading = lead.run(client.clone(), &namespace, &me, || cluster.changed.notify_one());
    let writing = writer::write(&client, &lead, planned, &cluster.changed);
    let recording = events::record(&client, &lead, warned);
    let planning = async {
        loop {
            let planned = cluster.plan();
            statuses.send_replace(planned.0);
            warnings.send_replace(planned.1);
            ready();
            tokio::time::sleep(GATHER).await;
            cluster.changed.notified().await;
        }
    };
    tokio::join!(leading, writing, recording, planning);
}

/// Takes the objects of a file instead, as they are.
///
/// # Errors
/// The file cannot be read, or has what is not served here.
pub fn read_file(cluster: &Cluster, path: &Path) -> anyhow::Result<()> {
    let about = || path.display().to_string();
    let text = std::fs::read_to_string(path).with_context(about)?;
    for document in serde_yaml::Deserializer::from_str(&text) {
        let object = Value::deserialize(document).with_context(about)?;
        let kind = object["kind"].as_str().unwrap_or_default().to_owned();
        match FOLLOWED.iter().find(|followed| followed.kind == kind) {
            Some(followed) => cluster.apply(|world| (followed.put)(world, Change::Put(object))),
            None if kind == "EndpointSlice" => cluster.apply_slices(Change::Put(object)),
            None if object.is_null() => {}
            None => bail!("{}: a {kind:?} is nothing to a proxy", about()),
        }
    }
    cluster.plan().1.iter().for_each(events::log);
    Ok(())
}
