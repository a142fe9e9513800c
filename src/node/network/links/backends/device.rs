//! Description of the interface that a backend needs.

use raftsman_config::BackendName;
use std::net::{IpAddr, SocketAddr};

/// Name prefix of all backend interfaces. The nftables rules match on it.
pub const DEVICE_PREFIX: &str = "raft-";

/// An inter-node interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    pub backend: BackendName,
    pub mtu: u32,
    /// IPv4 address. Without one, the kernel would drop incoming packets whose replies leave through another interface.
    pub address: Option<IpAddr>,
    pub kind: DeviceKind,
}

/// Type and settings of an interface. If they change, it is recreated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceKind {
    /// Encapsulates frames in UDP.
    Vxlan {
        /// VXLAN network identifier.
        vni: u32,
        /// UDP port, the same on all nodes.
        port: u16,
        /// This node's address.
        local: IpAddr,
        /// The interface's MAC address.
        mac: [u8; 6],
    },
    /// Encrypts packets in the kernel.
    Wireguard {
        /// The UDP port.
        port: u16,
    },
    /// Passes packets to the agent, which encrypts them in userspace.
    Tunnel {
        /// The listen address.
        local: SocketAddr,
    },
}

impl Device {
    pub fn name(&self) -> String {
        device_name(self.backend)
    }

    /// The interface alias. It records the settings in the kernel, so that a change can be detected.
    pub fn alias(&self) -> String {
        let kind = match &self.kind {
            DeviceKind::Vxlan { vni, port, local, .. } => format!("vxlan {vni} port {port} at {local}"),
            DeviceKind::Wireguard { port } => format!("wireguard port {port}"),
            DeviceKind::Tunnel { local } => format!("tunnel at {local}"),
        };
        match self.address {
            Some(address) => format!("{kind} for {address}"),
            None => kind,
        }
    }
}

pub fn device_name(backend: BackendName) -> String {
    format!("{DEVICE_PREFIX}{backend}")
}
