//! Replicated volumes: the contract between the controller, the nodes and the commands.
//!
//! A volume is a Raft group with a copy on each of three nodes (see `raftsman_blocks`). The group owns its membership and
//! its attachment. The API holds only orders and observations, which a restore may rewind without harm:
//!
//! | Annotation | On | Written by | Holds |
//! |---|---|---|---|
//! | [`RECORD_ANNOTATION`] | PersistentVolume | the controller | a [`Record`]: placement, orders and health |
//! | [`REPORTS_ANNOTATION`] | PersistentVolume | each node of the record | its [`CopyReport`] |
//! | [`RECOVERY_ANNOTATION`] | PersistentVolume | an administrator | a [`RecoveryRequest`] |
//! | [`STORAGE_ANNOTATION`] | Node | the node | its [`NodeStorage`] |
//!
//! A group has the name of its PersistentVolume, so no two volumes share one. A volume that an administrator creates
//! without a record adopts the orphaned copies of its name, and never creates any.

mod demand;
mod record;
mod report;

pub use demand::Demand;
pub use record::{
    Attachment, Health, HealthState, MalformedRecord, Operation, Placement, Record, RecoveryRequest, Scrub, Task,
};
pub use report::{CopyId, CopyReport, CopyState, Group, Holder, Member, NodeStorage, Orphan, Outcome, Reports};

use crate::fencing::FencingPolicy;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_apimachinery::quantity::Quantity;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;

/// The `provisioner` of the storage classes, and the CSI driver of their volumes.
pub const DRIVER: &str = "replicated.raftsman.io";
/// Name of the built-in storage class.
pub const CLASS: &str = "replicated";
/// The cluster level from which every node can hold copies.
pub const FIRST_LEVEL: u32 = 5;
pub const COPIES: usize = 3;
/// In an [`Attachment`], it stands for the restore from a backup instead of a pod.
pub const RESTORE_USER: &str = "restore";

pub const RECORD_ANNOTATION: &str = "raftsman.io/replication";
pub const REPORTS_ANNOTATION: &str = "raftsman.io/copies";
pub const RECOVERY_ANNOTATION: &str = "raftsman.io/recover";
pub const STORAGE_ANNOTATION: &str = "raftsman.io/replicated-storage";

/// In a node's state directory: one directory for each copy, named after its volume.
pub const COPIES_DIR: &str = "replicated";
/// In a node's state directory: the mount points of attached volumes. It holds no data.
pub const MOUNTS_DIR: &str = "replicated-mounts";
/// In a node's state directory: the socket and the log of the volume process.
pub const PROCESS_DIR: &str = "volume-process";

/// A pod is frozen this long after the start of the last renewal that its volumes' quorums granted. It can be short,
/// because the pod resumes by itself unless the attachment has been revoked.
pub const LEASE_DURATION: Duration = Duration::from_secs(5);

const MIB: u64 = 1 << 20;
/// ext4 needs about this much for a journal and a few files.
const MIN_SIZE: u64 = 16 * MIB;
pub const MAX_SIZE: u64 = 16 << 40;

/// The time from the start of a renewal by which its pods are certain to be frozen, on any node's clock.
pub fn revocation_grace() -> Duration {
    FencingPolicy { freeze: true, deadline: LEASE_DURATION }.release_delay()
}

/// The name of a replicated volume's group; `None` for other volumes, and for one whose handle is not its own name.
pub fn group_name(volume: &PersistentVolume) -> Option<&str> {
    let source = volume.spec.as_ref()?.csi.as_ref().filter(|source| source.driver == DRIVER)?;

    volume.metadata.name.as_deref().filter(|name| *name == source.volume_handle)
}

/// The `storage` amount of a request or a capacity, in bytes.
pub fn storage_bytes(amounts: Option<&BTreeMap<String, ApiQuantity>>) -> Option<u64> {
    u64::try_from(amounts?.get("storage")?.0.parse::<Quantity>().ok()?.value()).ok()
}

/// The size of the volume that serves a request.
pub fn size_for(requested: u64) -> u64 {
    requested.max(MIN_SIZE).checked_next_multiple_of(MIB).unwrap_or(u64::MAX)
}

/// The names of the pod's claims, including those of its generic ephemeral volumes.
pub fn claim_names(pod: &Pod) -> impl Iterator<Item = String> {
    let pod_name = pod.metadata.name.as_deref().unwrap_or_default();

    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter_map(move |volume| {
        let named = volume.persistent_volume_claim.as_ref().map(|source| source.claim_name.clone());
        named.or_else(|| volume.ephemeral.as_ref().map(|_| format!("{pod_name}-{}", volume.name)))
    })
}

/// `None` if the annotation is missing or malformed.
fn parse_annotation<T: DeserializeOwned>(metadata: &ObjectMeta, name: &str) -> Option<T> {
    serde_json::from_str(metadata.annotations.as_ref()?.get(name)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_volume_cannot_name_the_group_of_another() {
        let volume = |handle: &str| -> PersistentVolume {
            let spec = json!({ "csi": { "driver": DRIVER, "volumeHandle": handle } });
            serde_json::from_value(json!({ "metadata": { "name": "a" }, "spec": spec })).unwrap()
        };

        assert_eq!(group_name(&volume("a")), Some("a"));
        assert_eq!(group_name(&volume("b")), None);
    }

    #[test]
    fn sizes_are_rounded_up() {
        assert_eq!([1, 1_000_000_000, u64::MAX].map(size_for), [MIN_SIZE, 954 * MIB, u64::MAX]);
    }
}
