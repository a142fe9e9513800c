//! Computes the `hostPort` mappings of this node's pods for the network crate.

use k8s_openapi::api::core::v1::Pod;
use raftsman_api::pod::is_terminal_phase;
use raftsman_network::interface::{HostPort, Protocol};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::{ContainerKind, Containers};
use raftsman_runtime::interface::{PodStatus as ObservedPod, Pods};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use tokio::sync::watch;

/// Host ports by pod UID.
pub type HostPorts = BTreeMap<String, Vec<HostPort>>;

/// The host ports that are forwarded to local pods. Each pod's worker sets its own, and the reconciler programs them.
#[derive(Clone)]
pub struct HostPortTable(watch::Sender<HostPorts>);

impl HostPortTable {
    pub fn new(existing: HostPorts) -> Self {
        Self(watch::Sender::new(existing))
    }

    /// Replaces the ports of the pod with this UID.
    pub fn set(&self, uid: &str, ports: Vec<HostPort>) {
        self.0.send_if_modified(|all| {
            if ports.is_empty() {
                return all.remove(uid).is_some();
            }
            if all.get(uid) == Some(&ports) {
                return false;
            }

            all.insert(uid.to_owned(), ports);
            true
        });
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<HostPorts> {
        self.0.subscribe()
    }
}

fn protocol(name: Option<&str>) -> Protocol {
    match name {
        Some("UDP") => Protocol::Udp,
        Some("SCTP") => Protocol::Sctp,
        _ => Protocol::Tcp,
    }
}

/// The host ports of a pod with these IPs, each mapped to the IP of its family. Empty for a `hostNetwork` pod, whose
/// containers listen on the host directly.
pub fn host_ports(pod: &Pod, ips: &[IpAddr]) -> Vec<HostPort> {
    if pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or(false) {
        return Vec::new();
    }

    let uid = pod.metadata.uid.clone().unwrap_or_default();
    let number = |port: i32| u16::try_from(port).ok().filter(|port| *port != 0);
    let containers = Containers::iter(pod).filter(|(kind, _)| *kind != ContainerKind::Init);
    let ports = containers.flat_map(|(_, container)| container.ports.iter().flatten());

    let host = ports.filter_map(|port| {
        let address = port.host_ip.as_deref().and_then(|ip| ip.parse::<IpAddr>().ok());
        let from = number(port.host_port?)?;
        let to = number(port.container_port)?;

        let same_family_ips: Vec<IpAddr> =
            ips.iter().copied().filter(|ip| address.is_none_or(|address| same_family(address, *ip))).collect();
        // Keep a port that has no matching IP, so that a warning is emitted for it.
        let ips = if same_family_ips.is_empty() { ips.first().copied().into_iter().collect() } else { same_family_ips };

        let all = ips.into_iter().map(|ip| HostPort {
            uid: uid.clone(),
            protocol: protocol(port.protocol.as_deref()),
            port: from,
            address: address.filter(|ip| !ip.is_unspecified()),
            to: SocketAddr::new(ip, to),
        });
        Some(all.collect::<Vec<_>>())
    });

    host.flatten().collect()
}

fn same_family(a: IpAddr, b: IpAddr) -> bool {
    a.is_ipv4() == b.is_ipv4()
}

/// The warning for a host port that this node cannot serve.
pub fn unserved_reason(port: &HostPort) -> Option<String> {
    let address = port.address?;
    let reason = if address.is_loopback() && port.protocol == Protocol::Sctp {
        "SCTP is not served on loopback"
    } else if !address.is_loopback() && !same_family(address, port.to.ip()) {
        "the pod has no address of that family"
    } else {
        return None;
    };
    Some(format!("hostPort {} on hostIP {address} is not forwarded to the pod: {reason}", port.port))
}

/// The host ports of pods left by an earlier agent. They must stay mapped until their workers have synced.
pub async fn existing_host_ports(pods: &dyn Pods, cache: &parking_lot::RwLock<ObjectCache>) -> HostPorts {
    let observed = match pods.pods().await {
        Ok(observed) => observed,
        Err(error) => {
            tracing::warn!(%error, "failed to list pods; host ports will be restored as each pod syncs");
            return HostPorts::new();
        }
    };

    let cache = cache.read();
    let entry = |observed: &ObservedPod| {
        let spec = &observed.spec;
        let pod = cache.pod(&(spec.namespace.clone(), spec.name.clone()))?;
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_ref());
        let same = pod.metadata.uid.as_ref() == Some(&spec.uid) && !phase.is_some_and(|phase| is_terminal_phase(phase));
        let ports = host_ports(pod, &observed.addresses);
        (same && !ports.is_empty()).then(|| (spec.uid.clone(), ports))
    };

    observed.iter().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn describe(spec: Value) -> Vec<String> {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"uid": "u"}, "spec": spec})).unwrap();
        let ports = host_ports(&pod, &["10.244.1.7".parse().unwrap()]);
        let at = |port: &HostPort| port.address.map_or("*".to_owned(), |ip| ip.to_string());
        ports.iter().map(|port| format!("{} {:?} {} -> {}", at(port), port.protocol, port.port, port.to)).collect()
    }

    #[test]
    fn ports_of_main_containers_and_sidecars_count() {
        let spec = json!({
            "initContainers": [
                {"name": "i", "ports": [{"containerPort": 1, "hostPort": 1}]},
                {"name": "s", "restartPolicy": "Always", "ports": [{"containerPort": 9000, "hostPort": 9001, "hostIP": "10.0.0.9"}]},
            ],
            "containers": [{"name": "c", "ports": [
                {"containerPort": 80, "hostPort": 8080},
                {"containerPort": 81},
                {"containerPort": 53, "hostPort": 53, "protocol": "UDP", "hostIP": "0.0.0.0"},
            ]}],
        });

        assert_eq!(
            describe(spec.clone()),
            ["10.0.0.9 Tcp 9001 -> 10.244.1.7:9000", "* Tcp 8080 -> 10.244.1.7:80", "* Udp 53 -> 10.244.1.7:53",]
        );

        let mut host = spec;
        host["hostNetwork"] = json!(true);
        assert_eq!(describe(host), Vec::<String>::new(), "hostNetwork pods need no mapping");
    }

    #[test]
    fn port_maps_to_ip_of_same_family() {
        let ports =
            json!([{"containerPort": 80, "hostPort": 1}, {"containerPort": 80, "hostPort": 2, "hostIP": "fd00::9"}]);
        let pod = json!({"metadata": {"uid": "u"}, "spec": {"containers": [{"name": "c", "ports": ports}]}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let to = |ips: &[&str]| -> Vec<String> {
            let ips: Vec<IpAddr> = ips.iter().map(|ip| ip.parse().unwrap()).collect();
            host_ports(&pod, &ips).iter().map(|port| format!("{} {}", port.port, port.to)).collect()
        };
        assert_eq!(to(&["10.0.0.1", "fd00::1"]), ["1 10.0.0.1:80", "1 [fd00::1]:80", "2 [fd00::1]:80"]);
        assert_eq!(to(&["10.0.0.1"]), ["1 10.0.0.1:80", "2 10.0.0.1:80"]);
        assert_eq!(to(&[]), [""; 0]);
    }

    #[test]
    fn explains_unserved_ports() {
        let port = |address: Option<&str>| HostPort {
            uid: String::new(),
            protocol: Protocol::Tcp,
            port: 80,
            address: address.map(|address| address.parse().unwrap()),
            to: "10.244.1.7:80".parse().unwrap(),
        };

        let loopback = port(Some("127.0.0.1"));
        assert_eq!(unserved_reason(&loopback), None);
        assert!(unserved_reason(&HostPort { protocol: Protocol::Sctp, ..loopback }).unwrap().contains("loopback"));
        assert!(unserved_reason(&port(Some("fd00::1"))).unwrap().contains("no address of that family"));
        assert_eq!((unserved_reason(&port(None)), unserved_reason(&port(Some("10.0.0.9")))), (None, None));
    }
}
