//! Resolves a pod's ResourceClaims to drivers, devices and CDI IDs. No I/O.

use crate::{ClaimError, DeviceError};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::api::resource::v1::ResourceClaim;
use raftsman_api::devices;
use raftsman_node_objects::cache::ObjectCache;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A ResourceClaim as used by one pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Claim {
    /// Names under `spec.resourceClaims`; a pod may reference a claim more than once.
    pub entries: Vec<String>,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// Drivers that prepare the claim's devices.
    pub drivers: BTreeSet<String>,
    /// Devices allocated exclusively to this claim.
    pub devices: BTreeSet<String>,
    /// The drivers' results, set once all drivers have prepared the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prepared: Option<Vec<PreparedDevice>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PreparedDevice {
    /// The requests that the device serves; empty means all.
    pub requests: Vec<String>,
    pub cdi_ids: Vec<String>,
    /// Empty, like `pool` and `name`, in checkpoints of earlier versions.
    #[serde(default)]
    pub driver: String,
    #[serde(default)]
    pub pool: String,
    #[serde(default)]
    pub name: String,
}

impl Claim {
    /// Returns the pod's claims.
    ///
    /// # Errors
    /// A claim does not exist or is not reserved for this pod.
    pub fn claims(pod: &Pod, cache: &ObjectCache) -> Result<Vec<Self>, DeviceError> {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let namespace = text(&pod.metadata.namespace);
        let pod_name = text(&pod.metadata.name);
        let uid = text(&pod.metadata.uid);

        let mut claims: Vec<Self> = Vec::new();
        for (entry, source) in devices::pod_claims(pod) {
            let name = source.claim();
            let name =
                name.ok_or_else(|| ClaimError::NotCreated { namespace: namespace.clone(), pod: pod_name.to_owned() })?;
            let claim = cache.device_claim(&namespace, name);
            let claim = claim.ok_or_else(|| ClaimError::NotFound { claim: name.to_owned() })?;

            if !devices::is_reserved_for(claim, &uid) {
                let claim_uid = text(&claim.metadata.uid);
                return Err(ClaimError::NotReserved {
                    pod: pod_name.to_owned(),
                    pod_uid: uid,
                    claim: name.to_owned(),
                    claim_uid,
                }
                .into());
            }

            match claims.iter_mut().find(|existing| existing.name == name) {
                Some(existing) => existing.entries.push(entry.to_owned()),
                None => claims.push(Self::new(entry, claim)),
            }
        }

        Ok(claims)
    }

    fn new(entry: &str, claim: &ResourceClaim) -> Self {
        let metadata = &claim.metadata;
        let results = devices::results(claim);
        let [namespace, name, uid] =
            [&metadata.namespace, &metadata.name, &metadata.uid].map(|text| text.clone().unwrap_or_default());
        let drivers = results.iter().map(|result| result.driver.clone()).collect();
        let devices = devices::exclusive_ids(results).collect();
        Self { entries: vec![entry.to_owned()], namespace, name, uid, drivers, devices, prepared: None }
    }

    /// Whether both are the same claim with the same devices, regardless of pod.
    pub fn is_same_allocation(&self, other: &Self) -> bool {
        self.uid == other.uid && self.drivers == other.drivers && self.devices == other.devices
    }

    /// Whether `self` must be unprepared before `other` is prepared: it holds one of the devices of `other`, or is an
    /// earlier allocation of the same claim.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        !self.is_same_allocation(other) && (self.uid == other.uid || !self.devices.is_disjoint(&other.devices))
    }
}

/// Returns the deduplicated CDI IDs that a container gets from its pod's claims.
pub(crate) fn cdi_ids(claims: &[Claim], container: &Container) -> Vec<String> {
    let mut ids: Vec<String> = Vec::new();
    for id in container_devices(claims, container).into_iter().flat_map(|device| &device.cdi_ids) {
        if !ids.contains(id) {
            ids.push(id.clone());
        }
    }
    ids
}

/// Returns the deduplicated devices that a container gets from its pod's claims.
pub(crate) fn container_devices<'a>(claims: &'a [Claim], container: &Container) -> Vec<&'a PreparedDevice> {
    let mut selected: Vec<&PreparedDevice> = Vec::new();
    for claim_ref in container.resources.iter().flat_map(|resources| resources.claims.iter().flatten()) {
        let request = claim_ref.request.as_deref().filter(|request| !request.is_empty());
        // A subrequest (`request/subrequest`) serves its parent request.
        let is_wanted = |served: &String| request.is_none_or(|request| served.split('/').next() == Some(request));
        let claims = claims.iter().filter(|claim| claim.entries.contains(&claim_ref.name));
        let devices = claims.flat_map(|claim| claim.prepared.iter().flatten());
        let devices = devices.filter(|device| device.requests.is_empty() || device.requests.iter().any(is_wanted));

        for device in devices {
            if !selected.contains(&device) {
                selected.push(device);
            }
        }
    }

    selected
}
