//! Fields that are forbidden in a pod with its own user namespace (`hostUsers: false`).
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::container::PodContainer;
use crate::kinds::check::forbid_set;
use k8s_openapi::api::core::v1::PodSpec;
use raftsman_apimachinery::status::Cause;

const DETAIL: &str = "when `hostUsers` is false";

pub fn validate(containers: &[PodContainer<'_>], spec: &PodSpec, path: &str) -> Vec<Cause> {
    if spec.host_users != Some(false) {
        return Vec::new();
    }

    // The capitalization is upstream's.
    let host_namespaces = [
        ("hostNetwork", spec.host_network == Some(true)),
        ("HostPID", spec.host_pid == Some(true)),
        ("HostIPC", spec.host_ipc == Some(true)),
    ];
    let mut causes = forbid_set(path, &host_namespaces, DETAIL);

    for PodContainer { container, path, .. } in containers {
        causes.extend(forbid_set(path, &[("volumeDevices", container.volume_devices.is_some())], DETAIL));
    }
    causes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::pod::container;
    use serde_json::json;

    #[test]
    fn user_namespace_forbids_host_namespaces_and_devices() {
        let containers = json!([{"name": "a"}, {"name": "b", "volumeDevices": [{"name": "v", "devicePath": "/v"}]}]);
        let spec = json!({"hostNetwork": true, "hostPID": false, "containers": containers});
        let mut spec: PodSpec = serde_json::from_value(spec).unwrap();
        assert!(validate(&container::all(&spec, "spec"), &spec, "spec").is_empty());
        spec.host_users = Some(false);
        let expected = ["spec.hostNetwork", "spec.containers[1].volumeDevices"].map(|at| Cause::forbidden(at, DETAIL));
        assert_eq!(validate(&container::all(&spec, "spec"), &spec, "spec"), expected);
    }
}
