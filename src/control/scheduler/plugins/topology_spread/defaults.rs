//! Default spread constraints, which select pods by their Services and workload.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/helper/spread.go`.

use crate::constraint::SpreadConstraint;
use crate::{Index, PodInfo};
use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{ReplicationController, TopologySpreadConstraint};
use raftsman_apimachinery::selector::Selector;
use raftsman_reconciler::{controller_of, objects};
use std::collections::BTreeMap;

/// The default constraints for a pod; empty if no Service or workload selects it.
pub fn for_pod(defaults: &[TopologySpreadConstraint], pod: &PodInfo, index: &Index) -> Vec<SpreadConstraint> {
    let selector = if defaults.is_empty() { None } else { selector(pod, index) };
    let Some(selector) = selector else { return Vec::new() };
    defaults
        .iter()
        .map(|constraint| SpreadConstraint::new(constraint, &pod.key, &pod.meta).with_selector(&selector))
        .collect()
}

/// The combined selector of the pod's Services and workload, if any.
fn selector(pod: &PodInfo, index: &Index) -> Option<Selector> {
    let services = index.services.selecting(pod).flat_map(|selector| selector.requirements().iter().cloned());
    let mut requirements: Vec<_> = services.collect();

    let owner = controller_of(&index.view, pod.key.namespace(), &pod.meta);
    let own = owner.and_then(|owner| match owner.key.resource {
        ref sets if *sets == *objects::REPLICA_SETS => {
            let set = objects::decode::<ReplicaSet>(owner)?;
            Selector::from_label_selector(&set.spec.as_ref()?.selector).ok()
        }
        ref sets if *sets == *objects::STATEFUL_SETS => {
            let set = objects::decode::<StatefulSet>(owner)?;
            Selector::from_label_selector(&set.spec.as_ref()?.selector).ok()
        }
        ref sets if *sets == *objects::REPLICATION_CONTROLLERS => {
            let set = objects::decode::<ReplicationController>(owner)?;
            Some(Selector::from_map(set.spec.as_ref()?.selector.as_ref().unwrap_or(&BTreeMap::new())))
        }
        _ => None,
    });
    requirements.extend(own.iter().flat_map(|own| own.requirements().iter().cloned()));

    requirements.sort_by(|a, b| (&a.key, &a.values).cmp(&(&b.key, &b.values)));
    requirements.dedup();
    (!requirements.is_empty()).then(|| Selector::new(requirements))
}
