//! Pod IP address management (IPAM) for one family. Pure: the caller passes the addresses in use, as read from the
//! kernel.

use ipnet::IpNet;
use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// Maximum number of released addresses to remember. In a larger range, the cursor reaches the oldest ones much later
/// anyway.
const MAX_FREED: usize = 1 << 16;

/// Allocator for the node's pod CIDR of one family.
#[derive(Debug, Clone)]
pub struct Ipam {
    range: IpNet,
    /// The last allocated address. The search continues after it.
    cursor: u128,
    /// Released addresses, oldest first. They are reused last, because peers and clients may still send to them.
    freed: VecDeque<IpAddr>,
}

fn to_number(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u32::from(ip).into(),
        IpAddr::V6(ip) => ip.into(),
    }
}

impl Ipam {
    /// The network address, the first address and the last address (IPv4 broadcast) of `range` are reserved.
    pub fn new(range: IpNet) -> Self {
        let range = range.trunc();
        Self { range, cursor: to_number(range.network()) + 1, freed: VecDeque::new() }
    }

    pub fn range(&self) -> IpNet {
        self.range
    }

    /// Allocates an address that is not `taken`: `previous` if possible, otherwise the next free one. Returns `None` if
    /// the range is exhausted.
    pub fn allocate(&mut self, taken: &BTreeSet<IpAddr>, previous: Option<IpAddr>) -> Option<IpAddr> {
        let free = |ip: &IpAddr| self.is_usable(*ip) && !taken.contains(ip);
        let chosen = match previous.filter(free) {
            Some(ip) => ip,
            None => match self.search(|ip| free(&ip) && !self.freed.contains(&ip)) {
                Some(ip) => {
                    self.cursor = to_number(ip);
                    ip
                }
                None => self.freed.iter().copied().find(free)?,
            },
        };

        self.freed.retain(|ip| *ip != chosen);
        Some(chosen)
    }

    /// Releases an address.
    pub fn free(&mut self, ip: IpAddr) {
        if self.is_usable(ip) {
            self.freed.retain(|known| *known != ip);
            self.freed.push_back(ip);
            if self.freed.len() > MAX_FREED {
                self.freed.pop_front();
            }
        }
    }

    fn usable_numbers(&self) -> RangeInclusive<u128> {
        let network = to_number(self.range.network());
        let last = to_number(self.range.broadcast());

        network.saturating_add(2)..=last.saturating_sub(1)
    }

    fn is_usable(&self, ip: IpAddr) -> bool {
        ip.is_ipv4() == self.range.addr().is_ipv4() && self.usable_numbers().contains(&to_number(ip))
    }

    fn search(&self, is_available: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
        let (first, last) = self.usable_numbers().into_inner();
        let address = |value: u128| match self.range {
            // The value lies between two IPv4 addresses, so it fits.
            IpNet::V4(_) => IpAddr::V4((value as u32).into()),
            IpNet::V6(_) => IpAddr::V6(value.into()),
        };
        let start = self.cursor.saturating_add(1).max(first);
        (start..=last).chain(first..start.min(last.saturating_add(1))).map(address).find(|ip| is_available(*ip))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::net::Ipv4Addr;

    fn ip(last: u8) -> IpAddr {
        Ipv4Addr::new(10, 244, 1, last).into()
    }

    #[test]
    fn allocates_all_but_reserved_addresses() {
        for (range, first, last) in
            [("10.244.1.0/29", "10.244.1.2", "10.244.1.6"), ("fd00:1::/125", "fd00:1::2", "fd00:1::6")]
        {
            let mut ipam = Ipam::new(range.parse().unwrap());
            let mut taken = BTreeSet::new();
            while let Some(ip) = ipam.allocate(&taken, None) {
                assert!(taken.insert(ip));
            }

            let first = first.parse().unwrap();
            let last = last.parse().unwrap();
            assert_eq!((taken.len(), taken.first(), taken.last()), (5, Some(&first), Some(&last)));
        }
    }

    #[test]
    fn huge_range_is_as_cheap_as_a_small_one() {
        let mut ipam = Ipam::new("fd00:244:1::/64".parse().unwrap());
        for offset in 2..2000u128 {
            let ip = ipam.allocate(&BTreeSet::new(), None).unwrap();
            assert_eq!(ip, IpAddr::V6((0xfd00_0244_0001_0000_0000_0000_0000_0000 + offset).into()));
            ipam.free(ip);
        }
    }

    #[test]
    fn prefers_the_previous_and_does_not_reuse_at_once() {
        let mut ipam = Ipam::new("10.244.1.0/28".parse().unwrap());
        assert_eq!(ipam.allocate(&BTreeSet::new(), Some(ip(9))), Some(ip(9)));
        assert_eq!(ipam.allocate(&BTreeSet::from([ip(9)]), Some(ip(9))), Some(ip(2)));
        assert_eq!(ipam.allocate(&BTreeSet::new(), Some("10.9.9.9".parse().unwrap())), Some(ip(3)));

        let mut seen = vec![ip(3)];
        for _ in 0..11 {
            ipam.free(*seen.last().unwrap());
            let next = ipam.allocate(&BTreeSet::new(), None).unwrap();
            assert!(!seen.contains(&next), "{next} was just freed");
            seen.push(next);
        }

        ipam.free(*seen.last().unwrap());
        // All addresses have been used, so the one released longest ago comes first. Its previous owner may always
        // reclaim an address.
        assert_eq!(ipam.allocate(&BTreeSet::new(), None), Some(ip(2)));
    }

    proptest! {
        #[test]
        fn never_gives_a_taken_or_reserved_address(
            prefix in 24u8..=29,
            steps in proptest::collection::vec((any::<bool>(), any::<u8>()), 1..400),
        ) {
            let range: IpNet = format!("10.244.1.0/{prefix}").parse().unwrap();
            let mut ipam = Ipam::new(range);
            let mut taken = BTreeSet::new();

            for (take, pick) in steps {
                if take {
                    match ipam.allocate(&taken, (pick % 3 == 0).then_some(ip(pick))) {
                        Some(ip) => {
                            prop_assert!(taken.insert(ip));
                            prop_assert!(range.contains(&ip) && ip != range.network() && ip != range.broadcast());
                            prop_assert_ne!(to_number(ip), to_number(range.network()) + 1);
                        }
                        None => prop_assert_eq!(taken.len(), (1usize << (32 - prefix)) - 3),
                    }
                } else if let Some(ip) = taken.iter().nth(usize::from(pick) % taken.len().max(1)).copied() {
                    taken.remove(&ip);
                    ipam.free(ip);
                }
            }
        }
    }
}
