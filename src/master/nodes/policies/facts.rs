//! The pod fields that NetworkPolicy evaluation needs.

use raftsman_api::isolation::Protocol;
use raftsman_state::Object;
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;

/// A label: key and value.
pub type Label = (Arc<str>, Arc<str>);
/// Labels, sorted by key.
pub type Labels = Vec<Label>;

pub fn label<'a>(labels: &'a [Label], key: &str) -> Option<&'a str> {
    let at = labels.binary_search_by(|(entry, _)| (**entry).cmp(key)).ok()?;
    labels.get(at).map(|(_, value)| &**value)
}

/// A scheduled pod that has, or will get, its own IP address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodFacts {
    pub node: String,
    pub labels: Labels,
    /// Empty until addresses are assigned.
    pub addresses: Vec<IpAddr>,
    /// Named container ports.
    pub ports: Vec<(String, Protocol, u16)>,
}

#[derive(Deserialize)]
struct Pod {
    spec: Option<Spec>,
    status: Option<Status>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    host_network: Option<bool>,
    containers: Option<Vec<Container>>,
    init_containers: Option<Vec<Container>>,
}

#[derive(Deserialize)]
struct Container {
    ports: Option<Vec<Port>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    name: Option<String>,
    protocol: Option<String>,
    container_port: Option<i64>,
}

#[derive(Default, Deserialize)]
struct Status {
    phase: Option<String>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<Ip>>,
}

#[derive(Deserialize)]
struct Ip {
    ip: Option<String>,
}

impl PodFacts {
    /// Returns `None` for a pod that is unscheduled, uses the host network, or has terminated (its address may have
    /// been reused).
    ///
    /// # Errors
    /// The object is not a valid pod.
    pub fn from_object(object: &Object) -> Result<Option<Self>, serde_json::Error> {
        // Avoid the shared typed form, which would stay in memory until the pod changes.
        let Pod { spec, status } = serde_json::from_slice(&object.json())?;
        let spec = spec.unwrap_or_default();
        let status = status.unwrap_or_default();

        let is_terminal = status.phase.as_deref().is_some_and(raftsman_api::pod::is_terminal_phase);
        let Some(node) = spec.node_name.filter(|node| !node.is_empty() && !is_terminal) else { return Ok(None) };
        if spec.host_network == Some(true) {
            return Ok(None);
        }

        let all = status.pod_ips.into_iter().flatten().filter_map(|entry| entry.ip);
        let mut addresses: Vec<IpAddr> = all.filter_map(|ip| ip.parse().ok()).collect();
        if addresses.is_empty() {
            addresses.extend(status.pod_ip.and_then(|ip| ip.parse::<IpAddr>().ok()));
        }

        let containers = spec.containers.into_iter().chain(spec.init_containers).flatten();
        let ports = containers.flat_map(|container| container.ports.into_iter().flatten());
        let ports = ports.filter_map(|port| {
            let protocol = Protocol::from_name(port.protocol.as_deref())?;
            Some((port.name?, protocol, u16::try_from(port.container_port?).ok()?))
        });

        Ok(Some(Self { node, labels: object.meta.labels.clone(), addresses, ports: ports.collect() }))
    }
}
