//! Connection slots. When all are taken, a new connection displaces one that has shown no client certificate, from the address
//! that holds the most. So no set of addresses can lock others out, with or without finishing the TLS handshake.

use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Groups IPv6 addresses by /64, because a client controls its whole /64.
pub fn source_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into(),
        address => address,
    }
}

/// The slots of one listener.
pub struct Slots {
    capacity: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    used: usize,
    next_id: u64,
    /// Connections without a verified client certificate, by source and age.
    evictable: HashMap<IpAddr, BTreeMap<u64, CancellationToken>>,
}

impl State {
    fn unlist(&mut self, source: IpAddr, id: u64) -> Option<CancellationToken> {
        let connections = self.evictable.get_mut(&source)?;
        let removed = connections.remove(&id);
        if connections.is_empty() {
            self.evictable.remove(&source);
        }
        removed
    }

    /// Evicts the newest connection of the busiest source, unless `source` itself holds as many.
    fn evict_for(&mut self, source: IpAddr) -> Option<()> {
        let own = self.evictable.get(&source).map_or(0, BTreeMap::len);
        let busiest = self.evictable.iter().max_by_key(|(_, connections)| connections.len());
        let (busiest, connections) = busiest.filter(|(_, connections)| connections.len() > own)?;
        let busiest = *busiest;
        let id = *connections.last_key_value()?.0;
        self.unlist(busiest, id)?.cancel();
        self.used -= 1;
        Some(())
    }
}

/// The slot of one connection; dropping it frees the slot.
pub struct Slot {
    slots: Arc<Slots>,
    source: IpAddr,
    id: u64,
    evicted: CancellationToken,
}

impl Slots {
    pub fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, state: Mutex::default() })
    }

    /// A slot for a new connection, or `None` if it must be closed.
    pub fn acquire(self: &Arc<Self>, address: IpAddr) -> Option<Slot> {
        let source = source_key(address);
        let mut state = self.state.lock();
        if state.used >= self.capacity {
            state.evict_for(source)?;
        }
        state.used += 1;
        state.next_id += 1;
        let id = state.next_id;
        let evicted = CancellationToken::new();
        state.evictable.entry(source).or_default().insert(id, evicted.clone());
        Some(Slot { slots: self.clone(), source, id, evicted })
    }
}

impl Slot {
    /// Exempts the connection from eviction, once its client has presented a valid certificate.
    pub fn protect(&self) {
        self.slots.state.lock().unlist(self.source, self.id);
    }

    /// Cancelled when the slot has gone to another connection; this one must close.
    pub fn evicted(&self) -> CancellationToken {
        self.evicted.clone()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.slots.state.lock();
        if !self.evicted.is_cancelled() {
            state.unlist(self.source, self.id);
            state.used -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_from_the_busiest_source_and_spares_protected_slots() {
        let slots = Slots::new(4);
        let acquire = |host: u8| slots.acquire([10, 0, 0, host].into());
        let held = [1, 1, 1, 2].map(|host| acquire(host).unwrap());
        assert!(acquire(1).is_none());
        let third = acquire(3).unwrap();
        assert_eq!(held.each_ref().map(|slot| slot.evicted().is_cancelled()), [false, false, true, false]);
        held.iter().chain([&third]).for_each(Slot::protect);
        assert!(acquire(4).is_none());
        drop((held, third));
        let state = slots.state.lock();
        assert_eq!((state.used, state.evictable.len()), (0, 0));
    }
}
