//! Fields behind feature gates that are off in Kubernetes 1.36. They are dropped, unless the stored object has them.
//!
//! Mirrors Kubernetes' `pkg/api/pod/util.go`.

use crate::kind::KindInfo;
use crate::kinds::template;
use raftsman_apimachinery::value::{At, at_mut, list_mut, remove};
use serde_json::{Map, Value};

const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];
const STATUS_LISTS: [&str; 3] = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];

/// Drops the disabled fields of a pod's spec, or of an object's pod template. `old` is null on create.
pub fn drop_from_object(info: &KindInfo, object: &mut Value, old: &Value) {
    let (pod, old_pod) = match template::path(info) {
        Some(path) => (at_mut(object, path), old.at(path)),
        None if (info.group, info.plural) == ("", "pods") => (Some(object), old),
        None => return,
    };

    if let Some(spec) = pod.and_then(|pod| pod.get_mut("spec")) {
        drop_from_spec(spec, old_pod.at("spec"));
    }
}

fn drop_from_spec(spec: &mut Value, old: &Value) {
    if !old.has("schedulingGroup") {
        remove(spec, "schedulingGroup");
    }

    let mut old_containers = CONTAINER_LISTS.iter().flat_map(|list| old.list(list));
    if old_containers.any(|container| container.has("lifecycle.stopSignal")) {
        return;
    }

    for list in CONTAINER_LISTS {
        for container in list_mut(spec, list) {
            let had_signal = remove(container, "lifecycle.stopSignal").is_some();
            if had_signal && container.map("lifecycle").is_some_and(Map::is_empty) {
                remove(container, "lifecycle");
            }
        }
    }
}

pub(super) fn drop_from_status(status: &mut Value, old: &Value) {
    if !old.has("nodeAllocatableResourceClaimStatuses") {
        remove(status, "nodeAllocatableResourceClaimStatuses");
    }

    let old_containers = STATUS_LISTS.iter().flat_map(|list| old.list(list));
    if old_containers.flat_map(|container| container.list("volumeMounts")).any(|mount| mount.has("volumeStatus")) {
        return;
    }

    for list in STATUS_LISTS {
        for mount in list_mut(status, list).iter_mut().flat_map(|container| list_mut(container, "volumeMounts")) {
            remove(mount, "volumeStatus");
        }
    }
}
