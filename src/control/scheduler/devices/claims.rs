//! The ResourceClaims of a pending pod.

use super::error::ClaimError;
use super::pool::NodeScope;
use crate::PodInfo;
use crate::index::NodeAttributes;
use k8s_openapi::api::resource::v1::{DeviceConstraint, DeviceRequest, ResourceClaim};
use raftsman_api::devices::{self, ClaimSource, MAX_CONSUMERS_PER_CLAIM};
use raftsman_reconciler::objects::{self, DEVICE_CLAIMS, DEVICE_TEMPLATES};
use raftsman_state::Key;
use raftsman_state::{Object, View};
use std::sync::Arc;

/// A ResourceClaim at the observed revision.
#[derive(Debug, Clone)]
pub struct Claim {
    pub object: Arc<Object>,
    pub typed: Arc<ResourceClaim>,
}

impl Claim {
    /// `claim NAMESPACE/NAME`, for messages.
    pub fn display_name(&self) -> String {
        format!("claim {}/{}", self.object.key.namespace(), self.object.key.name())
    }

    pub fn requests(&self) -> &[DeviceRequest] {
        self.typed.spec.devices.as_ref().and_then(|devices| devices.requests.as_deref()).unwrap_or_default()
    }

    pub fn constraints(&self) -> &[DeviceConstraint] {
        self.typed.spec.devices.as_ref().and_then(|devices| devices.constraints.as_deref()).unwrap_or_default()
    }

    /// Whether the claim's allocated devices, if any, are accessible from the node.
    pub fn is_available_on(&self, node: &NodeAttributes) -> bool {
        let allocation = self.typed.status.as_ref().and_then(|status| status.allocation.as_ref());
        allocation
            .and_then(|allocation| allocation.node_selector.as_ref())
            .is_none_or(|nodes| NodeScope::Selected(nodes).contains(node))
    }
}

/// A pod's claims, deduplicated.
#[derive(Debug, Default)]
pub struct Claims {
    pub allocated: Vec<Claim>,
    pub unallocated: Vec<Claim>,
}

impl Claims {
    pub fn for_pod(view: &View, pod: &PodInfo) -> Result<Self, ClaimError> {
        let namespace = pod.key.namespace();
        let pod_name = || format!("{namespace}/{}", pod.key.name());

        let mut claims = Self::default();
        for source in pod.device_claims() {
            let name = source.claim().ok_or_else(|| ClaimError::NotCreated { pod: pod_name() })?;
            let key = Key::new(&DEVICE_CLAIMS, namespace, name);
            let (object, typed) = objects::get::<ResourceClaim>(view, &key)
                .ok_or_else(|| ClaimError::NotFound { namespace: namespace.to_owned(), name: name.to_owned() })?;

            if object.meta.deleting {
                return Err(ClaimError::Deleting { name: name.to_owned() });
            }

            let is_own = object.meta.owners.iter().any(|owner| owner.controller && owner.uid == pod.meta.uid);
            if matches!(source, ClaimSource::Generated(_)) && !is_own {
                return Err(ClaimError::NotOwned {
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                    pod: pod_name(),
                });
            }

            if devices::consumers(&typed).len() >= MAX_CONSUMERS_PER_CLAIM
                && !devices::is_reserved_for(&typed, &pod.meta.uid)
            {
                return Err(ClaimError::TooManyConsumers);
            }

            let list = if devices::is_allocated(&typed) { &mut claims.allocated } else { &mut claims.unallocated };
            if list.iter().all(|other| other.object.key != key) {
                list.push(Claim { object, typed });
            }
        }

        Ok(claims)
    }
}

/// Whether the pod's missing claims are about to be generated from templates, which is not reported as a failure.
pub fn awaits_generated_claims(view: &View, pod: &PodInfo) -> bool {
    let mut templates = pod.device_claims().iter().filter_map(|source| match source {
        ClaimSource::Template(name) => {
            Some(view.get(&Key::new(&DEVICE_TEMPLATES, pod.key.namespace(), name)).is_some())
        }
        _ => None,
    });
    templates.next().is_some_and(|exists| exists && templates.all(|exists| exists))
}
