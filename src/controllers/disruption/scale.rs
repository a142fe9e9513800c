//! How many pods the controllers of some want.

use crate::objects::{DEPLOYMENTS, REPLICA_SETS};
use crate::ownership::controller_of;
use crate::scale::Scalable;
use k8s_openapi::api::core::v1::Pod;
use raftsman_state::{Object, View};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The replicas that an object wants; `None` if it has no scale.
pub(super) fn replicas(view: &View, object: &Object) -> Option<i64> {
    let kind = Scalable::holding(view, &object.key.resource)?;
    kind.scale(object).ok().map(|scale| scale.replicas)
}

/// The pods wanted, over all controllers of these, and whether some have none.
///
/// # Errors
/// A controller that is gone, or that has no scale.
pub(super) fn of(view: &View, pods: &[(Arc<Object>, Arc<Pod>)]) -> Result<(i64, bool), String> {
    let (mut scales, mut unmanaged) = (BTreeMap::new(), false);
    for (pod, _) in pods {
        let Some(by) = pod.meta.controller() else {
            unmanaged = true;
            continue;
        };
        if scales.contains_key(&*by.uid) {
            continue;
        }
        let namespace = pod.key.namespace();
        let direct = controller_of(view, namespace, &pod.meta)
            .ok_or_else(|| format!("found no controllers for pod {:?}", pod.key.name()))?;
        // A Deployment's scale covers all of its ReplicaSets. Any other owner of a ReplicaSet need not have a scale.
        let deployment = controller_of(view, namespace, &direct.meta)
            .filter(|above| direct.key.resource == *REPLICA_SETS && above.key.resource == *DEPLOYMENTS);
        let owner = deployment.unwrap_or(direct);
        let kind = Scalable::holding(view, &owner.key.resource);
        let kind = kind.ok_or_else(|| format!("found no kind for {}", owner.key.resource))?;
        scales.insert(&*by.uid, (owner.meta.uid.clone(), kind.scale(owner)?.replicas));
    }
    let owners: BTreeMap<_, _> = scales.into_values().collect();
    Ok((owners.values().sum(), unmanaged))
}
