//! Creates local volumes throughout the run, writes a marker file into each, and releases every second one.
//!
//! Markers are looked up on the nodes' disks, not through the API: after a restore the API no longer knows newer volumes.

use super::{Context, Workload};
use crate::cluster::Cluster;
use crate::faults::rolls_back;
use crate::lab::ApiResult;
use crate::record::{FaultSpan, VolumeMarker};
use crate::steps::BUSYBOX;
use anyhow::Result;
use async_trait::async_trait;
use http::Method;
use raftsman_backup::volumes::BACKUP_ANNOTATION;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) const NAMESPACE: &str = "chaos-markers";
/// Between two volumes.
const CREATE_INTERVAL: Duration = Duration::from_secs(4);
/// A volume without a marker by then is abandoned, for example because its claim was lost in a restore.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Markers;

/// It opts out of an endurance run's backups, where each volume would cost seconds of CPU time and outlive its round.
fn claim(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "annotations": {BACKUP_ANNOTATION: "false"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
    })
}

fn writer(name: &str) -> Value {
    let container = json!({
        "name": "c", "image": BUSYBOX, "command": ["touch", format!("/data/{name}")],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "restartPolicy": "Never", "containers": [container],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
        },
    })
}

/// Sends a request to each master in turn until one accepts it. Returns `false` if faults made all of them fail.
async fn send(c: &Context, method: Method, path: &str, body: Option<&Value>) -> bool {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/{path}");
    for master in 0..c.api.names().len() {
        if let ApiResult::Response(200..=299 | 404 | 409, _) = c.api.request(master, method.clone(), &path, body).await
        {
            return true;
        }
    }
    false
}

/// The node that has this marker in one of its local volumes.
async fn find(cluster: &Cluster, name: &str) -> Result<Option<&'static str>> {
    let cluster = cluster.clone();
    let name = name.to_owned();
    let search = move || {
        cluster.nodes().into_iter().find(|node| {
            let volumes = std::fs::read_dir(cluster.dir().join(node).join("node/local-path"));
            volumes.into_iter().flatten().flatten().any(|volume| volume.path().join(&name).exists())
        })
    };
    // A disk fault may block the lookup.
    Ok(tokio::task::spawn_blocking(search).await?)
}

/// Creates a volume and waits for its marker.
async fn write_marker(c: &Context, name: &str) -> Result<Option<VolumeMarker>> {
    let created = c.now();
    let is_accepted = send(c, Method::POST, "persistentvolumeclaims", Some(&claim(name))).await
        && send(c, Method::POST, "pods", Some(&writer(name))).await;
    if !is_accepted {
        // Waiting for the timeout would leave the next fault without a marker.
        return Ok(None);
    }

    while !c.is_stopped() && c.now() < created + WRITE_TIMEOUT {
        if let Some(node) = find(&c.cluster, name).await? {
            let name = name.to_owned();
            let node = node.to_owned();
            return Ok(Some(VolumeMarker { name, node, created, released: false, present: false }));
        }
        c.pause(POLL_INTERVAL).await;
    }
    Ok(None)
}

#[async_trait]
impl Workload for Markers {
    fn name(&self) -> &'static str {
        "volume markers"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.kubectl(&format!("create namespace {NAMESPACE}")).await?;
        c.kubectl(&format!("-n {NAMESPACE} wait --for=create sa/default --timeout=20s")).await.map(drop)
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let mut release_next = false;
        while !c.is_stopped() {
            let name = format!("marker-{}", c.unique_value());
            let marker = write_marker(c, &name).await?;
            send(c, Method::DELETE, &format!("pods/{name}"), None).await;

            // A volume that the masters are about to forget is kept: it is what a restore must not delete.
            let pending = |span: &FaultSpan| rolls_back(span) && span.healed.is_none();
            let release = release_next && !c.record.lock().faults.iter().any(pending);
            if marker.is_none() || release {
                send(c, Method::DELETE, &format!("persistentvolumeclaims/{name}"), None).await;
            }

            if let Some(marker) = marker {
                c.record.lock().markers.push(VolumeMarker { released: release, ..marker });
                release_next = !release;
            }

            c.pause(CREATE_INTERVAL).await;
        }

        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let mut markers = std::mem::take(&mut c.record.lock().markers);
        for marker in &mut markers {
            marker.present = find(&c.cluster, &marker.name).await?.is_some();
        }
        c.record.lock().markers = markers;
        Ok(())
    }
}
