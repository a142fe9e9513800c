//! Finds the ports that a host needs and another process uses.

use crate::observe::{HostFacts, Service};
use crate::problem::Problem;
use raftsman_config::{BackendName, ClusterFile, HostEntry, KubeletConfig, Role};
use raftsman_network::RESOLVER_PORT;

/// The ports in use without which the host cannot work.
pub(super) fn problems(file: &ClusterFile, host: &HostEntry, facts: &HostFacts) -> Vec<Problem> {
    let mut problems = Vec::new();
    let ports = file.ports;
    for (role, port) in [(Role::Master, ports.api), (Role::Master, ports.peer), (Role::Node, ports.node)] {
        if facts.service == Service::Stopped && host.roles.contains(&role) && facts.listening_ports.contains(&port) {
            let remedy = "Stop the process that `ss -ltnp` shows, or choose other `ports`.";
            problems.push(Problem::new(&host.name, format!("TCP port {port} is in use"), remedy));
        }
    }

    // The resolver binds only the DNS address, so this also holds for a node that runs.
    if host.roles.contains(&Role::Node) && facts.wildcard_ports.contains(&RESOLVER_PORT) {
        let remedy = "Stop the process that `ss -lntup` shows, or bind it to one address.";
        let cause = format!("port {RESOLVER_PORT}, which cluster DNS needs, is in use on all addresses");
        problems.push(Problem::new(&host.name, cause, remedy));
    }

    problems.extend(backend_problem(file, host, facts, file.network.backend));
    problems
}

/// The port of a backend that cannot share it.
pub(super) fn backend_problem(
    file: &ClusterFile,
    host: &HostEntry,
    facts: &HostFacts,
    backend: Option<BackendName>,
) -> Option<Problem> {
    let (port, field) = match backend? {
        BackendName::Wireguard => (file.network.overlay.wireguard_port, "wireguardPort"),
        BackendName::Tunnel => (file.network.overlay.tunnel_port, "tunnelPort"),
        _ => return None,
    };

    let remedy = format!("Stop what `ss -lunp` or `wg` shows, or choose another network.overlay.{field}.");
    is_udp_port_taken(host, facts, port).then(|| Problem::new(&host.name, format!("UDP port {port} is in use"), remedy))
}

/// The ports in use that do not keep a node from running. `kubelet` has the settings that it is to run with.
pub(super) fn warnings(
    file: &ClusterFile,
    host: &HostEntry,
    facts: &HostFacts,
    kubelet: &KubeletConfig,
    backend: Option<BackendName>,
) -> Vec<String> {
    let name = &host.name;
    let mut warnings = Vec::new();
    if !host.roles.contains(&Role::Node) {
        return warnings;
    }

    let is_listening = facts.service != Service::Stopped;
    let current = facts.config.as_ref().filter(|_| is_listening).map(|config| optional_ports(&config.kubelet));
    for OptionalPort { port, purpose, field } in optional_ports(kubelet) {
        let is_own = current.iter().flatten().any(|own| own.port == port);
        if facts.listening_ports.contains(&port) && !is_own {
            warnings.push(format!(
                "{name}: TCP port {port} is in use, so the node runs without {purpose} there; stop the process that \
                 `ss -ltnp` shows, or change kubelet.{field}"
            ));
        }
    }

    // The volume process outlives the service, so on a host that has had one, the listener may be that.
    let port = file.ports.volumes;
    if facts.config.is_none() && facts.listening_ports.contains(&port) {
        warnings.push(format!(
            "{name}: TCP port {port} is in use, so the node cannot hold replicated volumes; stop the process that \
             `ss -ltnp` shows, or change ports.volumes"
        ));
    }

    let port = file.network.overlay.vxlan_port;
    if backend == Some(BackendName::Vxlan) && is_udp_port_taken(host, facts, port) {
        warnings.push(format!(
            "{name}: UDP port {port} is in use, and only VXLAN devices with different VNIs can share it; remove what \
             `ss -lunp` or `ip -d link show type vxlan` shows, or change network.overlay.vxlanPort"
        ));
    }

    warnings
}

/// A port that a node can run without.
struct OptionalPort {
    /// 0 if it is disabled; nothing listens on that.
    port: u16,
    purpose: &'static str,
    /// Its setting, below `kubelet`.
    field: &'static str,
}

fn optional_ports(kubelet: &KubeletConfig) -> [OptionalPort; 3] {
    [
        OptionalPort { port: kubelet.api_port(), purpose: "the kubelet API", field: "port" },
        OptionalPort {
            port: kubelet.proxy_health_port(),
            purpose: "the Service proxy's health check",
            field: "proxyHealthzPort",
        },
        OptionalPort {
            port: kubelet.proxy_metrics_address().port(),
            purpose: "the Service proxy's metrics",
            field: "proxyMetricsBindAddress",
        },
    ]
}

/// Only new nodes are checked: a node's own network devices keep their ports while its service is stopped.
fn is_udp_port_taken(host: &HostEntry, facts: &HostFacts, port: u16) -> bool {
    host.roles.contains(&Role::Node) && facts.config.is_none() && facts.bound_udp_ports.contains(&port)
}
