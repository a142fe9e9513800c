//! The objects that pods, claims and volumes refer to, and that their node is therefore entitled to.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use raftsman_api::{devices, references};
use raftsman_decode::decoded;
use raftsman_state::{Key, Object, Resource};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

pub const CLAIMS: &str = "persistentvolumeclaims";
pub const VOLUMES: &str = "persistentvolumes";

/// The volume that a claim is bound to.
pub fn volume_of(claim: &Object) -> Option<Key> {
    let claim = claim.typed(decoded::<PersistentVolumeClaim>).ok()?;
    let name = claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())?;
    Some(Key::new(&Resource::from(VOLUMES), "", name))
}

/// The Secrets that a CSI driver needs on the volume's node.
pub fn secrets_of(volume: &Object) -> Vec<Key> {
    let volume = volume.typed(decoded::<PersistentVolume>).ok();
    let Some(csi) = volume.as_ref().and_then(|volume| volume.spec.as_ref()?.csi.as_ref()) else { return Vec::new() };
    let all = [&csi.node_stage_secret_ref, &csi.node_publish_secret_ref, &csi.node_expand_secret_ref];
    let named =
        all.into_iter().flatten().filter_map(|secret| Some((secret.namespace.as_deref()?, secret.name.as_deref()?)));
    named.map(|(namespace, name)| Key::new(&Resource::from("secrets"), namespace, name)).collect()
}

/// The Secrets, ConfigMaps and claims that a pod references.
pub fn of_pod(key: &Key, json: &[u8]) -> Vec<Key> {
    // Not through the cache of decoded objects, which the pods of reconnecting nodes would flush.
    let pod = decoded::<Pod>(json).ok().filter(|pod| !raftsman_apiserver::auth::is_mirror_pod(pod));
    let spec = || pod.iter().filter_map(|pod| pod.spec.as_ref());
    let volumes = spec().flat_map(|spec| spec.volumes.iter().flatten()).filter(|volume| volume.ephemeral.is_some());
    let ephemeral = volumes.map(|volume| (CLAIMS, format!("{}-{}", key.name(), volume.name)));
    let sources = pod.iter().flat_map(devices::pod_claims);
    let of_devices = sources.filter_map(|(_, source)| Some((devices::CLAIMS, source.claim()?.to_owned())));
    let named = spec().flat_map(references::of_pod).chain(ephemeral).chain(of_devices);
    named.map(|(resource, name)| Key::new(&Resource::from(resource), key.namespace(), &name)).collect()
}

/// The parts of a pod that [`of_pod`] reads.
#[derive(Deserialize)]
struct ReferencingFields<'a> {
    #[serde(borrow)]
    metadata: Option<Metadata<'a>>,
    #[serde(borrow)]
    spec: Option<&'a RawValue>,
    #[serde(borrow)]
    status: Option<Status<'a>>,
}

#[derive(Deserialize)]
struct Metadata<'a> {
    #[serde(borrow)]
    annotations: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct Status<'a> {
    #[serde(borrow, rename = "resourceClaimStatuses")]
    claims: Option<&'a RawValue>,
}

/// A hash that stays equal while the result of [`of_pod`] does, and is cheaper to compute. `None` for invalid JSON.
pub fn fingerprint(pod: &[u8]) -> Option<u64> {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let ReferencingFields { metadata, spec, status } = serde_json::from_slice(pod).ok()?;
    let parts = [metadata.and_then(|metadata| metadata.annotations), spec, status.and_then(|status| status.claims)];
    Some(HASHER.hash_one(parts.map(|part| part.map(RawValue::get))))
}
