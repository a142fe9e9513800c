//! What a node refuses to do for the pods of a tenant. No I/O.

use crate::plan::Rejection;
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_node_objects::pod::Containers;

/// The PID limit of a tenant's pod on a node without `podPidsLimit`. 64 pods, more than the default quota, fit the share.
pub fn default_pod_pids(capacity: Option<u64>) -> u64 {
    (capacity.unwrap_or(u64::MAX) / 2 / 64).clamp(128, 4096)
}

/// Rejects the fields that make the node connect, from its own address, to a host of the pod's choice.
pub fn check_node_requests(pod: &Pod) -> Result<(), Rejection> {
    let forbidden = |field: String| Rejection {
        reason: "ForbiddenForTenant".to_owned(),
        message: format!("Pod was rejected: a tenant may not use {field}. Connect from a container instead."),
    };

    if let Some((_, container)) = Containers::iter(pod).find(|(_, container)| names_a_host(container)) {
        return Err(forbidden(format!("`host` in a probe or hook (container {})", container.name)));
    }

    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    match volumes.find(|volume| volume.git_repo.is_some() || volume.nfs.is_some()) {
        Some(volume) => Err(forbidden(format!("`gitRepo` or `nfs` (volume {})", volume.name))),
        None => Ok(()),
    }
}

fn names_a_host(container: &Container) -> bool {
    let probes = [&container.startup_probe, &container.liveness_probe, &container.readiness_probe];
    let probes = probes.into_iter().flatten().map(|probe| (&probe.http_get, &probe.tcp_socket));

    let hooks = container.lifecycle.iter().flat_map(|lifecycle| lifecycle.post_start.iter().chain(&lifecycle.pre_stop));
    let hooks = hooks.map(|hook| (&hook.http_get, &hook.tcp_socket));

    probes.chain(hooks).any(|(http, tcp)| {
        let hosts = http.iter().map(|http| &http.host).chain(tcp.iter().map(|tcp| &tcp.host));
        hosts.flatten().any(|host| !host.is_empty())
    })
}

/// Rejects a further pod if the limits of the tenant's pods would add up to more than half of the node's PIDs.
pub fn check_pids(other_pods: u64, pod_limit: u64, capacity: u64) -> Result<(), Rejection> {
    if other_pods == 0 || pod_limit.saturating_mul(other_pods + 1) <= capacity / 2 {
        return Ok(());
    }

    let message = format!(
        "Pod was rejected: its namespace has {other_pods} pods of {pod_limit} PIDs on this node, and may use half of \
         {capacity}. Use another node, lower podPidsLimit, or raise kernel.pid_max and kernel.threads-max."
    );
    Err(Rejection { reason: "OutOfpids".to_owned(), message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_gets_half_of_the_pids() {
        assert!(check_pids(63, default_pod_pids(Some(32_768)), 32_768).is_ok());
        assert!(check_pids(15, 1024, 32_768).is_ok());
        assert!(check_pids(16, 1024, 32_768).is_err());
        assert!(check_pids(0, 30_000, 32_768).is_ok());
    }
}
