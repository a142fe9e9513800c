//! The objects that a node has received in a `Put`, so that its next stream can name them instead of sending them.
//!
//! A digest covers an object's key, revision and content. It is therefore valid on every master, and also after a
//! restore or a rollback, which reuse revisions.

use crate::v1::Put;
use crate::v1::master_message::Message;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// The digest of a `Put`. If two builds compute it differently, they only send more.
pub fn object_digest(resource: &str, namespace: &str, name: &str, revision: u64, json: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (resource, namespace, name, revision, json).hash(&mut hasher);
    hasher.finish()
}

#[derive(PartialEq, Eq, Hash)]
struct Key {
    resource: String,
    namespace: String,
    name: String,
}

impl Key {
    fn new(resource: &str, namespace: &str, name: &str) -> Self {
        Self { resource: resource.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

struct Entry<T> {
    digest: u64,
    /// The current stream has sent or named the object.
    is_confirmed: bool,
    value: T,
}

/// A value for each object that the node holds. Kept from one stream to the next.
pub struct HeldObjects<T> {
    objects: HashMap<Key, Entry<T>>,
    is_syncing: bool,
}

impl<T> Default for HeldObjects<T> {
    fn default() -> Self {
        Self { objects: HashMap::new(), is_syncing: false }
    }
}

impl<T: Clone> HeldObjects<T> {
    /// The value for `Hello.object_digests`.
    pub fn offer(&self) -> Vec<u64> {
        self.objects.values().map(|held| held.digest).collect()
    }

    /// Must see every message from the master, in order. `value_of` selects what is kept of a `Put`.
    pub fn observe(&mut self, message: &Message, value_of: impl FnOnce(&Put) -> T) {
        match message {
            Message::Welcome(_) => {
                self.is_syncing = true;
                self.objects.values_mut().for_each(|held| held.is_confirmed = false);
            }
            Message::Put(put) => {
                let digest = object_digest(&put.resource, &put.namespace, &put.name, put.revision, &put.json);
                let key = Key::new(&put.resource, &put.namespace, &put.name);
                self.objects.insert(key, Entry { digest, is_confirmed: true, value: value_of(put) });
            }
            Message::Delete(delete) => {
                self.objects.remove(&Key::new(&delete.resource, &delete.namespace, &delete.name));
            }
            Message::Synced(_) if self.is_syncing => {
                self.is_syncing = false;
                self.objects.retain(|_, held| held.is_confirmed);
            }
            _ => {}
        }
    }

    /// The values of the objects in `UnchangedObjects`, in its order. If a digest is unknown, returns `None` and
    /// forgets all objects: the sync cannot be completed, and the next stream receives everything.
    pub fn confirm(&mut self, digests: &[u64]) -> Option<Vec<T>> {
        let mut by_digest: HashMap<u64, &mut Entry<T>> =
            self.objects.values_mut().map(|held| (held.digest, held)).collect();

        let mut values = Vec::with_capacity(digests.len());
        for digest in digests {
            let Some(held) = by_digest.remove(digest) else { break };
            held.is_confirmed = true;
            values.push(held.value.clone());
        }
        drop(by_digest);

        if values.len() < digests.len() {
            self.objects.clear();
            return None;
        }

        Some(values)
    }
}
