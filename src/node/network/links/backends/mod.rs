//! Network backends: how packets reach other nodes' pods. To add one, add a file and a line in [`all`].
//!
//! A backend only plans: it describes the interface that it needs and the path to each peer. `links` applies that to
//! the kernel.

mod claims;
mod cloud;
mod conflicts;
mod device;
mod encrypted;
mod host_gw;
mod path;
mod plan;
mod vxlan;

pub use claims::Claims;
pub use conflicts::Conflict;
pub use device::{DEVICE_PREFIX, Device, DeviceKind, device_name};
pub use path::{EncryptedPeer, Neighbour, PeerPath, PeerRoute};
pub use plan::{Plan, plan};

use crate::interface::{BackendError, IpFamily, PeerNode};
use crate::rules::FamilyConfig;
use raftsman_config::{BackendName, OverlayConfig};
use std::net::IpAddr;

/// The inputs that a backend plans with.
#[derive(Debug, Clone, Copy)]
pub struct BackendContext<'a> {
    /// This node's configuration in each IP family.
    pub families: &'a [FamilyConfig],
    /// MTU of the underlay link.
    pub mtu: u32,
    /// Cluster-wide overlay settings.
    pub overlay: OverlayConfig,
}

impl BackendContext<'_> {
    /// The network address of this node's IPv4 pod CIDR, which no pod gets.
    fn overlay_address(&self) -> Option<IpAddr> {
        self.families.iter().find(|config| config.family == IpFamily::V4).map(|config| config.pod_cidr.network())
    }

    /// The MTU left after `overhead` bytes and the outer IP header of the primary family.
    fn inner_mtu(&self, overhead: u32) -> u32 {
        let header = match self.families.first().map(|config| config.family) {
            Some(IpFamily::V6) => 40,
            _ => 20,
        };
        // The minimum MTU of IPv6 (RFC 8200).
        self.mtu.saturating_sub(header + overhead).max(1280)
    }
}

/// A way of carrying pod traffic between nodes.
pub trait Backend: Sync {
    /// The backend's name in configuration files.
    fn name(&self) -> BackendName;

    /// The interface that the backend needs on this node, if any.
    fn device(&self, _: &BackendContext<'_>) -> Option<Device> {
        None
    }

    /// Returns the path to another node's pods.
    ///
    /// # Errors
    /// The reason why this backend cannot reach the peer.
    fn path_to(&self, context: &BackendContext<'_>, peer: &PeerNode) -> Result<PeerPath, BackendError>;
}

pub fn all() -> [&'static dyn Backend; 5] {
    [&host_gw::HostGw, &vxlan::Vxlan, &encrypted::Wireguard, &encrypted::Tunnel, &cloud::Cloud]
}

pub fn by_name(name: BackendName) -> Option<&'static dyn Backend> {
    all().into_iter().find(|backend| backend.name() == name)
}
