//! Fills the object cache from the files that an earlier agent left, and finds out what they lack.

use super::cache::{Cache, CachedObject, Position};
use super::checksums::Checksums;
use super::restrictions;
use parking_lot::RwLock;
use raftsman_node_objects::cache::{Name, ObjectCache};
use std::collections::BTreeSet;

pub(super) struct Loaded {
    pub position: Position,
    /// The resource and name of every file. An unreadable one counts, so that a full sync can tell that its object is gone.
    pub known: BTreeSet<(String, Name)>,
    pub checksums: Checksums,
}

pub(super) fn load(cache: &Cache, objects: &RwLock<ObjectCache>) -> Loaded {
    let (mut position, mut cached) = cache.load();
    let records = restrictions::take_records(&mut cached);
    let mut checksums = Checksums::take(&mut cached);

    let mut known = BTreeSet::new();
    for CachedObject { resource, name, json } in cached {
        match objects.write().put(&resource, &name, &json) {
            Ok(_) => checksums.put(&resource, &name, &json),
            Err(error) => tracing::warn!(resource, ?name, %error, "failed to decode cached object"),
        }
        known.insert((resource, name));
    }

    if position.predates_records() {
        checksums.store(cache);
    }
    objects.write().set_losses(checksums.losses());
    objects.write().freshness.last_epoch = position.epoch;
    restrictions::restore(cache, objects, &mut position, records);

    Loaded { position, known, checksums }
}
