//! Limits connections without a client certificate per source address, so that one source cannot take them all.

use parking_lot::Mutex;
use raftsman_util::connection_slots::source_key;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The number of unauthenticated connections from each source, and its limit.
pub(super) struct ConnectionLimiter {
    max_per_source: usize,
    counts: Mutex<HashMap<IpAddr, usize>>,
}

/// Counts one connection until dropped.
pub(super) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    address: IpAddr,
}

impl ConnectionLimiter {
    pub(super) fn new(max_per_source: usize) -> Arc<Self> {
        Arc::new(Self { max_per_source, counts: Mutex::default() })
    }

    /// Admits a connection; `None` if its source is at the limit.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let address = source_key(address);
        let mut counts = self.counts.lock();
        let count = counts.get(&address).copied().unwrap_or(0);
        (count < self.max_per_source).then(|| {
            counts.insert(address, count + 1);
            ConnectionPermit { limiter: self.clone(), address }
        })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock();
        let remaining = counts.get(&self.address).map_or(0, |count| count.saturating_sub(1));
        if remaining > 0 {
            counts.insert(self.address, remaining);
        } else {
            counts.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_each_source_separately() {
        let limiter = ConnectionLimiter::new(2);
        let admit = |address: &str| limiter.admit(address.parse().unwrap());
        let permits =
            [admit("fd00::1"), admit("fd00::2"), admit("10.0.0.1"), admit("::ffff:10.0.0.1"), admit("10.0.0.2")];
        assert!(permits.iter().all(Option::is_some));
        assert!(admit("fd00::3").is_none() && admit("10.0.0.1").is_none());
        assert!(admit("fd00:0:0:1::1").is_some());
        drop(permits);
        assert!(limiter.counts.lock().is_empty());
    }
}
