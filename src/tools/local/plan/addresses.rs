//! The addresses that a local cluster occupies.

use super::ranges::decimal_as_hex;
use super::{LocalCluster, PlanError, find_overlap};
use ipnet::IpNet;
use raftsman_config::{AddressPool, AddressRange};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// First and last final octet of the LoadBalancer address pool, above all host addresses.
const LOAD_BALANCER_OCTETS: (u8, u8) = (200, 250);

impl LocalCluster {
    /// Checks that the host ranges do not overlap the pod or Service ranges.
    ///
    /// # Errors
    /// The overlapping range.
    pub fn validate(&self) -> Result<(), PlanError> {
        let overlap = |subnet: IpNet| {
            let pods = self.network.pod_cidr.iter().map(|range| ("its pods", *range));
            let mut ranges = pods.chain(self.network.service_cidr.iter().map(|range| ("its Services", *range)));
            let (what, range) = ranges.find(|(_, range)| range.contains(&subnet) || subnet.contains(range))?;
            Some(PlanError::Overlap { name: self.name.clone(), subnet, what, range })
        };
        self.subnets().find_map(overlap).map_or(Ok(()), Err)
    }

    /// Checks that the host ranges do not overlap `used`, which must exclude the cluster's own bridge.
    ///
    /// # Errors
    /// The overlapping range.
    pub fn check_subnets_free(&self, used: &[IpNet]) -> Result<(), PlanError> {
        let taken = |subnet: IpNet| {
            let other = find_overlap(subnet, used)?;
            Some(PlanError::SubnetInUse { name: self.name.clone(), subnet, other })
        };
        self.subnets().find_map(taken).map_or(Ok(()), Err)
    }

    /// The bridge's ranges.
    fn subnets(&self) -> impl Iterator<Item = IpNet> {
        std::iter::once(IpNet::V4(self.subnet)).chain(self.second_subnet.map(IpNet::V6))
    }

    /// All ranges that the cluster occupies.
    pub fn ranges(&self) -> Vec<IpNet> {
        self.subnets().chain(self.network.pod_cidr.iter().chain(self.network.service_cidr.iter()).copied()).collect()
    }

    /// The machine's own address on the bridge.
    pub fn gateway(&self) -> Ipv4Addr {
        let [a, b, c, _] = self.subnet.network().octets();
        Ipv4Addr::new(a, b, c, 1)
    }

    /// In a dual-stack cluster, the IPv6 address whose last group reads like the last octet of `address`.
    pub fn ipv6_for(&self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        let [.., last] = address.octets();
        let network = self.second_subnet?.network();
        Some(Ipv6Addr::from(u128::from(network) | u128::from(decimal_as_hex(last))))
    }

    /// The control plane's virtual IP.
    pub fn vip(&self) -> Ipv4Addr {
        let [a, b, c, _] = self.subnet.network().octets();
        Ipv4Addr::new(a, b, c, 10)
    }

    /// The pool for LoadBalancer Services: bridge addresses that no host uses.
    pub(super) fn load_balancer_pool(&self) -> AddressPool {
        let [a, b, c, _] = self.subnet.network().octets();
        let (first, last) = LOAD_BALANCER_OCTETS;
        let first = Ipv4Addr::new(a, b, c, first);
        let last = Ipv4Addr::new(a, b, c, last);
        let ipv6 = self.ipv6_for(first).zip(self.ipv6_for(last));
        let ranges = std::iter::once((IpAddr::V4(first), IpAddr::V4(last)))
            .chain(ipv6.map(|(first, last)| (IpAddr::V6(first), IpAddr::V6(last))));
        let addresses = ranges.map(|(first, last)| AddressRange::Span(first, last)).collect();
        AddressPool { name: String::new(), addresses }
    }
}
