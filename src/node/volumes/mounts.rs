//! `volumeMounts`: resolves a container's mounts, including `subPath`.

use crate::{HostError, InvalidVolume, NotReady, VolumeError};
use k8s_openapi::api::core::v1::{Container, Pod, Volume as ApiVolume, VolumeMount};
use raftsman_node_objects::pod::expand;
use raftsman_runtime::interface::MountPropagation;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const MAX_PATH_LEN: usize = 4096;

/// A `volumeMount` resolved to a host path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundMount {
    /// The path on the host.
    pub source: PathBuf,
    /// The path in the container.
    pub target: PathBuf,
    pub read_only: bool,
    /// Submounts are read-only too (`recursiveReadOnly`).
    pub recursive_read_only: bool,
    pub propagation: MountPropagation,
}

/// Resolves the container's mounts. `volume_paths` holds the host paths of the pod's volumes, `dir` is the pod
/// directory, and `value` looks up environment variables for `subPathExpr`. Blocks.
///
/// # Errors
///
/// A volume is unknown, a variable of a `subPathExpr` has no value, or a `subPath` escapes its volume.
pub fn resolve_mounts(
    pod: &Pod,
    container: &Container,
    volume_paths: &BTreeMap<String, PathBuf>,
    dir: &Path,
    value: impl Fn(&str) -> Option<String>,
) -> Result<Vec<BoundMount>, VolumeError> {
    let mut mounts = Vec::new();
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let volume_path = volume_paths.get(&mount.name);
        let volume_path = volume_path.ok_or_else(|| NotReady::Mount { volume: mount.name.clone() })?;
        crate::fault_disk::recover(dir, &mount.name)?;

        let sub_path = match (&mount.sub_path, &mount.sub_path_expr) {
            (Some(path), _) if !path.is_empty() => Some(path.clone()),
            (_, Some(path)) if !path.is_empty() => Some(expand_sub_path(path, &value)?),
            _ => None,
        };

        let source = match sub_path {
            Some(sub_path) => {
                let mount_point = dir.join("subpaths").join(&container.name).join(index.to_string());
                // Bind-mount now: resolving the path again later could follow a swapped symlink.
                raftsman_runtime::mount_subpath(volume_path, Path::new(&sub_path), &mount_point).map_err(|source| {
                    HostError::SubPath { volume: mount.name.clone(), sub_path: sub_path.clone(), source }
                })?;
                mount_point
            }
            None => volume_path.clone(),
        };

        let read_only = mount.read_only.unwrap_or(false) || is_read_only(pod, &mount.name);
        let propagation = match mount.mount_propagation.as_deref() {
            Some("HostToContainer") => MountPropagation::HostToContainer,
            Some("Bidirectional") => MountPropagation::Bidirectional,
            _ => MountPropagation::None,
        };
        let target = PathBuf::from(&mount.mount_path);
        let recursive_read_only = read_only && is_recursive_read_only(mount);
        mounts.push(BoundMount { source, target, read_only, recursive_read_only, propagation });
    }

    Ok(mounts)
}

/// Expands a `subPathExpr`. As in the kubelet's `ExpandContainerVolumeMounts`, an unset or empty variable is an error:
/// the container would otherwise get a parent of the intended directory, or one that others share.
fn expand_sub_path(expression: &str, value: impl Fn(&str) -> Option<String>) -> Result<String, InvalidVolume> {
    let missing = RefCell::new(BTreeSet::new());
    let required_value = |name: &str| {
        let found = value(name).filter(|text| !text.is_empty());
        if found.is_none() {
            missing.borrow_mut().insert(name.to_owned());
        }
        found
    };
    let path = expand(expression, MAX_PATH_LEN, required_value).map_err(InvalidVolume::SubPathExpr)?;

    let variables = Vec::from_iter(missing.into_inner());
    if variables.is_empty() { Ok(path) } else { Err(InvalidVolume::SubPathVariables { variables }) }
}

/// All supported kernels can make submounts read-only, so `IfPossible` means `Enabled`.
pub fn is_recursive_read_only(mount: &VolumeMount) -> bool {
    matches!(mount.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"))
}

/// Whether the volume is read-only regardless of the mount: projected content, images, and claims or CSI volumes with `readOnly`.
fn is_read_only(pod: &Pod, volume: &str) -> bool {
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    let claimed = |declared: &ApiVolume| declared.persistent_volume_claim.as_ref()?.read_only;
    volumes.iter().filter(|declared| declared.name == volume).any(|declared| {
        declared.config_map.is_some()
            || declared.secret.is_some()
            || declared.downward_api.is_some()
            || declared.projected.is_some()
            || declared.image.is_some()
            || claimed(declared) == Some(true)
            || declared.csi.as_ref().is_some_and(|csi| csi.read_only == Some(true))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_variable_of_a_sub_path_needs_a_value() {
        let env = BTreeMap::from([("POD", "web"), ("EMPTY", "")]);
        let expanded = |expression: &str| {
            expand_sub_path(expression, |name| env.get(name).map(ToString::to_string))
                .map_err(|error| error.to_string())
        };

        assert_eq!(expanded("logs/$(POD)/$$(EMPTY)").unwrap(), "logs/web/$(EMPTY)");
        assert_eq!(expanded("logs/$(EMPTY)").unwrap_err(), "subPathExpr: missing value for EMPTY");
        assert_eq!(expanded("$(UNSET)/$(EMPTY)/$(UNSET)").unwrap_err(), "subPathExpr: missing value for EMPTY, UNSET");
    }
}
