//! Chooses address ranges that are unused on this machine.

use crate::plan::PlanError;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::{Ipv4Addr, Ipv6Addr};

/// The ranges of one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ranges {
    /// Hosts, a /24.
    pub hosts: Ipv4Net,
    /// Pods, a /16.
    pub pods: Ipv4Net,
    /// Services, a /16.
    pub services: Ipv4Net,
    /// The IPv6 ranges of a dual-stack cluster.
    pub ipv6: Option<Ipv6Ranges>,
}

/// IPv6 ranges, from the unique local address space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ipv6Ranges {
    /// Hosts, a /64.
    pub hosts: Ipv6Net,
    /// Pods, a /56.
    pub pods: Ipv6Net,
    /// Services, a /112.
    pub services: Ipv6Net,
}

fn net(a: u8, b: u8, c: u8, prefix_len: u8) -> Option<Ipv4Net> {
    Ipv4Net::new(Ipv4Addr::new(a, b, c, 0), prefix_len).ok()
}

/// The first range in `used` (this machine's routes and addresses, and other local clusters' ranges) that `range`
/// overlaps. Default routes are ignored.
pub fn find_overlap(range: impl Into<IpNet>, used: &[IpNet]) -> Option<IpNet> {
    let range = range.into();
    let overlaps = |other: &&IpNet| range.contains(&other.network()) || other.contains(&range.network());
    used.iter().filter(|other| other.prefix_len() > 0).find(overlaps).copied()
}

/// Chooses the first host, pod and Service range that overlaps nothing in `used`.
///
/// # Errors
/// No range is free.
pub fn choose_ranges(used: &[IpNet]) -> Result<Ranges, PlanError> {
    let is_free = |candidate: &Ipv4Net| find_overlap(*candidate, used).is_none();
    let missing = |what: &str| PlanError::NoFreeRange { what: what.to_owned() };

    let hosts = (0..=255).filter_map(|c| net(10, 89, c, 24));
    let hosts = hosts.chain((0..=255).filter_map(|c| net(172, 31, c, 24)));
    let pods = (244..=255).chain(200..244).filter_map(|b| net(10, b, 0, 16));
    let services = (96..=127).filter_map(|b| if b == 89 { None } else { net(10, b, 0, 16) });

    Ok(Ranges {
        hosts: hosts
            .clone()
            .find(&is_free)
            .ok_or_else(|| missing("a /24 of 10.89.0.0/16 or 172.31.0.0/16 for hosts"))?,
        pods: pods.clone().find(&is_free).ok_or_else(|| missing("a /16 of 10.200-255.0.0 for pods"))?,
        services: services.clone().find(&is_free).ok_or_else(|| missing("a /16 of 10.96-127.0.0 for services"))?,
        ipv6: None,
    })
}

impl Ranges {
    /// Adds IPv6 ranges that mirror the IPv4 ones (10.89.0.0/24 gives fd00:10:89::/64), so that they differ between
    /// clusters.
    ///
    /// # Errors
    /// All candidates are in use on this machine.
    pub fn with_ipv6(self, used: &[IpNet]) -> Result<Self, PlanError> {
        let to_ipv6 = |first: u16, net: Ipv4Net, prefix_len: u8| {
            let [_, b, c, _] = net.network().octets();
            Ipv6Net::new(Ipv6Addr::new(first, 0x10, decimal_as_hex(b), decimal_as_hex(c), 0, 0, 0, 0), prefix_len).ok()
        };
        let candidates = (0xfd00..=0xfdff).filter_map(|first| {
            Some(Ipv6Ranges {
                hosts: to_ipv6(first, self.hosts, 64)?,
                pods: to_ipv6(first, self.pods, 56)?,
                services: to_ipv6(first, self.services, 112)?,
            })
        });

        let is_free = |net: Ipv6Net| find_overlap(net, used).is_none();
        let mut candidates =
            candidates.filter(|ranges| [ranges.hosts, ranges.pods, ranges.services].into_iter().all(is_free));
        let missing = || PlanError::NoFreeRange { what: "fd00::/8 for hosts, pods and services".to_owned() };
        Ok(Self { ipv6: Some(candidates.next().ok_or_else(missing)?), ..self })
    }
}

/// Reads a number's decimal digits as hexadecimal, so that 21 looks the same in IPv4 and IPv6.
pub(super) fn decimal_as_hex(number: u8) -> u16 {
    let number = u16::from(number);
    ((number / 100) << 8) | ((number / 10 % 10) << 4) | (number % 10)
}
