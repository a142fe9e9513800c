//! A concurrency limit with per-client fairness: no single client can take all slots.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// A client gets another slot only while it holds fewer than are free: one client can hold half of them, a second one half of
/// the rest, and so on.
pub struct Slots(Arc<Mutex<Usage>>);

struct Usage {
    free: usize,
    held: HashMap<IpAddr, usize>,
}

/// Frees its slot when dropped.
pub struct Slot {
    usage: Arc<Mutex<Usage>>,
    client: IpAddr,
}

impl Slots {
    pub fn new(count: usize) -> Self {
        Self(Arc::new(Mutex::new(Usage { free: count, held: HashMap::new() })))
    }

    /// Returns `None` if the client already holds its share.
    pub fn try_acquire(&self, client: IpAddr) -> Option<Slot> {
        let mut usage = self.0.lock();
        let held = usage.held.get(&client).copied().unwrap_or(0);
        if held >= usage.free {
            return None;
        }
        usage.free -= 1;
        usage.held.insert(client, held + 1);
        Some(Slot { usage: Arc::clone(&self.0), client })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        usage.free += 1;
        if let Some(held) = usage.held.remove(&self.client).filter(|held| *held > 1) {
            usage.held.insert(self.client, held - 1);
        }
    }
}
