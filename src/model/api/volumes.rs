//! Index names, annotations and helpers for PersistentVolumes and claims, shared by several crates.

use crate::node_affinity;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use std::collections::BTreeMap;

/// Finalizer that keeps a claim from being removed while pods use it. The only one that the API server itself sets on
/// claims.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// Finalizer that keeps a volume from being removed while a claim is bound to it.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// Finalizer that keeps a VolumeAttributesClass from being removed while claims or volumes name it.
pub const ATTRIBUTES_CLASS_PROTECTION: &str = "kubernetes.io/vac-protection";

/// The built-in provisioner, which creates directories under a node's data directory. Used both as the `provisioner` of
/// its storage classes and as the CSI driver of its volumes, whose handle is the directory name.
pub const LOCAL_PATH: &str = "local-path.raftsman.io";
/// The volume attribute that names a local-path volume's node.
pub const LOCAL_PATH_NODE: &str = "node";
/// Marks the StorageClass that is assigned to claims without one.
pub const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";
/// Any of these marks a StorageClass as the default if it is `true`.
pub const DEFAULT_CLASS_ANNOTATIONS: &[&str] =
    &[DEFAULT_CLASS_ANNOTATION, "storageclass.beta.kubernetes.io/is-default-class"];
/// Deprecated annotation of claims and volumes that predates `spec.storageClassName`.
pub const BETA_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// Index of pods by a claim that they mount: `NAMESPACE/CLAIM`.
pub const POD_CLAIM_INDEX: &str = "pod-claim";
/// Index of claims by storage class; empty for none.
pub const CLAIM_CLASS_INDEX: &str = "claim-class";
/// Index of volumes by storage class; empty for none.
pub const VOLUME_CLASS_INDEX: &str = "volume-class";
/// Index of volumes by their claim: `NAMESPACE/CLAIM`.
pub const VOLUME_CLAIM_INDEX: &str = "volume-claim";
/// Index by node of what a node needs besides its pods' claims: its local-path and replicated volumes, the volumes it
/// must scrub, and its attachments.
pub const VOLUME_NODE_INDEX: &str = "volume-node";
/// Index of attachments by their volume.
pub const VOLUME_ATTACHMENT_INDEX: &str = "volume-attachment";
/// Name prefix of the volume that holds a pod's service account token.
pub const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";
/// Annotation of a claim: the node that the scheduler has chosen for its first consumer.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation of a volume: its provisioner.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Name of the built-in storage class.
pub const LOCAL_PATH_CLASS: &str = "local-path";
/// Label of nodes that volumes are bound to.
pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// Annotation of a released volume with policy Recycle: the node that erases its contents.
pub const SCRUBBED_BY: &str = "raftsman.io/scrubbed-by";
/// Annotation of such a volume: the epoch of the cluster in which it was due for recycling. See [`recycle_epoch`].
pub const RECYCLE_EPOCH: &str = "raftsman.io/recycle-epoch";
/// `status.message` of a volume whose order to recycle is void.
pub const RECYCLE_PREDATES_RESTORE: &str = "the volume is not recycled: it was released before a restore or rollback of the \
    cluster and may hold newer data; save or delete its files by hand, then remove its spec.claimRef";
/// Annotation of a claim: the provisioner that must create its volume.
pub const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The beta form of [`PROVISIONER`], for older provisioners.
pub const BETA_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";
/// Annotation of a bound claim.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Annotation of a claim whose volume was chosen by the controller.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// Annotation of a released local-path volume: a [`DeleteOrder`] for its node.
pub const DELETE_ORDER: &str = "raftsman.io/delete-directory";
/// Annotation of a local-path volume whose directory has existed. Its node does not create the directory again until an
/// administrator removes the annotation.
pub const DIRECTORY_CREATED: &str = "raftsman.io/directory-created";
/// Annotation of every Node. Without it, a leader of 0.2.0 deletes a released volume without giving a [`DELETE_ORDER`].
pub const DELETES_ON_ORDER: &str = "raftsman.io/deletes-directories-on-order";

/// The state of the order to delete a local-path directory, stored as `EPOCH/CLAIM-UID` or `done/CLAIM-UID`.
///
/// The claim's UID voids the order when the volume is bound again, and the epoch voids one that came with a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeleteOrder {
    /// Issued in this epoch of the cluster.
    Pending(u64),
    /// The node has finished with it.
    Done,
}

impl DeleteOrder {
    /// The order that a volume carries. `None` unless the volume is Released with policy Delete, from the claim that the
    /// order names.
    pub fn from_volume(volume: &PersistentVolume) -> Option<Self> {
        let (state, claim) = volume.metadata.annotations.as_ref()?.get(DELETE_ORDER)?.split_once('/')?;
        let applies = volume.status.as_ref()?.phase.as_deref() == Some("Released")
            && volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref() == Some("Delete")
            && claim_uid(volume) == Some(claim);
        match state {
            _ if !applies => None,
            "done" => Some(Self::Done),
            epoch => epoch.parse().ok().map(Self::Pending),
        }
    }

    /// The value of [`DELETE_ORDER`] for this volume.
    pub fn annotation(self, volume: &PersistentVolume) -> String {
        let claim = claim_uid(volume).unwrap_or_default();
        match self {
            Self::Pending(epoch) => format!("{epoch}/{claim}"),
            Self::Done => format!("done/{claim}"),
        }
    }
}

/// The only epoch in which a volume may be recycled: after a restore it may hold the data of a later claim. `None` if there
/// is no order. An order that release 0.1 stored names no epoch, and is valid only in a cluster that was never restored.
pub fn recycle_epoch(volume: &PersistentVolume) -> Option<u64> {
    let annotations = volume.metadata.annotations.as_ref()?;
    let epoch = annotations.get(RECYCLE_EPOCH).and_then(|epoch| epoch.parse::<u64>().ok());
    epoch.or(annotations.contains_key(SCRUBBED_BY).then_some(0))
}

/// Whether raftsman itself serves the volumes of this driver, which therefore has no plugin and no VolumeAttachments.
pub fn is_built_in(driver: &str) -> bool {
    driver == LOCAL_PATH || driver == crate::replicated::DRIVER
}

/// The name of a local-path volume's directory; `None` for other volumes.
pub fn directory_name(volume: &PersistentVolume) -> Option<&str> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    (source.driver == LOCAL_PATH).then_some(source.volume_handle.as_str())
}

/// The node that holds a local-path volume's directory; `None` for other volumes.
pub fn directory_node(volume: &PersistentVolume) -> Option<&str> {
    let source = volume.spec.as_ref()?.csi.as_ref().filter(|source| source.driver == LOCAL_PATH)?;
    source.volume_attributes.as_ref()?.get(LOCAL_PATH_NODE).map(String::as_str)
}

/// Whether the volume has the annotation [`DIRECTORY_CREATED`].
pub fn was_directory_created(volume: &PersistentVolume) -> bool {
    volume.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(DIRECTORY_CREATED))
}

fn claim_uid(volume: &PersistentVolume) -> Option<&str> {
    volume.spec.as_ref()?.claim_ref.as_ref()?.uid.as_deref().filter(|uid| !uid.is_empty())
}

/// Whether the volume's `claimRef` names the claim with this UID. Any tenant can write a claim's `volumeName`, so only this
/// grants access to a volume.
pub fn is_bound_to(volume: &PersistentVolume, uid: &str) -> bool {
    claim_uid(volume) == Some(uid)
}

/// Whether a claim was created for an ephemeral volume of this pod, and does not merely have the same name.
pub fn is_owned_by(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && Some(&owner.uid) == pod.metadata.uid.as_ref())
}

/// Whether a node satisfies the volume's `spec.nodeAffinity`.
pub fn is_reachable_from(volume: &PersistentVolume, node: &Node) -> bool {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let no_labels = BTreeMap::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&no_labels);
    required.is_none_or(|required| {
        required.node_selector_terms.iter().any(|term| node_affinity::term_matches(term, name, labels))
    })
}
