//! The `vxlan` backend: each node is the gateway to its pods on an overlay network whose frames travel in UDP. There is
//! no learning or ARP; all entries are static.

use super::{Backend, BackendContext, Device, DeviceKind, Neighbour, PeerPath, PeerRoute};
use crate::interface::{BackendError, IpFamily, PeerNode};
use ipnet::IpNet;
use raftsman_config::BackendName;
use std::net::{IpAddr, Ipv6Addr};

pub struct Vxlan;

/// Ethernet, VXLAN and UDP headers, excluding the outer IP header.
const OVERHEAD_BYTES: u32 = 14 + 8 + 8;

impl Backend for Vxlan {
    fn name(&self) -> BackendName {
        BackendName::Vxlan
    }

    fn device(&self, context: &BackendContext<'_>) -> Option<Device> {
        let first = context.families.first()?;
        let kind = DeviceKind::Vxlan {
            vni: context.overlay.vni,
            port: context.overlay.vxlan_port,
            local: first.node_ip,
            mac: overlay_mac(first.pod_cidr),
        };
        Some(Device {
            backend: self.name(),
            mtu: context.inner_mtu(OVERHEAD_BYTES),
            address: context.overlay_address(),
            kind,
        })
    }

    fn path_to(&self, context: &BackendContext<'_>, peer: &PeerNode) -> Result<PeerPath, BackendError> {
        let family = context.families.first().map_or(IpFamily::V4, |config| config.family);
        let node = peer.ip(family).ok_or(BackendError::AddressMissing(family))?;
        let first = peer.pod_cidrs.first().ok_or(BackendError::NoPodCidr)?;

        let mac = overlay_mac(first.trunc());
        let gateways = IpFamily::BOTH.map(|family| peer.pod_cidr(family).map(|pods| overlay_gateway(pods, mac)));

        let mut routes = Vec::new();
        for config in context.families {
            let Some(pods) = peer.pod_cidr(config.family) else { continue };
            let via = Some(overlay_gateway(pods, mac));
            routes.push(PeerRoute::new(config, pods, via));
            routes.extend(peer.ip(config.family).map(|node| PeerRoute::to_node(config, node, via)));
        }

        let neighbour = Some(Neighbour { gateways, mac, node });
        Ok(PeerPath { routes, neighbour, ..PeerPath::default() })
    }
}

/// A node's address on the overlay. For IPv4 it is the network address of its pod CIDR, which no pod gets.
fn overlay_gateway(pods: IpNet, mac: [u8; 6]) -> IpAddr {
    if pods.addr().is_ipv4() {
        return pods.network();
    }
    // Link-local: the kernel would reject any other gateway while a route to the pods points elsewhere.
    let [a, b, c, d, e, f] = mac;
    Ipv6Addr::from([0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, a, b, c, d, e, f]).into()
}

/// A node's MAC address on the overlay, derived from its first pod CIDR, which is unique.
fn overlay_mac(pods: IpNet) -> [u8; 6] {
    let hash = pods
        .to_string()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    let [.., a, b, c, d, e, f] = (hash ^ (hash >> 48)).to_be_bytes();
    // Unicast and locally administered.
    [(a & 0xfc) | 2, b, c, d, e, f]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::backends::plan::tests::{context, family_configs, peer};
    use raftsman_config::OverlayConfig;

    #[test]
    fn mtu_leaves_room_for_encapsulation() {
        let both = family_configs(1);
        let v6_only = [both[1]];
        for (configs, mtu) in [(&both[..], 1450), (&both[..1], 1450), (&v6_only[..], 1430)] {
            assert_eq!(Vxlan.device(&context(configs)).unwrap().mtu, mtu);
        }
    }

    #[test]
    fn node_is_gateway_to_its_pods() {
        let own = family_configs(1);
        let other = family_configs(2);

        let path = Vxlan.path_to(&context(&own), &peer(2)).unwrap();
        let neighbour = path.neighbour.unwrap();
        assert_eq!(neighbour.node, "10.89.0.2".parse::<IpAddr>().unwrap());
        let [v4, v6] = neighbour.gateways.map(Option::unwrap);
        assert_eq!((v4.to_string().as_str(), v6.to_string().starts_with("fe80::")), ("10.244.2.0", true), "{v6}");

        let hops: Vec<String> = path.routes.iter().map(|hop| hop.to_string()).collect();
        assert_eq!(
            hops,
            [
                "10.244.2.0/24 by 10.244.2.0 from 10.89.0.1".to_owned(),
                "10.89.0.2/32 by 10.244.2.0 from 10.89.0.1 for pods".to_owned(),
                format!("fd00:244:2::/64 by {v6} from fd00:89::1"),
                format!("fd00:89::2/128 by {v6} from fd00:89::1 for pods"),
            ]
        );

        // The peer derives the same MAC address for itself.
        let mac = match Vxlan.device(&context(&other)).unwrap().kind {
            DeviceKind::Vxlan { mac, .. } => mac,
            _ => [0; 6],
        };
        assert_eq!(mac, neighbour.mac);
        assert_eq!(mac[0] & 3, 2);
    }

    #[test]
    fn alias_records_the_settings() {
        let own = family_configs(1);
        let alias = |overlay| Vxlan.device(&BackendContext { overlay, ..context(&own) }).unwrap().alias();
        let default = OverlayConfig::default();
        assert_eq!(alias(default), "vxlan 82 port 8472 at 10.89.0.1 for 10.244.1.0");
        assert_ne!(alias(OverlayConfig { vni: 7, ..default }), alias(default));
    }
}
