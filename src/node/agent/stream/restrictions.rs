//! Stores the record of each pod's [`Restrictions`] beside the cached objects, one file per pod.

use super::cache::{Cache, CachedObject, Position};
use parking_lot::RwLock;
use raftsman_node_objects::cache::{ObjectCache, Restrictions};

/// The records' directory. No master sends this resource, so release 0.2.0 deletes them after a rollback.
const RECORDS: &str = "raftsman.io/restrictions";

/// Takes the records out of the files that an earlier agent left.
pub(super) fn take_records(cached: &mut Vec<CachedObject>) -> Vec<CachedObject> {
    cached.extract_if(.., |object| object.resource == RECORDS).collect()
}

/// Puts the stored records in force. `objects` already has the cached pods and policies.
pub(super) fn restore(
    cache: &Cache,
    objects: &RwLock<ObjectCache>,
    position: &mut Position,
    records: Vec<CachedObject>,
) {
    let predates_records = position.predates_records();
    position.records_restrictions = true;

    for CachedObject { name, json, .. } in records {
        match serde_json::from_slice::<Restrictions>(&json) {
            Ok(record) => objects.write().load_record(name, record),
            Err(error) => {
                tracing::error!(?name, %error, "a pod's network restrictions are lost; it stays closed until a master responds");
                cache.remove(RECORDS, &name);
            }
        }
    }

    // Before the orphans are named, which get no new records.
    if predates_records {
        record(cache, objects);
    }

    let mut objects = objects.write();
    objects.freshness.orphaned_pods.clone_from(&position.kept);
    objects.distrust_policies();
}

/// Updates and stores the records. Returns whether any has changed. See [`ObjectCache::record_restrictions`].
pub(super) fn record(cache: &Cache, objects: &RwLock<ObjectCache>) -> bool {
    let updates = objects.write().record_restrictions();

    for (name, record) in &updates {
        match record.as_ref().and_then(|record| serde_json::to_vec(record).ok()) {
            Some(json) => cache.put_durably(RECORDS, name, json.into()),
            None => cache.remove(RECORDS, name),
        }
    }

    !updates.is_empty()
}
