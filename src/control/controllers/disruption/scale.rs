//! The desired replicas of the controllers of a budget's pods.

use crate::scale::{ScalableKind, ScaleError};
use raftsman_reconciler::objects::{DEPLOYMENTS, REPLICA_SETS};
use raftsman_reconciler::ownership::controller_of;
use raftsman_state::{Object, Resource, View};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The scale of the controllers of a budget's pods.
pub(super) struct ExpectedScale {
    /// The sum of their desired replicas.
    pub replicas: i64,
    /// Some pods have no controller.
    pub unmanaged: bool,
}

/// Why the expected number of pods is unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExpectedScaleError {
    #[error("found no controllers for pod {pod:?}")]
    NoController { pod: String },
    #[error("found no kind for {0}")]
    UnknownResource(Resource),
    #[error(transparent)]
    Scale(#[from] ScaleError),
}

/// An object's desired replicas; `None` if it has no scale subresource.
pub(super) fn replicas(view: &View, object: &Object) -> Option<i64> {
    let kind = ScalableKind::by_resource(view, &object.key.resource)?;
    kind.scale(object).ok().map(|scale| scale.replicas)
}

pub(super) fn expected_scale(view: &View, pods: &[&Arc<Object>]) -> Result<ExpectedScale, ExpectedScaleError> {
    let mut scales = BTreeMap::new();
    let mut unmanaged = false;
    for pod in pods {
        let Some(reference) = pod.meta.controller() else {
            unmanaged = true;
            continue;
        };
        if scales.contains_key(&*reference.uid) {
            continue;
        }

        let namespace = pod.key.namespace();
        let direct = controller_of(view, namespace, &pod.meta)
            .ok_or_else(|| ExpectedScaleError::NoController { pod: pod.key.name().to_owned() })?;
        // A Deployment's scale covers all of its ReplicaSets. Any other owner of a ReplicaSet need not have a scale.
        let deployment = controller_of(view, namespace, &direct.meta)
            .filter(|parent| direct.key.resource == *REPLICA_SETS && parent.key.resource == *DEPLOYMENTS);
        let owner = deployment.unwrap_or(direct);

        let kind = ScalableKind::by_resource(view, &owner.key.resource);
        let kind = kind.ok_or_else(|| ExpectedScaleError::UnknownResource(owner.key.resource.clone()))?;
        scales.insert(&*reference.uid, (owner.meta.uid.clone(), kind.scale(owner)?.replicas));
    }

    let owners: BTreeMap<_, _> = scales.into_values().collect();
    Ok(ExpectedScale { replicas: owners.values().sum(), unmanaged })
}
