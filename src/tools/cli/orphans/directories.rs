//! Adopts or removes an orphaned directory. Both create a PersistentVolume for it. For removal, the volume is released
//! from the start, so the directory is deleted the usual way, with all of the node's safeguards.

use super::{AdoptOptions, DirectoryOptions, MERGE_PATCH, NODES_PATH, reported_by};
use anyhow::{Context, bail};
use http::Method;
use raftsman_api::orphans::OrphanedDirectory;
use raftsman_api::volumes::{HOSTNAME, LOCAL_PATH, LOCAL_PATH_CLASS, LOCAL_PATH_NODE};
use raftsman_apimachinery::value::{At, copy, set};
use raftsman_client::connect::{ClientError, Cluster};
use serde_json::{Value, json};
use std::time::Duration;

const VOLUMES_PATH: &str = "/api/v1/persistentvolumes";
const JSON: &str = "application/json";
/// How long `remove` waits for the node.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The Node object, and its report of the directory.
async fn find(cluster: &Cluster, options: &DirectoryOptions) -> anyhow::Result<(Value, OrphanedDirectory)> {
    let DirectoryOptions { node: name, directory, .. } = options;
    let node = cluster.read(&format!("{NODES_PATH}/{name}")).await?;
    let orphan_directory = reported_by(&node).directories.into_iter().find(|orphan| orphan.name == *directory);
    let orphan_directory = orphan_directory.with_context(|| {
        format!("node {name} reports no orphaned directory {directory:?}; see `raftsman orphans list`")
    })?;
    Ok((node, orphan_directory))
}

async fn read_optional(cluster: &Cluster, path: &str) -> Result<Option<Value>, ClientError> {
    match cluster.read(path).await {
        Err(error) if error.code() == Some(404) => Ok(None),
        result => result.map(Some),
    }
}

/// Builds a PersistentVolume for a directory on a node.
fn volume(node: &Value, directory: &str, policy: &str, claim: &Value) -> Value {
    let name = node.text("metadata.name");
    let hostname = node["metadata"]["labels"][HOSTNAME].as_str().unwrap_or(name);
    let term = json!({ "matchExpressions": [{ "key": HOSTNAME, "operator": "In", "values": [hostname] }] });

    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1" }, "storageClassName": LOCAL_PATH_CLASS,
            "persistentVolumeReclaimPolicy": policy, "claimRef": claim,
            "csi": { "driver": LOCAL_PATH, "volumeHandle": directory, "volumeAttributes": { LOCAL_PATH_NODE: name } },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } },
        },
    })
}

pub(super) async fn adopt(options: &AdoptOptions) -> anyhow::Result<()> {
    let AdoptOptions { source, claim: claim_name, size } = options;
    let cluster = Cluster::open(&source.target).await?;
    let (node, directory) = find(&cluster, source).await?;

    let namespace = cluster.namespace();
    let claims = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
    // The claim comes first: it fails more often, and leaves the directory an orphan for another attempt.
    let claim = match read_optional(&cluster, &format!("{claims}/{claim_name}")).await? {
        Some(claim) => claim,
        None => {
            let spec = json!({
                "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": size } },
                "storageClassName": LOCAL_PATH_CLASS, "volumeName": directory.name,
            });
            let claim = json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": claim_name }, "spec": spec });
            cluster.write(Method::POST, &claims, JSON, &claim).await?
        }
    };

    let name = Some(claim.text("spec.volumeName")).filter(|name| !name.is_empty()).unwrap_or(&directory.name);
    if read_optional(&cluster, &format!("{VOLUMES_PATH}/{name}")).await?.is_some() {
        bail!(
            "claim {namespace}/{claim_name} would use the existing volume {name}; name another claim, or delete this one first"
        );
    }

    let reference = json!({ "namespace": namespace, "name": claim_name, "uid": claim.text("metadata.uid") });
    let mut volume = volume(&node, &directory.name, "Retain", &reference);
    set(&mut volume, "metadata.name", name);
    set(&mut volume, "spec.capacity.storage", claim.text("spec.resources.requests.storage"));
    copy(&mut volume, &claim, "spec.accessModes");
    copy(&mut volume, &claim, "spec.storageClassName");
    cluster.write(Method::POST, VOLUMES_PATH, JSON, &volume).await?;

    raftsman_client::outln!(
        "Claim {namespace}/{claim_name} has directory {} as volume {name}, with reclaim policy Retain.",
        source.directory
    );
    if let Some(pod) = &directory.used_by {
        eprintln!(
            "Warning: pod {pod:?} still uses the directory. Pods on a ReadWriteOnce claim wait until `raftsman orphans list` no longer shows it."
        );
    }

    Ok(())
}

pub(super) async fn remove(options: &DirectoryOptions) -> anyhow::Result<()> {
    let cluster = Cluster::open(&options.target).await?;
    let (node, directory) = find(&cluster, options).await?;
    let subject = format!("directory {} on node {}", options.directory, options.node);
    if let Some(pod) = directory.used_by {
        bail!("{subject} is in use by pod {pod:?}; remove that pod first");
    }

    // No claim has this uid, so the volume is released at once.
    let reference = json!({ "namespace": "kube-system", "name": "removed-orphan", "uid": "removed-orphan" });
    let mut volume = volume(&node, &directory.name, "Delete", &reference);
    set(&mut volume, "metadata.generateName", "removed-orphan-");
    let created = cluster.write(Method::POST, VOLUMES_PATH, JSON, &volume).await?;
    let name = created.text("metadata.name");

    let Ok(outcome) = tokio::time::timeout(REMOVAL_TIMEOUT, await_outcome(&cluster, &created)).await else {
        bail!(
            "{subject} is not deleted yet; the deletion stays pending as long as `raftsman get pv {name}` shows its volume"
        );
    };

    if let Some(rejection) =
        outcome.with_context(|| format!("the deletion of {subject} stays pending as volume {name}"))?
    {
        // Withdraw the request, so that the directory is not deleted unexpectedly later.
        let path = format!("{VOLUMES_PATH}/{name}");
        let retain = json!({ "spec": { "persistentVolumeReclaimPolicy": "Retain" } });
        cluster.write(Method::PATCH, &path, MERGE_PATCH, &retain).await?;
        cluster.write(Method::DELETE, &path, JSON, &json!({})).await?;
        bail!("{subject} is not deleted: {}", rejection.escape_debug());
    }

    raftsman_client::outln!("Deleted {subject}.");
    Ok(())
}

/// Watches the volume until it is gone (`None`) or its node has refused, with this message.
async fn await_outcome(cluster: &Cluster, volume: &Value) -> anyhow::Result<Option<String>> {
    let name = volume.text("metadata.name");
    let version = volume.text("metadata.resourceVersion");
    let path = format!("{VOLUMES_PATH}?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={version}");
    let mut events = cluster.lines(&path, JSON).await?;

    while let Some(line) = events.next().await? {
        let event: Value = serde_json::from_slice(&line).context("invalid watch event")?;
        if event.text("type") == "DELETED" {
            return Ok(None);
        }
        if event.text("object.status.reason") == "VolumeFailedDelete" {
            return Ok(Some(event.text("object.status.message").to_owned()));
        }
    }

    bail!("the watch ended early")
}
