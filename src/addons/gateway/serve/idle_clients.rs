//! Bounds the client connections without a request in flight, which count towards no namespace.
//!
//! Beyond the limit, the address with the most such connections loses the one that has been idle longest.

use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
pub struct IdleClients(Arc<Mutex<Registry>>);

#[derive(Debug, Default)]
struct Registry {
    /// Keyed by sequence number, so the oldest comes first.
    by_address: HashMap<IpAddr, BTreeMap<u64, CancellationToken>>,
    count: usize,
    sequence: u64,
}

/// One connection's entry, which is removed on drop.
#[derive(Debug)]
pub struct IdleTracker {
    registry: Arc<Mutex<Registry>>,
    address: IpAddr,
    limit: usize,
    /// Set while the connection is idle.
    sequence: Mutex<Option<u64>>,
    /// Cancelled when the connection must close.
    pub evicted: CancellationToken,
}

impl IdleClients {
    /// A new connection is idle until its first request.
    pub fn track(&self, address: IpAddr, limit: usize) -> IdleTracker {
        let registry = Arc::clone(&self.0);
        let tracker =
            IdleTracker { registry, address, limit, sequence: Mutex::default(), evicted: CancellationToken::new() };

        tracker.set_idle();
        tracker
    }
}

impl Registry {
    fn remove(&mut self, address: IpAddr, sequence: u64) -> Option<CancellationToken> {
        let connections = self.by_address.get_mut(&address)?;
        let token = connections.remove(&sequence)?;
        if connections.is_empty() {
            self.by_address.remove(&address);
        }

        self.count -= 1;
        Some(token)
    }

    fn evict(&mut self) -> Option<CancellationToken> {
        let candidates = self.by_address.iter().filter_map(|(address, connections)| {
            Some((connections.len(), Reverse(*connections.keys().next()?), *address))
        });
        let (_, Reverse(sequence), address) = candidates.max()?;

        self.remove(address, sequence)
    }
}

impl IdleTracker {
    pub fn set_idle(&self) {
        let mut own = self.sequence.lock();
        let mut registry = self.registry.lock();

        registry.sequence += 1;
        let sequence = registry.sequence;
        *own = Some(sequence);

        registry.by_address.entry(self.address).or_default().insert(sequence, self.evicted.clone());
        registry.count += 1;
        if registry.count > self.limit
            && let Some(token) = registry.evict()
        {
            token.cancel();
        }
    }

    pub fn set_busy(&self) {
        if let Some(sequence) = self.sequence.lock().take() {
            self.registry.lock().remove(self.address, sequence);
        }
    }
}

impl Drop for IdleTracker {
    fn drop(&mut self) {
        self.set_busy();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_connections_displace_only_those_of_their_client() {
        let clients = IdleClients::default();
        let connect = |last: u8| clients.track(IpAddr::from([192, 0, 2, last]), 3);

        let other = connect(1);
        let busy = connect(2);
        busy.set_busy();

        let all = [other, busy, connect(2), connect(2), connect(2)];
        assert_eq!(all.map(|tracker| tracker.evicted.is_cancelled()), [false, false, true, false, false]);
        assert_eq!(clients.0.lock().count, 0);
    }
}
