//! Kernel namespaces of sysctls.

use k8s_openapi::api::core::v1::PodSpec;

/// The spec field that puts this sysctl's kernel namespace on the host, and whether it is set. `None` if the sysctl is
/// not namespaced.
pub fn sysctl_host_namespace(spec: &PodSpec, name: &str) -> Option<(&'static str, bool)> {
    // Both spellings are valid.
    let name = name.replace('/', ".");
    if name.starts_with("net.") {
        return Some(("hostNetwork", spec.host_network == Some(true)));
    }
    let is_ipc = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."].iter().any(|part| name.starts_with(part));
    is_ipc.then_some(("hostIPC", spec.host_ipc == Some(true)))
}
