//! `raftsman restore --claim`, which restores one claim's data, and `--volumes`.
//!
//! The order to restore is an annotation of the PersistentVolume, so it takes the right to write those. The leader carries it
//! out, and the command only follows.

use super::restores::follow;
use super::volumes::path_segment;
use crate::masters::ClusterChoice;
use anyhow::{Context, bail, ensure};
use clap::Args;
use futures::future::LocalBoxFuture;
use http::Method;
use raftsman_api::replicated::{self, RECORD_ANNOTATION, Record};
use raftsman_api::volumes::{DIRECTORY_CREATED, HOSTNAME, LOCAL_PATH, LOCAL_PATH_NODE, PROVISIONED_BY};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use raftsman_backup::volumes::{
    BACKUPS_PATH, ClaimedVolume, Listing, Quality, RESTORE_ORDER, RESTORE_STATUS, RestorePhase, VolumeCopy, best_copy,
};
use raftsman_client::connect::Cluster;
use serde_json::{Value, json};
use std::process::ExitCode;

const VOLUMES: &str = "/api/v1/persistentvolumes";
const VOLUME_PREFIX: &str = "restored-";
/// A new file system needs this for its journal, and a quarter of the files' size for their metadata.
const FILE_SYSTEM_BYTES: u64 = 64 << 20;

/// Where the data of a new volume goes.
enum Placement {
    /// A directory on this Node.
    Node(Value),
    Replicated,
}

/// The options of `raftsman restore` that work on a running cluster.
#[derive(Debug, Args)]
pub struct VolumeOptions {
    /// Show the progress of the volumes of a restored cluster, until all have their data
    #[arg(long, conflicts_with = "claim", help_heading = "Volumes")]
    volumes: bool,
    /// Restore the data of this claim, which need not exist any more; existing data is never overwritten
    #[arg(long, value_name = "CLAIM", help_heading = "Volumes")]
    claim: Option<String>,
    /// A backup that `raftsman backup --list --volumes` shows [default: the newest with all files, or a consistent one of the day before it]
    #[arg(long, value_name = "BACKUP", requires = "claim", help_heading = "Volumes")]
    from: Option<String>,
    /// Name of the new claim [default: that of the original]
    #[arg(long, value_name = "CLAIM", requires = "claim", help_heading = "Volumes")]
    to: Option<String>,
    /// Namespace of the new claim [default: that of the original]
    #[arg(long, value_name = "NAMESPACE", requires = "claim", help_heading = "Volumes")]
    to_namespace: Option<String>,
    /// Storage class of the new claim, of local-path or replicated volumes [default: that of the original]
    #[arg(long, value_name = "CLASS", requires = "claim", help_heading = "Volumes")]
    to_class: Option<String>,
    /// Node of a new local-path claim [default: that of the original]
    #[arg(long, value_name = "NODE", requires = "claim", help_heading = "Volumes")]
    to_node: Option<String>,
    /// Accept a copy that lacks some files
    #[arg(long, requires = "from", help_heading = "Volumes")]
    allow_partial: bool,
    #[command(flatten)]
    choice: ClusterChoice,
}

impl VolumeOptions {
    pub fn is_requested(&self) -> bool {
        self.volumes || self.claim.is_some()
    }

    pub fn run(&self) -> LocalBoxFuture<'_, anyhow::Result<ExitCode>> {
        Box::pin(async move {
            let cluster = self.choice.open().await?;
            match &self.claim {
                Some(claim) => self.restore_claim(&cluster, claim).await,
                None => follow_all(&cluster).await,
            }
        })
    }

    async fn restore_claim(&self, cluster: &Cluster, source: &str) -> anyhow::Result<ExitCode> {
        let listing: Listing = serde_json::from_value(cluster.read(BACKUPS_PATH).await?)?;
        let copy = self.choose(&listing, cluster.namespace(), path_segment(source)?)?;
        if let Some(line) = describe_later_copy(&listing.copies, copy).filter(|_| self.from.is_none()) {
            raftsman_client::outln!("{line}");
        }

        let namespace = path_segment(self.to_namespace.as_deref().unwrap_or(cluster.namespace()))?;
        let name = path_segment(self.to.as_deref().unwrap_or(source))?;
        let volume = self.order(cluster, copy, namespace, name).await?;

        match follow(cluster, Some(&volume)).await?.first().map(|restore| restore.status.phase) {
            Some(RestorePhase::Restored) => Ok(ExitCode::SUCCESS),
            Some(RestorePhase::Kept) => bail!("claim {namespace}/{name} has data; restore into a new claim with --to"),
            _ => bail!("claim {namespace}/{name} was not restored"),
        }
    }

    fn choose<'a>(&self, listing: &'a Listing, namespace: &str, claim: &str) -> anyhow::Result<&'a VolumeCopy> {
        let copies = copies_of_claim(&listing.copies, namespace, claim);
        let copy = match &self.from {
            Some(run) => copies.into_iter().find(|copy| copy.run == *run),
            None => best_copy(copies),
        };

        let copy = copy.with_context(|| {
            format!("there is no such copy of claim {namespace}/{claim}; see `raftsman backup --list --volumes`")
        })?;
        match copy.quality {
            Quality::Missing => bail!("claim {namespace}/{claim} is missing in backup {}: {}", copy.run, copy.reason),
            Quality::Partial if !self.allow_partial => {
                bail!("that copy is partial: {}; --allow-partial accepts it", copy.reason)
            }
            _ => Ok(copy),
        }
    }

    /// Returns the name of the volume that has the order. It continues where an interrupted command has stopped.
    async fn order(&self, cluster: &Cluster, copy: &VolumeCopy, namespace: &str, name: &str) -> anyhow::Result<String> {
        let claims = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
        let taken = || format!("claim {namespace}/{name} exists; restore into a new claim with --to");

        // The claim names its volume from the start, so that no empty one is provisioned for a waiting pod.
        let claim = match read_if_exists(cluster, &format!("{claims}/{name}")).await? {
            Some(claim) => claim,
            None => {
                let placement = self.placement(cluster, copy).await?;
                let class = self.to_class.as_deref().unwrap_or(&copy.volume.class);
                let volume = format!("{VOLUME_PREFIX}{:016x}", rand::random::<u64>());
                let claim = new_claim(copy, name, &volume, class, &capacity(copy, &placement));
                cluster.write(Method::POST, &claims, "application/json", &claim).await?
            }
        };

        let volume_name = path_segment(claim.text("spec.volumeName")).ok().with_context(taken)?;
        let path = format!("{VOLUMES}/{volume_name}");
        let Some(volume) = read_if_exists(cluster, &path).await? else {
            ensure!(volume_name.starts_with(VOLUME_PREFIX) && claim.text("status.phase") != "Lost", taken());
            let volume = new_volume(copy, &claim, &self.placement(cluster, copy).await?);
            cluster.write(Method::POST, VOLUMES, "application/json", &volume).await?;
            return Ok(volume_name.to_owned());
        };

        // A tenant can make a claim name any volume.
        let is_own = volume.text("spec.claimRef.uid") == claim.text("metadata.uid")
            && [LOCAL_PATH, replicated::DRIVER].contains(&volume.text("spec.csi.driver"));
        ensure!(is_own, taken());

        let earlier_order = volume.at("metadata.annotations")[RESTORE_ORDER].as_str();
        let continues = earlier_order.is_some_and(|order| self.from.is_none() || order == copy.name());
        if !continues {
            let annotations = json!({ RESTORE_ORDER: copy.name(), RESTORE_STATUS: null });
            let patch = json!({ "metadata": { "uid": volume.text("metadata.uid"), "annotations": annotations } });
            cluster.write(Method::PATCH, &path, "application/merge-patch+json", &patch).await?;
        }
        Ok(volume_name.to_owned())
    }

    async fn placement(&self, cluster: &Cluster, copy: &VolumeCopy) -> anyhow::Result<Placement> {
        let is_replicated = match &self.to_class {
            None => copy.volume.attachment.is_some(),
            Some(name) => {
                let path = format!("/apis/storage.k8s.io/v1/storageclasses/{}", path_segment(name)?);
                let class = read_if_exists(cluster, &path).await?;
                match class.with_context(|| format!("there is no storage class {name}"))?.text("provisioner") {
                    replicated::DRIVER => true,
                    LOCAL_PATH => false,
                    _ => bail!(
                        "class {name} is neither local-path nor replicated; restore first, and then move the claim"
                    ),
                }
            }
        };
        if is_replicated {
            ensure!(
                self.to_node.is_none(),
                "a replicated volume has no single node; omit --to-node, or add --to-class"
            );
            return Ok(Placement::Replicated);
        }

        let name = path_segment(self.to_node.as_deref().unwrap_or(&copy.volume.node))?;
        let node = read_if_exists(cluster, &format!("/api/v1/nodes/{name}")).await?;
        node.map(Placement::Node).with_context(|| format!("there is no node {name}; choose one with --to-node"))
    }
}

async fn follow_all(cluster: &Cluster) -> anyhow::Result<ExitCode> {
    let restores = follow(cluster, None).await?;
    if restores.is_empty() {
        raftsman_client::outln!("No volume is being restored.");
    }

    let listing: Listing = serde_json::from_value(cluster.read(BACKUPS_PATH).await?)?;
    let restored = restores.iter().filter(|restore| restore.status.phase == RestorePhase::Restored);
    let outdated: Vec<String> = restored
        .filter_map(|restore| {
            // The restored cluster's own copies were not on offer.
            let offered = listing.copies.iter().filter(|copy| copy.epoch != restore.status.epoch);
            describe_later_copy(offered, restore.copy.as_ref()?)
        })
        .collect();
    outdated.iter().for_each(|line| raftsman_client::outln!("{line}"));

    let is_good = restores.iter().all(|restore| match restore.status.phase {
        RestorePhase::Restored => restore.copy.as_ref().is_none_or(|copy| copy.quality == Quality::Consistent),
        phase => phase == RestorePhase::Kept,
    });
    Ok(if is_good && outdated.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Leaves out the copies of a released volume once the claim has another.
fn copies_of_claim<'a>(
    copies: impl IntoIterator<Item = &'a VolumeCopy>,
    namespace: &str,
    claim: &str,
) -> Vec<&'a VolumeCopy> {
    let mut copies: Vec<&VolumeCopy> =
        copies.into_iter().filter(|copy| copy.volume.namespace == namespace && copy.volume.claim == claim).collect();
    let last_bound = copies.iter().copied().filter(|copy| !copy.volume.is_released).max_by_key(|&copy| &copy.run);

    copies.retain(|copy| !copy.volume.is_released || last_bound.is_none_or(|last| last.volume.uid == copy.volume.uid));
    copies
}

/// Says so if a claim's last copy was passed over for a better, but older one. That may be from an earlier epoch, or of a
/// volume that the claim has left.
fn describe_later_copy<'a>(copies: impl IntoIterator<Item = &'a VolumeCopy>, chosen: &VolumeCopy) -> Option<String> {
    let ClaimedVolume { namespace, claim, .. } = &chosen.volume;
    let copies = copies_of_claim(copies, namespace, claim).into_iter();
    let last = copies.max_by_key(|&copy| &copy.run).filter(|last| last.quality < chosen.quality)?;

    Some(format!(
        "{namespace}/{claim}: the data is that of {}, because the copy in {} is {}",
        chosen.run,
        last.run,
        last.quality.as_str()
    ))
}

async fn read_if_exists(cluster: &Cluster, path: &str) -> anyhow::Result<Option<Value>> {
    match cluster.read(path).await {
        Err(error) if error.code() == Some(404) => Ok(None),
        other => Ok(Some(other?)),
    }
}

/// A local-path volume can hold more than its capacity, but a replicated one cannot.
fn capacity(copy: &VolumeCopy, placement: &Placement) -> String {
    let original = &copy.volume.capacity;
    if copy.volume.attachment.is_some() || !matches!(placement, Placement::Replicated) {
        return original.clone();
    }

    let files = copy.snapshot.as_ref().map_or(0, |snapshot| snapshot.disk_bytes);
    let needed = replicated::size_for(files.saturating_add(files / 4 + FILE_SYSTEM_BYTES));
    let needed = Quantity::from_bytes(i64::try_from(needed).unwrap_or(i64::MAX));
    if original.parse().is_ok_and(|size: Quantity| size >= needed) { original.clone() } else { needed.to_string() }
}

fn new_claim(copy: &VolumeCopy, name: &str, volume: &str, class: &str, capacity: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": name },
        "spec": {
            "accessModes": copy.volume.access_modes,
            "resources": { "requests": { "storage": capacity } },
            "storageClassName": class,
            "volumeName": volume,
        },
    })
}

fn new_volume(copy: &VolumeCopy, claim: &Value, placement: &Placement) -> Value {
    let name = claim.text("spec.volumeName");
    let mut volume = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": { "name": name, "annotations": { RESTORE_ORDER: copy.name() } },
        "spec": {
            "accessModes": claim.at("spec.accessModes"),
            "capacity": claim.at("spec.resources.requests"),
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": claim.text("metadata.namespace"),
                "name": claim.text("metadata.name"),
                "uid": claim.text("metadata.uid"),
            },
            "persistentVolumeReclaimPolicy": copy.volume.reclaim_policy,
            "storageClassName": claim.text("spec.storageClassName"),
        },
    });

    match placement {
        Placement::Node(node) => place_on_node(&mut volume, name, node),
        Placement::Replicated => {
            let record = Record { is_new: true, is_unformatted: true, is_restoring: true, ..Record::default() };
            volume["metadata"]["annotations"][PROVISIONED_BY] = replicated::DRIVER.into();
            volume["metadata"]["annotations"][RECORD_ANNOTATION] = record.annotation().into();
            volume["spec"]["csi"] = json!({ "driver": replicated::DRIVER, "volumeHandle": name, "fsType": "ext4" });
        }
    }
    volume
}

/// The directory counts as created, so the node waits for the data rather than create an empty one.
fn place_on_node(volume: &mut Value, name: &str, node: &Value) {
    let node_name = node.text("metadata.name");
    let hostname = node.at("metadata.labels")[HOSTNAME].as_str().unwrap_or(node_name);
    let affinity = json!({ "matchExpressions": [{ "key": HOSTNAME, "operator": "In", "values": [hostname] }] });

    volume["metadata"]["annotations"][PROVISIONED_BY] = LOCAL_PATH.into();
    volume["metadata"]["annotations"][DIRECTORY_CREATED] = "true".into();
    volume["spec"]["csi"] =
        json!({ "driver": LOCAL_PATH, "volumeHandle": name, "volumeAttributes": { LOCAL_PATH_NODE: node_name } });
    volume["spec"]["nodeAffinity"] = json!({ "required": { "nodeSelectorTerms": [affinity] } });
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: VolumeOptions,
    }

    #[test]
    fn a_partial_copy_needs_consent_and_another_namespace_is_never_chosen() {
        let copy = |run: &str, namespace: &str, quality| VolumeCopy {
            run: run.into(),
            volume: ClaimedVolume { namespace: namespace.into(), claim: "db".into(), ..ClaimedVolume::default() },
            quality,
            ..VolumeCopy::default()
        };
        let copies = vec![
            copy("1", "shop", Quality::Consistent),
            copy("2", "shop", Quality::Partial),
            copy("3", "shop", Quality::Missing),
            copy("4", "other", Quality::Consistent),
        ];
        let listing = Listing { runs: Vec::new(), copies };
        let chosen = |flags: &str| {
            let line = Line::try_parse_from(format!("restore --claim db {flags}").split_whitespace()).unwrap();
            line.options.choose(&listing, "shop", "db").map(|copy| copy.run.as_str()).ok()
        };

        let flags = ["", "--from 2", "--from 2 --allow-partial", "--from 3 --allow-partial", "--from 4"];
        assert_eq!(flags.map(chosen), [Some("1"), None, Some("2"), None, None]);

        let mut earlier = listing.copies[0].clone();
        earlier.epoch = 7;
        earlier.volume.uid = "before-a-move".into();
        let notice = describe_later_copy(&listing.copies, &earlier).unwrap();
        assert_eq!(notice, "shop/db: the data is that of 1, because the copy in 3 is missing");
    }

    #[test]
    fn a_released_volume_stands_for_its_claim_until_that_has_another() {
        let copy = |run: &str, uid: &str, is_released| VolumeCopy {
            run: run.into(),
            volume: ClaimedVolume { uid: uid.into(), is_released, ..ClaimedVolume::default() },
            ..VolumeCopy::default()
        };
        let copies = [copy("1", "old", false), copy("2", "old", true), copy("3", "old", true), copy("3", "new", false)];
        let names =
            |count: usize| copies_of_claim(&copies[..count], "", "").iter().map(|copy| copy.name()).collect::<Vec<_>>();

        assert_eq!(names(2), ["1.old", "2.old"]);
        assert_eq!(names(4), ["1.old", "3.new"]);
    }
}
