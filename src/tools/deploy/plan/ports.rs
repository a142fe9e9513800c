//! Finds the ports that a host needs and another process uses.

use crate::observe::{HostFacts, Service};
use crate::problem::Problem;
use raftsman_config::{BackendName, ClusterFile, HostEntry, KubeletConfig, Role};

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

    let (port, field) = match file.network.backend {
        Some(BackendName::Wireguard) => (file.network.overlay.wireguard_port, "wireguardPort"),
        Some(BackendName::Tunnel) => (file.network.overlay.tunnel_port, "tunnelPort"),
        _ => return problems,
    };
    if is_udp_port_taken(host, facts, port) {
        let remedy = format!("Stop what `ss -lunp` or `wg` shows, or choose another network.overlay.{field}.");
        problems.push(Problem::new(&host.name, format!("UDP port {port} is in use"), remedy));
    }

    problems
}

/// The ports in use that do not keep a node from running. `kubelet` has the settings that it is to run with.
pub(super) fn warnings(
    file: &ClusterFile,
    host: &HostEntry,
    facts: &HostFacts,
    kubelet: &KubeletConfig,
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

    let port = file.network.overlay.vxlan_port;
    if file.network.backend == Some(BackendName::Vxlan) && is_udp_port_taken(host, facts, port) {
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
