//! Decides which volumes are to be backed up together, and which to be restored.

use super::catalog::Catalog;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_api::volumes::{DeleteOrder, POD_CLAIM_INDEX, directory_node, is_bound_to, was_directory_created};
use raftsman_backup::volumes::{
    BACKUP_ANNOTATION, ClaimedVolume, Exclusion, RESTORE_ORDER, RESTORE_STATUS, RestoreStatus, Uncovered, best_copy,
};
use raftsman_reconciler::objects::{self, CLAIMS, NAMESPACES, VOLUMES};
use raftsman_reconciler::pods::is_terminal;
use raftsman_state::{Key, View};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Coverage {
    /// The volumes of a group are on one node, and are copied as of one instant.
    pub(super) groups: Vec<Vec<ClaimedVolume>>,
    pub(super) uncovered: Vec<Uncovered>,
}

/// A restore that has not ended yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PendingRestore {
    pub(super) volume: ClaimedVolume,
    /// The name of the copy.
    pub(super) copy: String,
    /// The volume's annotation asks for it. Otherwise it follows from a restore of the cluster.
    pub(super) is_ordered: bool,
    /// That of an earlier attempt.
    pub(super) status: Option<RestoreStatus>,
}

pub(super) fn plan(view: &View, catalog: &Catalog) -> Coverage {
    let mut volumes = Vec::new();
    let mut uncovered = Vec::new();

    for object in view.list(&CLAIMS, None) {
        let Some(claim) = objects::decode::<PersistentVolumeClaim>(object) else { continue };
        let Some(volume) = bound_volume(view, &claim) else { continue };
        let (namespace, name) = (object.key.namespace(), object.key.name());

        match exclusion(view, catalog, &claim, &volume) {
            Some(reason) => uncovered.push(Uncovered { namespace: namespace.into(), claim: name.into(), reason }),
            None => volumes.push((describe(&volume), unfinished_pods(view, namespace, name))),
        }
    }

    Coverage { groups: group(volumes), uncovered }
}

/// A tenant can write any name into a claim, so the volume must confirm it.
fn bound_volume(view: &View, claim: &PersistentVolumeClaim) -> Option<Arc<PersistentVolume>> {
    let name = claim.spec.as_ref()?.volume_name.as_deref()?;
    let (_, volume) = objects::get::<PersistentVolume>(view, &Key::new(&VOLUMES, "", name))?;
    is_bound_to(&volume, claim.metadata.uid.as_deref()?).then_some(volume)
}

fn exclusion(
    view: &View,
    catalog: &Catalog,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> Option<Exclusion> {
    let namespace = Key::new(&NAMESPACES, "", claim.metadata.namespace.as_deref().unwrap_or_default());
    let namespace = objects::get::<Namespace>(view, &namespace).map(|(_, namespace)| namespace);
    let inherited = namespace.as_ref().and_then(|namespace| annotation(&namespace.metadata, BACKUP_ANNOTATION));

    if annotation(&claim.metadata, BACKUP_ANNOTATION).or(inherited) == Some("false") {
        Some(Exclusion::OptedOut)
    } else if directory_node(volume).is_none() {
        Some(Exclusion::OtherClass)
    } else if objects::controller(&claim.metadata).is_some_and(|owner| owner.kind == "Pod") {
        Some(Exclusion::Ephemeral)
    } else if !was_directory_created(volume) {
        Some(Exclusion::NeverMounted)
    } else {
        pending_restore(view.epoch(), catalog, volume).map(|_| Exclusion::BeingRestored)
    }
}

fn unfinished_pods(view: &View, namespace: &str, claim: &str) -> BTreeSet<String> {
    let pods = view.by_index(POD_CLAIM_INDEX, &format!("{namespace}/{claim}"));
    let unfinished = pods.filter(|pod| objects::decode::<Pod>(pod).is_none_or(|pod| !is_terminal(&pod)));
    unfinished.map(|pod| pod.meta.uid.to_string()).collect()
}

/// Joins the volumes of a node that share a pod, directly or through other volumes.
pub(super) fn group(volumes: Vec<(ClaimedVolume, BTreeSet<String>)>) -> Vec<Vec<ClaimedVolume>> {
    let mut groups: Vec<(Vec<ClaimedVolume>, BTreeSet<String>)> = Vec::new();
    for (volume, mut pods) in volumes {
        let is_related = |(members, users): &mut (Vec<ClaimedVolume>, BTreeSet<String>)| {
            members.first().is_some_and(|member| member.node == volume.node) && !users.is_disjoint(&pods)
        };
        let related: Vec<_> = groups.extract_if(.., is_related).collect();

        let mut members = Vec::new();
        for (others, users) in related {
            members.extend(others);
            pods.extend(users);
        }
        members.push(volume);
        groups.push((members, pods));
    }

    groups.into_iter().map(|(members, _)| members).collect()
}

pub(super) fn volumes(view: &View) -> impl Iterator<Item = Arc<PersistentVolume>> {
    view.list(&VOLUMES, None).filter_map(|object| objects::decode::<PersistentVolume>(object))
}

pub(super) fn volume_uids(view: &View) -> BTreeSet<String> {
    view.list(&VOLUMES, None).map(|object| object.meta.uid.to_string()).collect()
}

pub(super) fn pending_restores(view: &View, catalog: &Catalog) -> Vec<PendingRestore> {
    // A cluster without volume backups pays nothing for this.
    if catalog.copies.is_empty() {
        return Vec::new();
    }
    volumes(view).filter_map(|volume| pending_restore(view.epoch(), catalog, &volume)).collect()
}

/// After a restore of the cluster, each volume's node is offered its copy once. It declines if it has the data.
pub(super) fn pending_restore(epoch: u64, catalog: &Catalog, volume: &PersistentVolume) -> Option<PendingRestore> {
    if directory_node(volume).is_none() || DeleteOrder::from_volume(volume).is_some() {
        return None;
    }

    let status = restore_status(epoch, volume);
    let order = annotation(&volume.metadata, RESTORE_ORDER);
    let copy = match order {
        Some(order) => order.to_owned(),
        None => {
            let copies = catalog.copies_of(volume.metadata.uid.as_deref()?);
            let has_ended = status.as_ref().is_some_and(|status| status.phase.is_final());
            let has_been_copied = copies.iter().any(|copy| copy.epoch == epoch && copy.snapshot.is_some());
            if has_ended || has_been_copied || !was_directory_created(volume) {
                return None;
            }
            best_copy(copies)?.name()
        }
    };

    let status = status.filter(|status| status.copy == copy && !status.phase.is_final());
    Some(PendingRestore { volume: describe(volume), copy, is_ordered: order.is_some(), status })
}

/// One that came with a backup says nothing about this cluster's nodes.
pub(super) fn restore_status(epoch: u64, volume: &PersistentVolume) -> Option<RestoreStatus> {
    let status: RestoreStatus = serde_json::from_str(annotation(&volume.metadata, RESTORE_STATUS)?).ok()?;
    (status.epoch == epoch).then_some(status)
}

pub(super) fn describe(volume: &PersistentVolume) -> ClaimedVolume {
    let spec = volume.spec.clone().unwrap_or_default();
    let claim = spec.claim_ref.unwrap_or_default();

    ClaimedVolume {
        namespace: claim.namespace.unwrap_or_default(),
        claim: claim.name.unwrap_or_default(),
        name: volume.metadata.name.clone().unwrap_or_default(),
        uid: volume.metadata.uid.clone().unwrap_or_default(),
        node: directory_node(volume).unwrap_or_default().to_owned(),
        class: spec.storage_class_name.unwrap_or_default(),
        capacity: spec.capacity.and_then(|mut capacity| capacity.remove("storage")).unwrap_or_default().0,
        access_modes: spec.access_modes.unwrap_or_default(),
        reclaim_policy: spec.persistent_volume_reclaim_policy.unwrap_or_default(),
    }
}

fn annotation<'a>(metadata: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(name).map(String::as_str)
}
