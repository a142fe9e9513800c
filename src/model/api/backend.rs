//! Pod network backend: the cluster-wide setting that masters publish, and the per-node state advertised in a Node
//! annotation.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftsman_config::{BackendName, NetworkConfig, OverlayConfig};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;
use std::str::FromStr;

/// Resource that holds the cluster-wide network settings.
pub const SETTINGS_RESOURCE: &str = "raftsman/network";
/// Name of the settings object that selects the backend.
pub const BACKEND: &str = "backend";
/// Node annotation that holds the node's [`Reachability`]. Versions without selectable backends do not set it.
pub const REACHABILITY_ANNOTATION: &str = "raftsman.io/network";
/// Node annotation that lists all addresses of the host, separated by commas.
pub const HOST_ADDRESSES_ANNOTATION: &str = "raftsman.io/host-addresses";
/// Node condition: the node's tests of its paths to other nodes fail.
pub const PEERS_UNREACHABLE: &str = "PeersUnreachable";

/// The backend that nodes must use, with the parameters they must agree on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backend {
    pub name: BackendName,
    /// Overlay identifiers and ports.
    #[serde(default, deserialize_with = "deserialize_known_fields")]
    pub overlay: OverlayConfig,
    /// The path MTU between nodes, if it is below that of their interfaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// LoadBalancer Services are served on the nodes' own addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub node_load_balancer: bool,
}

/// Ignores unknown fields: nodes are upgraded last, so newer masters may send more.
fn deserialize_known_fields<'de, D: Deserializer<'de>>(fields: D) -> Result<OverlayConfig, D::Error> {
    let mut fields = serde_json::Map::deserialize(fields)?;
    let defaults = serde_json::to_value(OverlayConfig::default()).map_err(D::Error::custom)?;
    fields.retain(|field, _| defaults.get(field).is_some());
    serde_json::from_value(fields.into()).map_err(D::Error::custom)
}

impl Backend {
    /// The settings that follow from a master's configuration. What it leaves unset stays as `stored`, or starts as detected.
    pub fn resolve(network: &NetworkConfig, stored: Option<Self>) -> Self {
        let detected = network.detected.map(|detected| Self {
            name: detected.backend,
            overlay: network.overlay,
            mtu: None,
            node_load_balancer: detected.node_load_balancer,
        });
        let current = stored.or(detected).unwrap_or_default();

        let sets_overlay =
            network.backend.is_some() || (network.detected.is_some() && network.overlay != OverlayConfig::default());
        Self {
            name: network.backend.unwrap_or(current.name),
            overlay: if sets_overlay { network.overlay } else { current.overlay },
            mtu: network.path_mtu().or(current.mtu),
            node_load_balancer: network.load_balancer.is_empty()
                && network.node_load_balancer.unwrap_or(current.node_load_balancer),
        }
    }
}

/// Whether the address is routed on the internet.
pub fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            // Carrier-grade NAT (RFC 6598) and benchmarking (RFC 2544).
            let is_reserved = matches!(v4.octets(), [100, 64..=127, ..] | [198, 18..=19, ..]);
            !(is_reserved || v4.is_private() || v4.is_loopback() || v4.is_link_local() || v4.is_documentation())
        }
        IpAddr::V6(v6) => {
            matches!(v6.segments(), [0x2000..=0x3fff, ..]) && !matches!(v6.segments(), [0x2001, 0xdb8, ..])
        }
    }
}

/// A node's public key (X25519).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey(pub [u8; 32]);

impl Display for PublicKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for PublicKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| format!("{text:?} is not a base64-encoded 32-byte key"))
    }
}

/// The backends over which a node receives and sends pod traffic.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reachability {
    /// Backends over which other nodes may send to this node's pods.
    pub accepts: BTreeSet<BackendName>,
    /// Backends over which this node sends to other nodes' pods.
    pub sends: BTreeSet<BackendName>,
    /// Public key, for backends that encrypt.
    pub key: Option<PublicKey>,
    /// Why the node is not using the configured backend.
    pub problem: Option<String>,
}

impl Reachability {
    /// Reachability of a node that uses only host-gw.
    pub fn host_gw_only() -> Self {
        let only = BTreeSet::from([BackendName::HostGw]);
        Self { accepts: only.clone(), sends: only, key: None, problem: None }
    }
}

impl Display for Reachability {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let list = |names: &BTreeSet<BackendName>| names.iter().map(BackendName::as_str).collect::<Vec<_>>().join(",");
        write!(f, "accepts={} sends={}", list(&self.accepts), list(&self.sends))?;
        if let Some(key) = self.key {
            write!(f, " key={key}")?;
        }
        // Must come last: it is free text.
        self.problem.iter().try_for_each(|problem| write!(f, " problem={problem}"))
    }
}

impl From<&str> for Reachability {
    /// Ignores fields and backends that only newer versions know.
    fn from(text: &str) -> Self {
        let (text, problem) = match text.split_once(" problem=") {
            Some((text, problem)) => (text, Some(problem.to_owned())),
            None => (text, None),
        };
        let field = |name: &str| text.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let list = |name| field(name).into_iter().flat_map(|all| all.split(',')).filter_map(|name| name.parse().ok());
        let key = field("key").and_then(|key| key.parse().ok());
        Self { accepts: list("accepts").collect(), sends: list("sends").collect(), key, problem }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reachability_round_trips() {
        let reachability = Reachability {
            accepts: [BackendName::HostGw, BackendName::Tunnel].into(),
            sends: [BackendName::HostGw].into(),
            key: Some(PublicKey([7; 32])),
            problem: Some("this kernel has no WireGuard: use tunnel".to_owned()),
        };
        assert_eq!(Reachability::from(reachability.to_string().as_str()), reachability);

        for reachability in [Reachability::default(), Reachability::host_gw_only()] {
            assert_eq!(Reachability::from(reachability.to_string().as_str()), reachability);
        }

        let newer = Reachability::from("accepts=vxlan,carrier-pigeon more=x sends= key=short");
        assert_eq!(newer, Reachability { accepts: [BackendName::Vxlan].into(), ..Reachability::default() });
    }

    #[test]
    fn backend_follows_config_and_ignores_unknown_fields() {
        let network: NetworkConfig = serde_json::from_str(r#"{"backend":"vxlan","overlay":{"vni":7}}"#).unwrap();
        let backend = Backend::resolve(&network, None);
        assert_eq!((backend.name, backend.overlay.vni, backend.overlay.vxlan_port), (BackendName::Vxlan, 7, 8472));
        let json = serde_json::to_string(&backend).unwrap();
        assert_eq!(serde_json::from_str::<Backend>(&json).unwrap(), backend);
        let newer = json.replace("\"vni\"", "\"colour\":\"red\",\"vni\"");
        assert_eq!(serde_json::from_str::<Backend>(&newer).unwrap(), backend);
        assert_eq!(Backend::resolve(&NetworkConfig::default(), Some(backend.clone())), backend);
    }

    #[test]
    fn detected_settings_only_seed_a_cluster() {
        let json = r#"{"detected":{"backend":"vxlan","nodeLoadBalancer":true}}"#;
        let network: NetworkConfig = serde_json::from_str(json).unwrap();

        let new = Backend::resolve(&network, None);
        assert!(new.name == BackendName::Vxlan && new.node_load_balancer);
        assert_eq!(Backend::resolve(&network, Some(Backend::default())), Backend::default());
        assert!(!Backend::resolve(&NetworkConfig::default(), None).node_load_balancer, "an upgrade exposes nothing");
    }

    #[test]
    fn mtu_and_overlay_change_only_if_they_are_set() {
        let network = |json: &str| serde_json::from_str::<NetworkConfig>(json).unwrap();
        let stored = Backend::resolve(&network(r#"{"backend":"vxlan","overlay":{"vni":7},"mtu":1400}"#), None);

        for unset in ["{}", r#"{"detected":{}}"#] {
            assert_eq!(Backend::resolve(&network(unset), Some(stored.clone())), stored);
        }
        assert_eq!(Backend::resolve(&network(r#"{"mtu":1500}"#), Some(stored)).mtu, Some(1500));
    }
}
