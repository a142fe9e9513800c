//! The encrypting backends: kernel WireGuard and the agent's userspace tunnel. Both use interfaces without neighbours,
//! and encrypt each packet for the node that owns its destination.

use super::{Backend, BackendContext, Device, DeviceKind, EncryptedPeer, PeerPath, PeerRoute};
use crate::interface::{BackendError, IpFamily, PeerNode};
use crate::rules::FamilyConfig;
use raftsman_config::BackendName;
use std::net::SocketAddr;

/// UDP header, WireGuard header and authentication tag.
const OVERHEAD_BYTES: u32 = 8 + 16 + 16;

/// The `wireguard` backend, implemented by the kernel.
pub struct Wireguard;

/// The `tunnel` backend, implemented by the agent.
pub struct Tunnel;

impl Backend for Wireguard {
    fn name(&self) -> BackendName {
        BackendName::Wireguard
    }

    fn device(&self, context: &BackendContext<'_>) -> Option<Device> {
        let kind = DeviceKind::Wireguard { port: context.overlay.wireguard_port };
        Some(Device {
            backend: self.name(),
            mtu: context.inner_mtu(OVERHEAD_BYTES),
            address: context.overlay_address(),
            kind,
        })
    }

    fn path_to(&self, context: &BackendContext<'_>, peer: &PeerNode) -> Result<PeerPath, BackendError> {
        encrypted_path(context, peer, context.overlay.wireguard_port)
    }
}

impl Backend for Tunnel {
    fn name(&self) -> BackendName {
        BackendName::Tunnel
    }

    fn device(&self, context: &BackendContext<'_>) -> Option<Device> {
        let local = SocketAddr::new(context.families.first()?.node_ip, context.overlay.tunnel_port);
        let kind = DeviceKind::Tunnel { local };
        Some(Device {
            backend: self.name(),
            mtu: context.inner_mtu(OVERHEAD_BYTES),
            address: context.overlay_address(),
            kind,
        })
    }

    fn path_to(&self, context: &BackendContext<'_>, peer: &PeerNode) -> Result<PeerPath, BackendError> {
        encrypted_path(context, peer, context.overlay.tunnel_port)
    }
}

fn encrypted_path(context: &BackendContext<'_>, peer: &PeerNode, port: u16) -> Result<PeerPath, BackendError> {
    let family = context.families.first().map_or(IpFamily::V4, |config| config.family);
    let node = peer.ip(family).ok_or(BackendError::AddressMissing(family))?;
    let key = peer.reach.key.ok_or(BackendError::KeyUnpublished)?;

    let hops_for = |config: &FamilyConfig| {
        let pods = peer.pod_cidr(config.family).map(|pods| PeerRoute::new(config, pods, None));
        pods.into_iter()
            .chain(peer.ip(config.family).map(|node| PeerRoute::to_node(config, node, None)))
            .collect::<Vec<_>>()
    };
    let routes: Vec<PeerRoute> = context.families.iter().flat_map(hops_for).collect();

    // Allowed IPs: the peer's pods and the peer itself, both as sources and as destinations.
    let allowed_ips = routes.iter().map(|hop| hop.destination).collect();
    let encrypted_peer = Some(EncryptedPeer { key, endpoint: SocketAddr::new(node, port), allowed_ips });
    Ok(PeerPath { routes, encrypted_peer, ..PeerPath::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::backends::plan::tests::{context, family_configs, peer};
    use raftsman_api::backend::{PublicKey, Reachability};

    #[test]
    fn encrypts_for_peers_with_a_published_key() {
        let own = family_configs(1);
        let context = context(&own);
        assert_eq!(Tunnel.path_to(&context, &peer(2)), Err(BackendError::KeyUnpublished));

        let peer =
            PeerNode { reach: Reachability { key: Some(PublicKey([7; 32])), ..Reachability::default() }, ..peer(2) };
        for (backend, port) in [(&Wireguard as &dyn Backend, 51820), (&Tunnel, 51821)] {
            let encrypted_peer = backend.path_to(&context, &peer).unwrap().encrypted_peer.unwrap();
            assert_eq!(encrypted_peer.endpoint, SocketAddr::new("10.89.0.2".parse().unwrap(), port));
            let ranges: Vec<String> = encrypted_peer.allowed_ips.iter().map(ToString::to_string).collect();
            assert_eq!(ranges, ["10.244.2.0/24", "10.89.0.2/32", "fd00:244:2::/64", "fd00:89::2/128"]);
            assert_eq!(backend.device(&context).unwrap().mtu, 1440);
        }

        let v6_only = [own[1]];
        assert_eq!(Tunnel.device(&BackendContext { families: &v6_only, ..context }).unwrap().mtu, 1420);
    }
}
