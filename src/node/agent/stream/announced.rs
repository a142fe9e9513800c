//! The load balancer addresses that the leader has assigned to this node.

use raftsman_node_objects::cache::{Change, ObjectCache};
use std::collections::BTreeSet;
use std::net::IpAddr;
use tokio::sync::watch;

/// Publishes only this node's addresses, so that a move between other nodes wakes no task.
pub(super) struct AnnouncedAddresses {
    node: String,
    addresses: watch::Sender<BTreeSet<IpAddr>>,
}

impl AnnouncedAddresses {
    pub fn new(node: &str, cache: &ObjectCache) -> Self {
        let own = cache.announcers().iter().filter(|(_, announcer)| *announcer == node).map(|(address, _)| *address);

        Self { node: node.to_owned(), addresses: watch::Sender::new(own.collect()) }
    }

    pub fn subscribe(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.addresses.subscribe()
    }

    /// Reads the addresses among the changes again.
    pub fn update(&self, cache: &ObjectCache, changes: &[Change]) {
        self.addresses.send_if_modified(|own| {
            let mut is_modified = false;

            for change in changes {
                let Change::Address(address) = change else { continue };
                let is_own = cache.announcers().get(address) == Some(&self.node);
                is_modified |= if is_own { own.insert(*address) } else { own.remove(address) };
            }

            is_modified
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::load_balancer::RESERVATIONS;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::json;

    #[test]
    fn following_changes_gives_the_addresses_of_a_rebuild() {
        let mut rng = StdRng::seed_from_u64(0);
        let mut cache = ObjectCache::default();
        let announced = AnnouncedAddresses::new("n1", &cache);
        let mut receiver = announced.subscribe();

        for step in 0..1000 {
            let before = receiver.borrow_and_update().clone();
            let mut changes = Vec::new();

            for _ in 0..rng.random_range(1..4) {
                let name = (String::new(), format!("192.0.2.{}", rng.random_range(0..5)));
                let node = format!("n{}", rng.random_range(0..3));
                let reservation = json!({ "namespace": "x", "service": "web", "node": node }).to_string();

                changes.extend(if rng.random_bool(0.2) {
                    cache.delete(RESERVATIONS, &name)
                } else {
                    cache.put(RESERVATIONS, &name, reservation.as_bytes()).unwrap()
                });
            }
            announced.update(&cache, &changes);

            let rebuilt = AnnouncedAddresses::new("n1", &cache).subscribe().borrow().clone();
            assert_eq!(*receiver.borrow(), rebuilt, "step {step}");
            assert_eq!(receiver.has_changed().unwrap(), rebuilt != before, "step {step}");
        }
    }
}
