//! What a pod's claims come to on its node. Pure.

use super::DeviceError;
use crate::world::World;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::api::resource::v1::ResourceClaim;
use raftsman_api::devices;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One claim of one pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Claim {
    /// What the pod calls it; it may name it more than once.
    pub entries: Vec<String>,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// Who prepares its devices.
    pub drivers: BTreeSet<String>,
    /// Those of them that no other claim has.
    pub devices: BTreeSet<String>,
    /// What its drivers answered, once all have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prepared: Option<Vec<Prepared>>,
}

/// A device that is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Prepared {
    /// The requests that it serves; none: all.
    pub requests: Vec<String>,
    pub cdi_ids: Vec<String>,
}

impl Claim {
    /// Those of a pod.
    ///
    /// # Errors
    /// One is not there, or is not for this pod to use.
    pub fn all(pod: &Pod, world: &World) -> Result<Vec<Self>, DeviceError> {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let (namespace, called, uid) =
            (text(&pod.metadata.namespace), text(&pod.metadata.name), text(&pod.metadata.uid));
        let mut all: Vec<Self> = Vec::new();
        for (entry, source) in devices::of_pod(pod) {
            let name = source.claim();
            let name = name
                .ok_or_else(|| DeviceError(format!("pod \"{namespace}/{called}\": ResourceClaim not created yet")))?;
            let claim = world.device_claim(&namespace, name);
            let claim = claim.ok_or_else(|| DeviceError(format!("fetch ResourceClaim {name}: not found")))?;
            if !devices::is_reserved_for(claim, &uid) {
                let own = text(&claim.metadata.uid);
                return Err(DeviceError(format!(
                    "pod {called} ({uid}) is not allowed to use ResourceClaim {name} ({own})"
                )));
            }
            match all.iter_mut().find(|known| known.name == name) {
                Some(known) => known.entries.push(entry.to_owned()),
                None => all.push(Self::of(entry, claim)),
            }
        }
        Ok(all)
    }

    fn of(entry: &str, claim: &ResourceClaim) -> Self {
        let (metadata, results) = (&claim.metadata, devices::results(claim));
        let [namespace, name, uid] =
            [&metadata.namespace, &metadata.name, &metadata.uid].map(|text| text.clone().unwrap_or_default());
        let drivers = results.iter().map(|result| result.driver.clone()).collect();
        let devices = devices::exclusive(results).collect();
        Self { entries: vec![entry.to_owned()], namespace, name, uid, drivers, devices, prepared: None }
    }

    /// It is the same claim with the same devices, whichever pod has it.
    pub fn is(&self, other: &Self) -> bool {
        self.uid == other.uid && self.drivers == other.drivers && self.devices == other.devices
    }

    /// This one must be taken back before the other one is prepared: it has the other's devices, or is its earlier allocation.
    pub fn precedes(&self, other: &Self) -> bool {
        !self.is(other) && (self.uid == other.uid || !self.devices.is_disjoint(&other.devices))
    }
}

/// The names of what a container gets of its pod's claims, each once.
pub(super) fn cdi_ids(claims: &[Claim], container: &Container) -> Vec<String> {
    let mut ids: Vec<String> = Vec::new();
    for wanted in container.resources.iter().flat_map(|resources| resources.claims.iter().flatten()) {
        let request = wanted.request.as_deref().filter(|request| !request.is_empty());
        // A request is served by whichever of its alternatives was chosen.
        let is_wanted = |served: &String| request.is_none_or(|request| served.split('/').next() == Some(request));
        let claims = claims.iter().filter(|claim| claim.entries.contains(&wanted.name));
        let devices = claims.flat_map(|claim| claim.prepared.iter().flatten());
        let devices = devices.filter(|device| device.requests.is_empty() || device.requests.iter().any(is_wanted));
        for id in devices.flat_map(|device| &device.cdi_ids) {
            if !ids.contains(id) {
                ids.push(id.clone());
            }
        }
    }
    ids
}
