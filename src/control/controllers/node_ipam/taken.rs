//! The addresses that nodes' pod CIDRs cover, and the free subnets between them.

use ipnet::IpNet;
use raftsman_reconciler::index::Aggregate;
use raftsman_state::Key;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// By how much the number of CIDRs that cover an address differs from that of the address before, where it does.
///
/// The end of one CIDR cancels the start of the next, so a run of assigned subnets has two entries however long it is.
/// Counting also suits manually assigned CIDRs, which may have any size and may overlap.
type Boundaries = BTreeMap<u128, i64>;

#[derive(Debug, Default)]
pub(super) struct TakenRanges {
    ipv4: Boundaries,
    ipv6: Boundaries,
}

impl Aggregate for TakenRanges {
    type Entry = IpNet;

    fn insert(&mut self, _: &Key, cidr: &IpNet) {
        self.cover(cidr, 1);
    }

    fn remove(&mut self, _: &Key, cidr: &IpNet) {
        self.cover(cidr, -1);
    }
}

impl TakenRanges {
    fn cover(&mut self, cidr: &IpNet, count: i64) {
        let boundaries = if cidr.addr().is_ipv4() { &mut self.ipv4 } else { &mut self.ipv6 };

        add(boundaries, to_u128(cidr.network()), count);
        if let Some(end) = to_u128(cidr.broadcast()).checked_add(1) {
            add(boundaries, end, -count);
        }
    }

    /// The subnets of `cluster` with this prefix length that overlap no taken CIDR, in order.
    pub fn free_subnets(&self, cluster: IpNet, prefix: u8) -> impl Iterator<Item = IpNet> {
        let boundaries = if cluster.addr().is_ipv4() { &self.ipv4 } else { &self.ipv6 };
        let mut boundaries = boundaries.iter().map(|(address, change)| (*address, *change)).peekable();
        let mut covering = 0;

        let last = to_u128(cluster.broadcast());
        let mut next = (prefix >= cluster.prefix_len()).then(|| to_u128(cluster.network()));

        std::iter::from_fn(move || {
            loop {
                let address = next.filter(|address| *address <= last)?;
                let subnet = IpNet::new(from_u128(address, cluster.network()), prefix).ok()?.trunc();
                let start = to_u128(subnet.network());
                let end = to_u128(subnet.broadcast());

                while let Some((_, change)) = boundaries.next_if(|(boundary, _)| *boundary <= start) {
                    covering += change;
                }

                next = end.checked_add(1);
                match boundaries.peek() {
                    Some((boundary, _)) if *boundary <= end => {}
                    _ if covering == 0 => return Some(subnet),
                    // Everything up to the next boundary is taken.
                    boundary => next = boundary.map(|(boundary, _)| *boundary),
                }
            }
        })
    }
}

fn add(boundaries: &mut Boundaries, address: u128, change: i64) {
    let sum = boundaries.entry(address).or_default();
    *sum += change;

    if *sum == 0 {
        boundaries.remove(&address);
    }
}

fn to_u128(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

/// Converts a number to an address of the same IP family as `family`.
fn from_u128(number: u128, family: IpAddr) -> IpAddr {
    match (family, u32::try_from(number)) {
        (IpAddr::V4(_), Ok(number)) => Ipv4Addr::from(number).into(),
        _ => Ipv6Addr::from(number).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_subnets_is_skipped_in_one_step() {
        let cluster: IpNet = "10.0.0.0/8".parse().unwrap();
        let mut taken = TakenRanges::default();
        cluster.subnets(24).unwrap().take(5000).for_each(|subnet| taken.cover(&subnet, 1));

        assert_eq!(taken.ipv4.len(), 2);
        assert_eq!(taken.free_subnets(cluster, 24).next(), cluster.subnets(24).unwrap().nth(5000));
    }

    #[test]
    fn a_cidr_may_reach_the_last_address() {
        let all: IpNet = "::/0".parse().unwrap();
        let mut taken = TakenRanges::default();
        assert_eq!(taken.free_subnets(all, 1).count(), 2);

        taken.cover(&"c000::/2".parse().unwrap(), 1);
        assert_eq!(taken.free_subnets(all, 1).count(), 1);
        assert_eq!(taken.free_subnets(all, 3).count(), 6);
    }
}
