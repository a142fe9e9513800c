//! Fields that are forbidden in a pod with its own user namespace (`hostUsers: false`).

use k8s_openapi::api::core::v1::PodSpec;
use raftsman_apimachinery::status::Cause;

const DETAIL: &str = "when `hostUsers` is false";

pub fn validate(spec: &PodSpec, path: &str) -> Vec<Cause> {
    if spec.host_users != Some(false) {
        return Vec::new();
    }
    // The capitalization is upstream's.
    let shared = [("hostNetwork", spec.host_network), ("HostPID", spec.host_pid), ("HostIPC", spec.host_ipc)];
    let shared = shared.into_iter().filter(|(_, enabled)| *enabled == Some(true)).map(|(field, _)| field.to_owned());
    let lists =
        [("initContainers", spec.init_containers.as_deref().unwrap_or_default()), ("containers", &spec.containers)];
    let devices = lists.into_iter().flat_map(|(list, containers)| {
        let with_devices = containers
            .iter()
            .enumerate()
            .filter(|(_, container)| container.volume_devices.iter().flatten().count() > 0);
        with_devices.map(move |(at, _)| format!("{list}[{at}].volumeDevices"))
    });
    shared.chain(devices).map(|field| Cause::forbidden(format!("{path}.{field}"), DETAIL)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn user_namespace_forbids_host_namespaces_and_devices() {
        let containers = json!([{"name": "a"}, {"name": "b", "volumeDevices": [{"name": "v", "devicePath": "/v"}]}]);
        let spec = json!({"hostNetwork": true, "hostPID": false, "containers": containers});
        let mut spec: PodSpec = serde_json::from_value(spec).unwrap();
        assert!(validate(&spec, "spec").is_empty());
        spec.host_users = Some(false);
        let expected = ["spec.hostNetwork", "spec.containers[1].volumeDevices"].map(|at| Cause::forbidden(at, DETAIL));
        assert_eq!(validate(&spec, "spec"), expected);
    }
}
