//! Pod network backend settings.

use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

/// `network.backend`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackendName {
    /// Direct routes over the nodes' shared link.
    #[default]
    HostGw,
    /// Kernel VXLAN. Nodes only need IP connectivity to each other.
    Vxlan,
    /// Encrypted with kernel WireGuard.
    Wireguard,
    /// Encrypted by the agent with the WireGuard protocol. Needs only TUN devices from the kernel.
    Tunnel,
    /// The cloud's native network, whose routes the leader maintains.
    Cloud,
}

impl BackendName {
    pub const ALL: [Self; 5] = [Self::HostGw, Self::Vxlan, Self::Wireguard, Self::Tunnel, Self::Cloud];

    /// The name used in configuration files.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::HostGw => "host-gw",
            Self::Vxlan => "vxlan",
            Self::Wireguard => "wireguard",
            Self::Tunnel => "tunnel",
            Self::Cloud => "cloud",
        }
    }
}

impl Display for BackendName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for BackendName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|name| name.as_str() == text).ok_or_else(|| {
            let all: Vec<&str> = Self::ALL.iter().map(Self::as_str).collect();
            format!("{text:?} is not one of {}", all.join(", "))
        })
    }
}

/// `network.overlay`: encapsulation parameters that all nodes share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct OverlayConfig {
    /// VXLAN's network identifier.
    pub vni: u32,
    /// UDP port of VXLAN.
    pub vxlan_port: u16,
    /// UDP port of WireGuard.
    pub wireguard_port: u16,
    /// UDP port of the agent's own tunnel.
    pub tunnel_port: u16,
}

impl Default for OverlayConfig {
    fn default() -> Self {
        Self { vni: 82, vxlan_port: 8472, wireguard_port: 51820, tunnel_port: 51821 }
    }
}

impl OverlayConfig {
    /// The UDP port of a backend that encapsulates.
    pub fn port(&self, backend: BackendName) -> Option<u16> {
        match backend {
            BackendName::Vxlan => Some(self.vxlan_port),
            BackendName::Wireguard => Some(self.wireguard_port),
            BackendName::Tunnel => Some(self.tunnel_port),
            BackendName::HostGw | BackendName::Cloud => None,
        }
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.vni == 0 || self.vni >= 1 << 24 {
            problems.push(format!("network.overlay.vni: {} must be between 1 and 16777215", self.vni));
        }
        let ports = [self.vxlan_port, self.wireguard_port, self.tunnel_port];
        if ports.contains(&0) || ports[0] == ports[1] || ports[1] == ports[2] || ports[0] == ports[2] {
            problems.push(
                "network.overlay: vxlanPort, wireguardPort and tunnelPort must be distinct and non-zero".to_owned(),
            );
        }
        problems
    }
}
