//! Divides a number of requests or connections between namespaces.
//!
//! A namespace gets another slot only while it holds fewer than remain free, and so always leaves room for the next. A
//! quarter is reserved for the first few slots of each namespace.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// A namespace with fewer slots may use the reserve.
const RESERVED_SLOTS: usize = 16;

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    by_namespace: HashMap<String, usize>,
}

#[derive(Debug, Clone, Default)]
pub struct Slots(Arc<Mutex<Usage>>);

/// One namespace's access to a set of slots.
#[derive(Debug, Clone)]
pub struct Share {
    pub slots: Slots,
    pub namespace: String,
    pub capacity: usize,
}

impl Share {
    pub fn acquire(&self) -> Option<Slot> {
        self.slots.acquire(&self.namespace, self.capacity)
    }
}

/// Released on drop.
#[derive(Debug)]
pub struct Slot {
    usage: Arc<Mutex<Usage>>,
    namespace: String,
}

impl Slots {
    pub fn acquire(&self, namespace: &str, capacity: usize) -> Option<Slot> {
        let mut usage = self.0.lock();
        let free = capacity.saturating_sub(usage.total);

        let held = usage.by_namespace.get(namespace).copied().unwrap_or(0);
        if free == 0 || held >= free.saturating_sub(capacity / 4).max(RESERVED_SLOTS) {
            return None;
        }

        usage.by_namespace.insert(namespace.to_owned(), held + 1);
        usage.total += 1;
        Some(Slot { usage: Arc::clone(&self.0), namespace: namespace.to_owned() })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        usage.total -= 1;

        match usage.by_namespace.get_mut(&self.namespace) {
            Some(held) if *held > 1 => *held -= 1,
            _ => {
                usage.by_namespace.remove(&self.namespace);
            }
        }
    }
}
