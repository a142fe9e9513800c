//! Names, MAC addresses and aliases of pod interfaces.

use crate::interface::{IpFamily, octets};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// All host-side veth ends share this MAC address, so a pod's permanent neighbour entry never changes.
pub const HOST_MAC: [u8; 6] = [0xee; 6];

/// The pods' gateway. No interface has this address; pods reach it through a permanent neighbour entry.
pub fn gateway(family: IpFamily) -> IpAddr {
    match family {
        IpFamily::V4 => Ipv4Addr::new(169, 254, 1, 1).into(),
        IpFamily::V6 => Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1).into(),
    }
}

/// Name of the pod-side veth end.
pub const POD_INTERFACE: &str = "eth0";

/// Name of the host-side veth end: the prefix and 48 bits of the UID's FNV-1a hash (the kernel allows 15 characters).
pub fn host_veth_name(prefix: &str, uid: &str) -> String {
    let hash = uid
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    format!("{prefix}{:012x}", (hash ^ (hash >> 48)) & 0xffff_ffff_ffff)
}

/// The pod's MAC address, derived from the last four bytes of its first IP.
pub fn pod_mac(ips: &[IpAddr]) -> [u8; 6] {
    let bytes = ips.first().map(|ip| octets(*ip)).unwrap_or_default();
    let mut mac = [0x0a, 0x58, 0, 0, 0, 0];
    mac.iter_mut().rev().zip(bytes.iter().rev()).take(4).for_each(|(to, byte)| *to = *byte);
    mac
}

/// Alias of the host-side veth end, which stores the pod's UID and addresses in the kernel.
pub fn alias(uid: &str, ips: &[IpAddr]) -> String {
    let ips: Vec<String> = ips.iter().map(ToString::to_string).collect();
    format!("{uid} {}", ips.join(","))
}

pub fn parse_alias(alias: &str) -> Option<(String, Vec<IpAddr>)> {
    let (uid, ips) = alias.rsplit_once(' ')?;
    let ips: Result<Vec<IpAddr>, _> = ips.split(',').map(str::parse).collect();
    Some((uid.to_owned(), ips.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_stable_and_fit_an_interface() {
        let name = host_veth_name("rm", "2f1b0e0c-5a53-4b0e-9f0e-0d4f6a3f5b11");
        assert_eq!(name, host_veth_name("rm", "2f1b0e0c-5a53-4b0e-9f0e-0d4f6a3f5b11"));
        assert_ne!(name, host_veth_name("rm", "2f1b0e0c-5a53-4b0e-9f0e-0d4f6a3f5b12"));
        assert!(name.len() <= 15 && name.starts_with("rm"), "{name}");
    }

    #[test]
    fn an_alias_is_read_back() {
        let ips: Vec<IpAddr> = vec!["10.244.1.7".parse().unwrap(), "fd00:244:1::7".parse().unwrap()];
        assert_eq!(alias("u", &ips[..1]), "u 10.244.1.7");
        for ips in [&ips[..], &ips[..1], &ips[1..]] {
            assert_eq!(parse_alias(&alias("u id", ips)), Some(("u id".to_owned(), ips.to_vec())));
        }
        assert_eq!(parse_alias("someone else's"), None);
    }

    #[test]
    fn pods_have_unicast_local_addresses() {
        let mac = |ip: &str| pod_mac(&[ip.parse().unwrap()]);
        assert_eq!(mac("10.244.1.7"), [0x0a, 0x58, 10, 244, 1, 7]);
        assert_eq!(mac("fd00::102:304"), [0x0a, 0x58, 1, 2, 3, 4]);
        assert_eq!(mac("10.0.0.1")[0] & 3, 2);
        assert_eq!(HOST_MAC[0] & 3, 2);
    }
}
