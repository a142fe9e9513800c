//! All volumes of a pod.

use super::ownership::Share;
use super::{Context, Host, VolumeError, claim, exclusive, of};
use crate::spec::Facts;
use crate::tokens::Issued;
use crate::world::{World, claim_of};
use k8s_openapi::api::core::v1::{Pod, Volume as Declared};
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The volumes that containers of this pod mount.
pub fn names(pod: &Pod) -> BTreeSet<String> {
    let spec = pod.spec.as_ref();
    let init = spec.and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
    let main = spec.map(|spec| spec.containers.as_slice()).unwrap_or_default();
    let containers = || init.iter().chain(main);
    let mounts = containers().flat_map(|container| container.volume_mounts.iter().flatten()).map(|mount| &mount.name);
    let devices = containers().flat_map(|container| container.volume_devices.iter().flatten()).map(|one| &one.name);
    mounts.chain(devices).cloned().collect()
}

/// The directory of a volume of the pod whose directory is `dir`.
pub fn place(dir: &Path, volume: &str) -> PathBuf {
    dir.join("volumes").join(volume)
}

/// The directories of a pod's own volumes, whatever they are; `dir` is the pod's.
pub fn on_disk(dir: &Path) -> Vec<PathBuf> {
    vec![dir.join("volumes")]
}

/// Prepares every volume that is mounted, below `dir` if it goes with the pod, and says where they are. Blocks.
///
/// # Errors
/// The first volume that cannot be prepared, by name.
pub fn set_up(
    pod: &Arc<Pod>,
    facts: &Facts,
    dir: &Path,
    host: &Arc<Host>,
    world: &RwLock<World>,
    tokens: &Issued,
) -> Result<BTreeMap<String, PathBuf>, VolumeError> {
    prepare(pod, facts, (dir, host), world, tokens, false)
}

/// Brings files that follow API objects up to date. Blocks.
///
/// # Errors
/// The first volume that cannot be changed, by name.
pub fn refresh(
    pod: &Arc<Pod>,
    facts: &Facts,
    dir: &Path,
    host: &Arc<Host>,
    world: &RwLock<World>,
    tokens: &Issued,
) -> Result<(), VolumeError> {
    prepare(pod, facts, (dir, host), world, tokens, true).map(|_| ())
}

fn prepare(
    pod: &Arc<Pod>,
    facts: &Facts,
    (dir, host): (&Path, &Arc<Host>),
    world: &RwLock<World>,
    tokens: &Issued,
    only_live: bool,
) -> Result<BTreeMap<String, PathBuf>, VolumeError> {
    let wanted = names(pod);
    let declared = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    let mut places = BTreeMap::new();
    for declared in declared.iter().filter(|declared| wanted.contains(&declared.name)) {
        let named = |error: VolumeError| {
            VolumeError(format!("MountVolume.SetUp failed for volume \"{}\" : {error}", declared.name))
        };
        // What becomes of claims meanwhile is no matter of files that follow objects.
        if only_live && (declared.csi.is_some() || claim_of(pod, declared).is_some()) {
            continue;
        }
        let volume = of(declared, pod, &world.read()).map_err(named)?;
        if only_live && !volume.live() {
            continue;
        }
        let exclusive_volume = claim::exclusive_volume(declared, pod, &world.read());
        if let Some(uid) = exclusive_volume {
            exclusive::acquire(host, dir, &uid).map_err(named)?;
        }
        let context = Context {
            pod: Arc::clone(pod),
            facts: facts.clone(),
            dir: place(dir, &declared.name),
            host: Arc::clone(host),
            fs_group: Context::group(pod),
            tokens: tokens.clone(),
        };
        let content = volume.content(&context, &world.read()).map_err(named)?;
        let made = volume.set_up(&context, &content).map_err(named)?;
        if volume.is_shared(&context) {
            give(declared, &made, &context, world).map_err(named)?;
        }
        places.insert(declared.name.clone(), made);
    }
    Ok(places)
}

/// Gives a volume's files to the pod's group, once: a directory of the pod's own says that it was done. As the kubelet, not
/// while another pod of the node has the volume, nor where the pod only reads.
fn give(declared: &Declared, place: &Path, context: &Context, world: &RwLock<World>) -> Result<(), VolumeError> {
    let reads = declared.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only) == Some(true);
    let Some(group) = context.fs_group.filter(|_| !reads && !context.dir.exists()) else {
        return Ok(());
    };
    let share = Share { group, read_only: false };
    let security = context.pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let policy = security.and_then(|security| security.fs_group_change_policy.as_deref());
    let stays = policy == Some("OnRootMismatch") && share.has(place);
    let claim = claim_of(&context.pod, declared);
    if !stays && !claim.is_some_and(|claim| claim::is_in_use(&claim, &context.pod, &world.read())) {
        share.give(place)?;
    }
    std::fs::create_dir_all(&context.dir).map_err(|error| VolumeError::io(&context.dir, error))
}
