//! Connections of clients that show no certificate, by where they come from: one place must not take them all.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// How many there are of each address, and how many may be.
pub(super) struct Guests {
    most: usize,
    here: Mutex<HashMap<IpAddr, usize>>,
}

/// One of them, for as long as it lives.
pub(super) struct Guest {
    guests: Arc<Guests>,
    address: IpAddr,
}

/// Whoever has one IPv6 address has the 64 bits behind its network, too.
pub(super) fn place(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into(),
        address => address,
    }
}

impl Guests {
    /// At most so many of each address.
    pub(super) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, here: Mutex::default() })
    }

    /// One more comes; `None` if there are enough of its address.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<Guest> {
        let address = place(address);
        let mut here = self.here.lock();
        let count = here.get(&address).copied().unwrap_or(0);
        (count < self.most).then(|| {
            here.insert(address, count + 1);
            Guest { guests: self.clone(), address }
        })
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let mut here = self.guests.here.lock();
        let others = here.get(&self.address).map_or(0, |count| count.saturating_sub(1));
        if others > 0 {
            here.insert(self.address, others);
        } else {
            here.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn each_address_has_its_own() {
        let guests = Guests::new(2);
        let admit = |address: &str| guests.admit(address.parse().unwrap());
        let held = [admit("fd00::1"), admit("fd00::2"), admit("10.0.0.1"), admit("::ffff:10.0.0.1"), admit("10.0.0.2")];
        assert!(held.iter().all(Option::is_some));
        assert!(admit("fd00::3").is_none() && admit("10.0.0.1").is_none());
        assert!(admit("fd00:0:0:1::1").is_some());
        drop(held);
        assert!(guests.here.lock().is_empty());
    }
}
