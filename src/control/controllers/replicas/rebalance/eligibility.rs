//! Which workloads and pods rebalancing may touch.

use super::Owner;
use crate::deployment::revisions::revision;
use crate::fencing::bound_volume;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Pod, Volume};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_api::fencing::Mobility;
use raftsman_reconciler::objects::{self, DEPLOYMENTS, PODS, REPLICA_SETS};
use raftsman_reconciler::{PodSummary, ownership};
use raftsman_state::{Object, View};
use std::sync::Arc;

fn parent<'a>(view: &'a View, owner: &Owner) -> Option<&'a Arc<Object>> {
    ownership::controller_of(view, owner.subject.namespace(), &owner.subject.object.meta)
}

/// False if the workload's Deployment forbids more pods than its replicas.
pub(super) fn allows_surge(view: &View, owner: &Owner) -> bool {
    let parent = parent(view, owner).filter(|parent| parent.key.resource == *DEPLOYMENTS);
    let deployment = parent.and_then(|parent| objects::decode::<Deployment>(parent));
    let Some(strategy) = deployment.as_ref().and_then(|deployment| deployment.spec.as_ref()?.strategy.as_ref()) else {
        return true;
    };

    match strategy.rolling_update.as_ref().and_then(|update| update.max_surge.as_ref()) {
        Some(IntOrString::Int(pods)) => *pods != 0,
        Some(IntOrString::String(percentage)) => percentage != "0%",
        None => strategy.type_.as_deref() != Some("Recreate"),
    }
}

/// Whether another ReplicaSet of the same Deployment is newer or has pods.
pub(super) fn is_rolling_out(view: &View, owner: &Owner) -> bool {
    let siblings = parent(view, owner).into_iter().flat_map(|parent| ownership::dependents(view, parent));

    let has_pods = |set: &Object| ownership::controlled(view, set, &PODS).any(|pod| PodSummary::of(pod).is_active());
    let revision_of = |set: &Object| {
        let typed = Some(set).filter(|set| set.key.resource == *REPLICA_SETS).and_then(objects::decode::<ReplicaSet>);
        typed.map(|set| revision(set.metadata.annotations.as_ref()))
    };

    siblings
        .filter(|sibling| sibling.key != owner.subject.object.key)
        .any(|sibling| has_pods(sibling) || revision_of(sibling) > revision_of(&owner.subject.object))
}

/// Whether the pod keeps no data on its node, and a copy can use its volumes at the same time.
pub(super) fn is_movable(view: &View, object: &Object) -> bool {
    objects::decode::<Pod>(object).is_some_and(|pod| {
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.all(|volume| is_volume_movable(view, object.key.namespace(), volume))
    })
}

fn is_volume_movable(view: &View, namespace: &str, volume: &Volume) -> bool {
    let Some(claim) = &volume.persistent_volume_claim else {
        let is_on_disk = volume.empty_dir.as_ref().is_some_and(|dir| dir.medium.as_deref().is_none_or(str::is_empty));
        return !is_on_disk && volume.host_path.is_none() && volume.ephemeral.is_none();
    };

    let Some(bound) = bound_volume(namespace, &claim.claim_name, view) else { return false };
    let is_shared = bound.spec.as_ref().is_some_and(|spec| {
        let is_local = spec.host_path.is_some() || spec.local.is_some();
        !is_local && spec.access_modes.iter().flatten().any(|mode| mode.ends_with("Many"))
    });

    is_shared && Mobility::for_volume(&bound) == Mobility::Movable
}
