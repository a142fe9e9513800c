//! Caps the number of `managedFields` entries, so that many one-time managers cannot bloat an object.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/capmanagers.go`.

use super::entry::{Entry, Operation};

/// Upstream's limit. Apply managers are not counted, because they remove their own fields.
pub const MAX_UPDATE_MANAGERS: usize = 10;
/// The manager that the oldest updates are merged into.
const ANCIENT_CHANGES: &str = "ancient-changes";

/// Merges the oldest updates of each API version until the limit is met.
pub(super) fn cap_managers(entries: &mut Vec<Entry>) {
    let mut count = entries.iter().filter(|entry| entry.operation == Operation::Update).count();
    if count <= MAX_UPDATE_MANAGERS {
        return;
    }

    let (mut updates, mut kept): (Vec<Entry>, Vec<Entry>) =
        std::mem::take(entries).into_iter().partition(|entry| entry.operation == Operation::Update);
    // Sort existing merged entries first so that they absorb the others.
    updates.sort_by(|a, b| {
        let new = |entry: &Entry| entry.manager != ANCIENT_CHANGES;
        (new(a), &a.time, &a.manager).cmp(&(new(b), &b.time, &b.manager))
    });

    for update in updates {
        let same = |entry: &&mut Entry| entry.operation == Operation::Update && entry.api_version == update.api_version;
        match kept.iter_mut().find(same).filter(|_| count > MAX_UPDATE_MANAGERS) {
            Some(bucket) => {
                ANCIENT_CHANGES.clone_into(&mut bucket.manager);
                bucket.subresource.clear();
                bucket.fields.add(update.fields);
                bucket.time = update.time;
                count -= 1;
            }
            None => kept.push(update),
        }
    }

    *entries = kept;
}
