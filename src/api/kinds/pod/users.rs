//! What a pod with a user namespace of its own cannot have.

use crate::status::Cause;
use k8s_openapi::api::core::v1::PodSpec;

const WHY: &str = "when `hostUsers` is false";

pub fn validate(spec: &PodSpec, path: &str) -> Vec<Cause> {
    if spec.host_users != Some(false) {
        return Vec::new();
    }
    // Spelt as upstream spells them.
    let shared = [("hostNetwork", spec.host_network), ("HostPID", spec.host_pid), ("HostIPC", spec.host_ipc)];
    let shared = shared.into_iter().filter(|(_, given)| *given == Some(true)).map(|(field, _)| field.to_owned());
    let lists =
        [("initContainers", spec.init_containers.as_deref().unwrap_or_default()), ("containers", &spec.containers)];
    let devices = lists.into_iter().flat_map(|(list, containers)| {
        let with = containers.iter().enumerate().filter(|(_, one)| one.volume_devices.iter().flatten().count() > 0);
        with.map(move |(at, _)| format!("{list}[{at}].volumeDevices"))
    });
    shared.chain(devices).map(|field| Cause::forbidden(format!("{path}.{field}"), WHY)).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use serde_json::json;

    #[test]
    fn own_users_do_not_go_with_what_is_the_hosts() {
        let containers = json!([{"name": "a"}, {"name": "b", "volumeDevices": [{"name": "v", "devicePath": "/v"}]}]);
        let spec = json!({"hostNetwork": true, "hostPID": false, "containers": containers});
        let mut spec: PodSpec = serde_json::from_value(spec).unwrap();
        assert!(validate(&spec, "spec").is_empty());
        spec.host_users = Some(false);
        let expected = ["spec.hostNetwork", "spec.containers[1].volumeDevices"].map(|at| Cause::forbidden(at, WHY));
        assert_eq!(validate(&spec, "spec"), expected);
    }
}
