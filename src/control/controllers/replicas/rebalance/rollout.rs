//! What a workload's Deployment allows rebalancing to do.

use super::Owner;
use crate::deployment::revisions::revision;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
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
