//! Chooses the backend and the MTU from the hosts' surveys. Pure.

use crate::problem::Problem;
use raftsman_api::backend::is_public;
use raftsman_config::{BackendName, ClusterFile, DetectedNetwork, HostEntry, Role};
use raftsman_network::survey::Report;
use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

pub struct HostSurvey {
    pub name: String,
    pub peers: Vec<IpAddr>,
    pub report: Report,
}

#[derive(Debug)]
pub struct Choice {
    pub detected: DetectedNetwork,
    reason: &'static str,
    pub warnings: Vec<String>,
}

impl Display for Choice {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "backend {}, because {}", self.detected.backend, self.reason)?;

        if let Some(mtu) = self.detected.mtu {
            write!(f, "; path MTU {mtu}")?;
        }
        if self.detected.node_load_balancer {
            write!(f, "; load balancers use the nodes' addresses")?;
        }

        Ok(())
    }
}

/// The overlays to test, the preferred one first.
pub fn candidates(file: &ClusterFile) -> Vec<BackendName> {
    match file.network.backend {
        Some(backend @ (BackendName::Wireguard | BackendName::Tunnel)) => vec![backend],
        None if has_public_node(file) => vec![BackendName::Wireguard, BackendName::Tunnel],
        _ => vec![BackendName::Vxlan],
    }
}

pub fn choose(file: &ClusterFile, surveys: &[HostSurvey]) -> Result<Choice, Vec<Problem>> {
    let candidates = candidates(file);
    let working = candidates.iter().copied().find(|backend| obstacles(file, surveys, *backend).is_empty());
    let problems: Vec<Problem> = candidates.iter().flat_map(|backend| obstacles(file, surveys, *backend)).collect();

    let ports = || surveys.iter().flat_map(|survey| survey.report.ports.values());
    let drops_pod_sources = ports().any(|port| port.received.keys().any(|peer| !port.direct.contains(peer)));
    let is_direct = surveys.iter().all(|survey| survey.report.shares_link) && !drops_pod_sources;

    let (backend, reason) = match (file.network.backend, working) {
        (Some(backend), _) => (backend, "the cluster file sets it"),
        (None, Some(backend)) if has_public_node(file) => {
            (backend, "traffic between public addresses must be encrypted")
        }
        (None, _) if is_direct && !has_public_node(file) => (BackendName::HostGw, "the nodes share a link"),
        (None, Some(backend)) => (backend, "the network does not deliver pod addresses"),
        (None, None) => return Err(problems),
    };

    let mut warnings = Vec::new();
    if backend == BackendName::HostGw && !is_direct {
        warnings
            .push("the network does not deliver pod addresses, which host-gw needs; omit network.backend".to_owned());
    }
    if working.is_none() {
        warnings.extend(
            problems
                .first()
                .map(|problem| format!("the network test is incomplete: {}: {}", problem.host, problem.cause)),
        );
    }

    let delivered = ports().flat_map(|port| port.received.values().copied()).min();
    let mtu = delivered.filter(|delivered| ports().any(|port| port.largest_sent > *delivered));

    let has_other_balancer = !file.network.load_balancer.is_empty() || file.kubelet.cloud_provider.is_some();
    let node_load_balancer = file.network.node_load_balancer.unwrap_or(!has_other_balancer);

    Ok(Choice { detected: DetectedNetwork { backend, mtu, node_load_balancer }, reason, warnings })
}

fn obstacles(file: &ClusterFile, surveys: &[HostSurvey], backend: BackendName) -> Vec<Problem> {
    let port = file.network.overlay.port(backend).unwrap_or_default();

    let obstacle = |survey: &HostSurvey| {
        let Some(report) = survey.report.ports.get(&backend) else {
            let cause = format!("the kernel does not support the backend {backend}, or UDP port {port} is in use");
            return Some(Problem::new(&survey.name, cause, "Set network.backend, or another port in network.overlay."));
        };

        let peer = survey.peers.iter().find(|peer| !report.received.contains_key(*peer))?;
        let cause = format!("receives nothing from {peer} on UDP port {port} ({backend})");
        Some(Problem::new(&survey.name, cause, "Open the port between the nodes, or set network.backend."))
    };

    surveys.iter().filter_map(obstacle).collect()
}

/// Refuses a node with a public address if the backend was chosen for private ones, unless the file sets a backend.
pub fn check_encryption(file: &ClusterFile, detected: Option<DetectedNetwork>) -> Result<(), Vec<Problem>> {
    if file.network.backend.is_none()
        && let Some(DetectedNetwork { backend: backend @ (BackendName::HostGw | BackendName::Vxlan), .. }) = detected
        && let Some(host) = public_node(file)
    {
        let cause = format!("has a public address, and the cluster's initial backend {backend} does not encrypt");
        let remedy = format!("Set network.backend to wireguard, or to {backend} to accept unencrypted pod traffic.");
        return Err(vec![Problem::new(&host.name, cause, remedy)]);
    }

    Ok(())
}

fn public_node(file: &ClusterFile) -> Option<&HostEntry> {
    let mut nodes = file.hosts.iter().filter(|host| host.roles.contains(&Role::Node));

    nodes.find(|host| is_public(host.address) || host.second_address.is_some_and(is_public))
}

fn has_public_node(file: &ClusterFile) -> bool {
    public_node(file).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_network::survey::PortReport;

    const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    fn choose_for(
        address: &str,
        backend: BackendName,
        size: Option<u32>,
        direct: &[IpAddr],
    ) -> Result<DetectedNetwork, Vec<Problem>> {
        let text = format!("cluster: c\nhosts: [{{ name: a, address: {address}, roles: [master, node] }}]");
        let received = size.into_iter().map(|size| (PEER, size)).collect();
        let port = PortReport { largest_sent: 1500, received, direct: direct.iter().copied().collect() };
        let report = Report { shares_link: true, ports: [(backend, port)].into(), round_trip: None };
        let survey = HostSurvey { name: "a".to_owned(), peers: vec![PEER], report };

        choose(&serde_yaml::from_str(&text).unwrap(), &[survey]).map(|choice| choice.detected)
    }

    #[test]
    fn later_public_node_needs_encryption_or_an_explicit_backend() {
        let text = "cluster: c\nhosts: [{ name: a, address: 203.0.114.1, roles: [master, node] }]";
        let mut file: ClusterFile = serde_yaml::from_str(text).unwrap();
        let detected = |backend| Some(DetectedNetwork { backend, ..DetectedNetwork::default() });

        assert!(check_encryption(&file, detected(BackendName::Vxlan)).is_err());
        assert!(check_encryption(&file, detected(BackendName::Wireguard)).is_ok());
        assert!(
            check_encryption(&file, None).is_ok(),
            "a cluster that was not created by deploy has no detected settings"
        );

        file.network.backend = Some(BackendName::Vxlan);
        assert!(check_encryption(&file, detected(BackendName::Vxlan)).is_ok());
    }

    #[test]
    fn follows_what_arrives() {
        let direct = choose_for("192.0.2.1", BackendName::Vxlan, Some(1500), &[PEER]).unwrap();
        assert_eq!((direct.backend, direct.mtu), (BackendName::HostGw, None));

        let filtered = choose_for("192.0.2.1", BackendName::Vxlan, Some(1400), &[]).unwrap();
        assert_eq!((filtered.backend, filtered.mtu), (BackendName::Vxlan, Some(1400)));
    }

    #[test]
    fn public_addresses_are_encrypted_or_refused() {
        let open = choose_for("203.0.114.1", BackendName::Tunnel, Some(1500), &[PEER]).unwrap();
        assert_eq!(open.backend, BackendName::Tunnel);

        let blocked = choose_for("203.0.114.1", BackendName::Tunnel, None, &[]).unwrap_err();
        assert!(blocked.iter().any(|problem| problem.cause.contains("UDP port 51821")));
    }

    #[test]
    fn public_second_address_needs_encryption() {
        let text = "cluster: c\nhosts: [{ name: a, address: 'fd00::1', secondAddress: 203.0.114.1, roles: [node] }]";
        let file: ClusterFile = serde_yaml::from_str(text).unwrap();

        assert_eq!(candidates(&file), [BackendName::Wireguard, BackendName::Tunnel]);
        assert!(check_encryption(&file, Some(DetectedNetwork::default())).is_err());
    }
}
