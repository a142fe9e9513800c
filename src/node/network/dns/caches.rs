//! Gives each tenant a cache of its own, so that it can neither evict nor observe the entries of others.

use crate::dns::cache::{Cache, EntryCounts};
use crate::interface::CacheLimits;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

#[derive(Default)]
pub struct Caches {
    limits: CacheLimits,
    common: Cache,
    /// Together as large as the common cache.
    tenants: HashMap<IpAddr, Cache>,
}

impl Caches {
    /// Empties all caches.
    pub fn reset(&mut self, limits: CacheLimits) {
        let tenants = self.tenants.keys().copied().collect();

        *self = Self { limits, common: Cache::new(limits), tenants: HashMap::new() };
        self.set_tenants(&tenants);
    }

    pub fn set_tenants(&mut self, clients: &HashSet<IpAddr>) {
        let shares = |count: usize| count.max(8).next_power_of_two();
        let is_resized = shares(clients.len()) != shares(self.tenants.len());
        self.tenants.retain(|client, _| !is_resized && clients.contains(client));

        let limits = CacheLimits { bytes: self.limits.bytes / shares(clients.len()), ..self.limits };
        for client in clients {
            self.tenants.entry(*client).or_insert_with(|| Cache::new(limits));
        }
    }

    pub fn of(&mut self, client: IpAddr) -> &mut Cache {
        self.tenants.get_mut(&client).unwrap_or(&mut self.common)
    }

    pub fn entry_counts(&self) -> EntryCounts {
        let mut total = self.common.entry_counts();

        for counts in self.tenants.values().map(Cache::entry_counts) {
            total.positive += counts.positive;
            total.negative += counts.negative;
        }

        total
    }
}
