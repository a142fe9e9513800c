//! `raftsman volume adopt`: gives an orphaned volume a PersistentVolume and a claim. The controller then finds its copies.

use super::orphans::{self, Orphan};
use crate::backup::format_size;
use crate::masters::ClusterChoice;
use crate::volume::api::{self, Kind, Write};
use anyhow::{bail, ensure};
use clap::Args;
use raftsman_api::replicated::{CLASS, DRIVER, RECORD_ANNOTATION, Record};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

/// Options of `adopt`.
#[derive(Debug, Args)]
pub struct AdoptOptions {
    /// The volume, as `raftsman volume list -A` shows it
    #[arg(value_parser = api::parse_name)]
    volume: String,
    /// The claim, in the namespace of -n; created if it does not exist
    #[arg(long, value_name = "NAME", value_parser = api::parse_name)]
    claim: String,
    /// The history to use, if a recovery has left several
    #[arg(long, value_name = "NUMBER")]
    lineage: Option<u64>,
    #[command(flatten)]
    cluster: ClusterChoice,
}

pub async fn run(options: &AdoptOptions) -> anyhow::Result<()> {
    let AdoptOptions { volume: name, claim: claim_name, .. } = options;
    let cluster = options.cluster.open().await?;

    let exists = api::find(&cluster, Kind::Volume, name).await?.is_some();
    ensure!(!exists, "the PersistentVolume {name} exists; see `raftsman volume describe pv/{name}`");

    let nodes = api::list(&cluster, &Kind::Node.path(None)).await?;
    let orphan = choose(orphans::reported_by(&nodes), name, options.lineage)?;

    // The claim comes first: it fails more often, and leaves the volume an orphan for another attempt.
    let claim = match api::find(&cluster, Kind::Claim, claim_name).await? {
        Some(claim) => claim,
        None => Write::Create { kind: Kind::Claim, object: new_claim(claim_name, &orphan) }.send(&cluster).await?,
    };
    Write::Create { kind: Kind::Volume, object: new_volume(&orphan, options.lineage, &claim)? }.send(&cluster).await?;

    raftsman_client::outln!(
        "Claim {}/{claim_name} gets volume {name}, with its copies on {} and reclaim policy Retain.",
        cluster.namespace(),
        orphan.nodes.join(", ")
    );
    Ok(())
}

pub(super) fn choose(mut orphans: Vec<Orphan>, name: &str, lineage: Option<u64>) -> anyhow::Result<Orphan> {
    orphans.retain(|orphan| orphan.name == name);
    ensure!(!orphans.is_empty(), "no node reports an orphaned volume {name}; see `raftsman volume list -A`");

    orphans.retain(|orphan| orphan.lineage.is_some());
    ensure!(!orphans.is_empty(), "no copy of volume {name} runs; the logs of its nodes say why");

    let mut matching = orphans.iter().filter(|orphan| lineage.is_none() || orphan.lineage == lineage);
    if let (Some(orphan), None) = (matching.next(), matching.next()) {
        return Ok(orphan.clone());
    }

    let describe = |orphan: &Orphan| Some(format!("{} on {}", orphan.lineage?, orphan.nodes.join(", ")));
    let histories: Vec<String> = orphans.iter().filter_map(describe).collect();
    bail!("choose the history of volume {name} with --lineage: {}", histories.join("; "))
}

/// Sizes are whole MiB.
fn capacity(orphan: &Orphan) -> String {
    format!("{}Mi", orphan.size >> 20)
}

pub(super) fn new_claim(name: &str, orphan: &Orphan) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name },
        "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": capacity(orphan) } },
            "storageClassName": CLASS, "volumeName": orphan.name,
        },
    })
}

/// Fails if the claim could never be bound to the volume.
pub(super) fn new_volume(orphan: &Orphan, lineage: Option<u64>, claim: &Value) -> anyhow::Result<Value> {
    if let Some(reason) = mismatch(orphan, claim) {
        bail!("claim {} {reason}; name another claim, or delete this one first", meta::name(claim));
    }

    let record = Record { lineage, ..Record::default() };
    Ok(json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": { "name": orphan.name, "annotations": { RECORD_ANNOTATION: record.annotation() } },
        "spec": {
            "accessModes": claim.at("spec.accessModes"), "capacity": { "storage": capacity(orphan) },
            "storageClassName": claim.text("spec.storageClassName"), "persistentVolumeReclaimPolicy": "Retain",
            "claimRef": { "namespace": meta::namespace(claim), "name": meta::name(claim), "uid": meta::uid(claim) },
            "csi": { "driver": DRIVER, "volumeHandle": orphan.name },
        },
    }))
}

fn mismatch(orphan: &Orphan, claim: &Value) -> Option<String> {
    let current = claim.text("spec.volumeName");
    let is_single_node = |mode: &Value| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod";
    let request = claim.at("spec.resources.requests")["storage"].as_str().unwrap_or_default();
    let fits = |request: Quantity| u64::try_from(request.value()).is_ok_and(|bytes| bytes <= orphan.size);

    if meta::is_deleting(claim) {
        Some("is being deleted".to_owned())
    } else if !current.is_empty() && current != orphan.name {
        Some(format!("has the volume {current}"))
    } else if !claim.list("spec.accessModes").iter().all(is_single_node) || claim.text("spec.volumeMode") == "Block" {
        Some("does not ask for a file system on one node".to_owned())
    } else if !request.parse().is_ok_and(fits) {
        Some(format!("requests {request}, but the volume has {}", format_size(orphan.size)))
    } else {
        None
    }
}
