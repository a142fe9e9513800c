//! Validation of a container's volume mounts and volume devices.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::volume::{Volumes, validate_local_path};
use crate::kinds::check::{supported, text};
use crate::kinds::volume::validate_no_backsteps;
use k8s_openapi::api::core::v1::{Container, VolumeMount};
use raftsman_apimachinery::status::Cause;
use std::collections::{HashMap, HashSet};

const PROPAGATION_MODES: &[&str] = &["Bidirectional", "HostToContainer", "None"];

pub fn validate_mounts(container: &Container, path: &str, volumes: &Volumes<'_>) -> Vec<Cause> {
    let list_path = format!("{path}.volumeMounts");
    let devices = container.volume_devices.iter().flatten();
    let devices: HashMap<&String, &String> = devices.map(|device| (&device.name, &device.device_path)).collect();
    let device_paths: HashSet<&String> = devices.values().copied().collect();

    let mut causes = Vec::new();
    let mut mount_paths = HashSet::new();

    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let name_path = format!("{list_path}[{index}].name");
        causes.extend(volumes.validate_reference(&mount.name, &name_path));
        if devices.contains_key(&mount.name) {
            causes.push(Cause::invalid(name_path, mount.name.as_str(), "must not already exist in volumeDevices"));
        }

        let at = format!("{list_path}[{index}].mountPath");
        let mount_path = mount.mount_path.as_str();
        if mount_path.is_empty() {
            causes.push(Cause::required(at, ""));
        } else if !mount_paths.insert(mount_path) {
            causes.push(Cause::invalid(at, mount_path, "must be unique"));
        } else if device_paths.contains(&mount.mount_path) {
            causes.push(Cause::invalid(at, mount_path, "must not already exist as a path in volumeDevices"));
        }

        let expression = text(&mount.sub_path_expr);
        if !text(&mount.sub_path).is_empty() && !expression.is_empty() {
            let detail = "subPathExpr and subPath are mutually exclusive";
            causes.push(Cause::invalid(format!("{list_path}[{index}].subPathExpr"), expression, detail));
        }

        causes.extend(validate_options(mount, container, &list_path));
    }
    causes
}

/// Upstream reports these fields on the list at `path`, without the mount's index.
fn validate_options(mount: &VolumeMount, container: &Container, path: &str) -> Vec<Cause> {
    let mut causes = validate_local_path(text(&mount.sub_path), &format!("{path}.subPath"));
    causes.extend(validate_local_path(text(&mount.sub_path_expr), &format!("{path}.subPathExpr")));

    let at = format!("{path}.mountPropagation");
    let propagation = text(&mount.mount_propagation);
    let privileged = container.security_context.as_ref().and_then(|context| context.privileged);
    causes.extend(supported(&at, &mount.mount_propagation, PROPAGATION_MODES));
    if propagation == "Bidirectional" && privileged != Some(true) {
        causes.push(Cause::forbidden(at, "Bidirectional mount propagation is available only to privileged containers"));
    }

    let at = format!("{path}.recursiveReadOnly");
    causes.extend(supported(&at, &mount.recursive_read_only, &["Disabled", "Enabled", "IfPossible"]));
    if matches!(text(&mount.recursive_read_only), "Enabled" | "IfPossible") {
        if mount.read_only != Some(true) {
            causes.push(Cause::forbidden(&at, "may only be specified when readOnly is true"));
        }
        if mount.mount_propagation.is_some() && propagation != "None" {
            causes.push(Cause::forbidden(&at, "may only be specified when mountPropagation is None or not specified"));
        }
    }
    causes
}

pub fn validate_devices(container: &Container, path: &str, volumes: &Volumes<'_>) -> Vec<Cause> {
    let Some(devices) = &container.volume_devices else { return Vec::new() };

    let mounts = container.volume_mounts.as_deref().unwrap_or_default();
    let mount_names: HashSet<&str> = mounts.iter().map(|mount| mount.name.as_str()).collect();
    let mount_paths: HashSet<&str> = mounts.iter().map(|mount| mount.mount_path.as_str()).collect();

    let mut causes = Vec::new();
    let mut names = HashSet::new();
    let mut device_paths = HashSet::new();

    for (index, device) in devices.iter().enumerate() {
        let at = format!("{path}.volumeDevices[{index}].name");
        let name = device.name.as_str();
        causes.extend(volumes.validate_reference(name, &at));

        if !names.insert(name) {
            causes.push(Cause::invalid(at, name, "must be unique"));
        } else if mount_names.contains(name) {
            causes.push(Cause::invalid(at, name, "must not already exist in volumeMounts"));
        } else if volumes
            .get(name)
            .is_some_and(|volume| volume.persistent_volume_claim.is_none() && volume.ephemeral.is_none())
        {
            let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
            causes.push(Cause::invalid(at, name, detail));
        }

        let at = format!("{path}.volumeDevices[{index}].devicePath");
        let device_path = device.device_path.as_str();
        if device_path.is_empty() {
            causes.push(Cause::required(at, ""));
        } else if !device_paths.insert(device_path) {
            causes.push(Cause::invalid(at, device_path, "must be unique"));
        } else if mount_paths.contains(device_path) {
            causes.push(Cause::invalid(at, device_path, "must not already exist as a path in volumeMounts"));
        } else {
            causes.extend(validate_no_backsteps(device_path, &at));
        }
    }

    causes
}
