//! Ports of the machine that lead to this node's pods (`hostPort`), as the network room wants them.

use super::worker::{Wanted, Worker};
use crate::plan::{Containers, Kind, Message};
use crate::world::World;
use k8s_openapi::api::core::v1::Pod;
use raftsman_network::border::{HostPort, Protocol};
use raftsman_runtime::border::{ContainerPhase, ContainerStatus, PodStatus as Observed, Pods};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

/// By the pods' uids.
pub type HostPorts = BTreeMap<String, Vec<HostPort>>;

fn final_phase(phase: Option<&String>) -> bool {
    phase.is_some_and(|phase| raftsman_api::pod::is_terminal_phase(phase))
}

fn protocol(name: Option<&str>) -> Protocol {
    match name {
        Some("UDP") => Protocol::Udp,
        Some("SCTP") => Protocol::Sctp,
        _ => Protocol::Tcp,
    }
}

/// The ports that a pod with these addresses has, each to the address of its family; with the host's network its containers listen
/// on the host themselves.
pub fn host_ports(pod: &Pod, ips: &[IpAddr]) -> Vec<HostPort> {
    if pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or(false) {
        return Vec::new();
    }
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    let number = |port: i32| u16::try_from(port).ok().filter(|port| *port != 0);
    let containers = Containers::of(pod).filter(|(kind, _)| *kind != Kind::Init);
    let ports = containers.flat_map(|(_, container)| container.ports.iter().flatten());
    let host = ports.filter_map(|port| {
        let address = port.host_ip.as_deref().and_then(|ip| ip.parse::<IpAddr>().ok());
        let (from, to) = (number(port.host_port?)?, number(port.container_port)?);
        let alike: Vec<IpAddr> =
            ips.iter().copied().filter(|ip| address.is_none_or(|address| same_family(address, *ip))).collect();
        // One that leads nowhere is kept, so that people are told.
        let ips = if alike.is_empty() { ips.first().copied().into_iter().collect() } else { alike };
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

/// Of a port that this node cannot serve, what people should know.
fn unserved(port: &HostPort) -> Option<String> {
    let address = port.address?;
    let why = if address.is_loopback() {
        "a host port is not served on loopback"
    } else if !same_family(address, port.to.ip()) {
        "the pod has no address of that family"
    } else {
        return None;
    };
    Some(format!("hostPort {} at hostIP {address} does not lead to the pod: {why}", port.port))
}

/// What an earlier agent's pods have: a new one must not take their ports away until their workers have looked at them.
pub async fn kept(pods: &dyn Pods, world: &parking_lot::RwLock<World>) -> HostPorts {
    let observed = match pods.pods().await {
        Ok(observed) => observed,
        Err(error) => {
            tracing::warn!(%error, "cannot list the pods of this machine: their host ports follow one by one");
            return HostPorts::new();
        }
    };
    let world = world.read();
    let of = |observed: &Observed| {
        let spec = &observed.spec;
        let pod = world.pod(&(spec.namespace.clone(), spec.name.clone()))?;
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_ref());
        let same = pod.metadata.uid.as_ref() == Some(&spec.uid) && !final_phase(phase);
        let ports = host_ports(pod, &observed.addresses);
        (same && !ports.is_empty()).then(|| (spec.uid.clone(), ports))
    };
    observed.iter().filter_map(of).collect()
}

impl Worker {
    /// Has the pod's ports lead to it as long as it has an address and has not ended.
    pub(super) fn tend_host_ports(&mut self, wanted: &Wanted, observed: Option<&Observed>) {
        let said = self.memory.status.as_ref().and_then(|status| status.phase.as_ref());
        let held = wanted.pod.status.as_ref().and_then(|status| status.phase.as_ref());
        let ended = final_phase(said) || final_phase(held);
        let running = |run: &ContainerStatus| matches!(run.phase, ContainerPhase::Running { .. });
        let runs = observed.is_some_and(|observed| observed.containers.iter().any(running));
        self.over.store(ended && !runs, Ordering::SeqCst);
        let over = self.memory.ended.is_some() || ended;
        let addresses = observed.filter(|_| !over).map(|observed| observed.addresses.as_slice());
        let ports = addresses.map(|ips| host_ports(&wanted.pod, ips)).unwrap_or_default();
        for port in &ports {
            if let Some(problem) = unserved(port) {
                let once = (String::new(), "HostPortNotServed".to_owned(), u32::from(port.port));
                if self.memory.announced.insert(once) {
                    self.tell_event(&wanted.pod, None, Message::host_port_not_served(problem));
                }
            }
        }
        self.shared.host_ports.send_if_modified(|all| match ports.is_empty() {
            true => all.remove(&self.uid).is_some(),
            false => {
                all.get(&self.uid) != Some(&ports) && {
                    all.insert(self.uid.clone(), ports);
                    true
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use serde_json::{Value, json};

    fn words(spec: Value) -> Vec<String> {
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
            words(spec.clone()),
            ["10.0.0.9 Tcp 9001 -> 10.244.1.7:9000", "* Tcp 8080 -> 10.244.1.7:80", "* Udp 53 -> 10.244.1.7:53",]
        );
        let mut host = spec;
        host["hostNetwork"] = json!(true);
        assert_eq!(words(host), Vec::<String>::new(), "they are the host's already");
    }

    #[test]
    fn a_port_leads_to_the_address_of_its_family() {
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
    fn what_is_not_served_is_said() {
        let port = |address: Option<&str>| HostPort {
            uid: String::new(),
            protocol: Protocol::Tcp,
            port: 80,
            address: address.map(|address| address.parse().unwrap()),
            to: "10.244.1.7:80".parse().unwrap(),
        };
        assert!(unserved(&port(Some("127.0.0.1"))).unwrap().contains("loopback"));
        assert!(unserved(&port(Some("fd00::1"))).unwrap().contains("no address of that family"));
        assert_eq!((unserved(&port(None)), unserved(&port(Some("10.0.0.9")))), (None, None));
    }
}
