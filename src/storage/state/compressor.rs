//! Compresses the JSON of objects that were not written recently, as a delta against a sibling: an object of the same
//! resource, namespace and controller (for Events, reason). Readers see no difference, so members need not agree on it.

use crate::{Object, delta};
use bytes::Bytes;
use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};

/// The newest writes stay plain up to this size, while watchers and the disk writer read them.
const MAX_RECENT_BYTES: usize = 4 << 20;
/// Shorter JSON has too little to gain.
const MIN_LEN: usize = 256;
/// The groups are forgotten when they reach this number, which only costs each a new dictionary.
const MAX_GROUPS: usize = 50_000;
/// A delta up to this size is expected even with a good dictionary: uids, names and timestamps differ.
const EXPECTED_DELTA_LEN: usize = 320;
/// A dictionary can outlive its object, which the data of a deleted Secret must not.
const EXCLUDED_RESOURCE: &str = "secrets";

#[derive(Clone, Default)]
pub(crate) struct Compressor {
    /// Objects that are still plain and their lengths, oldest first.
    recent: VecDeque<(Weak<Object>, usize)>,
    recent_bytes: usize,
    /// By [`group_hash`].
    groups: HashMap<u64, Group>,
}

/// The current dictionary of a set of siblings.
#[derive(Clone, Default)]
struct Group {
    dictionary: Weak<Bytes>,
    /// The bytes by which deltas against this dictionary have exceeded the expected size.
    excess: usize,
}

impl Compressor {
    /// Records a write, and compresses the objects that are no longer recent.
    pub(crate) fn record_write(&mut self, object: &Arc<Object>) {
        if !is_eligible(object) {
            return;
        }

        self.recent.push_back((Arc::downgrade(object), object.json_len()));
        self.recent_bytes += object.json_len();

        while self.recent_bytes > MAX_RECENT_BYTES
            && let Some((oldest, len)) = self.recent.pop_front()
        {
            self.recent_bytes -= len;
            if let Some(oldest) = oldest.upgrade() {
                self.compress(&oldest);
            }
        }
    }

    /// Compresses an object now, or makes it the dictionary of its group.
    pub(crate) fn compress(&mut self, object: &Object) {
        if !is_eligible(object) {
            return;
        }

        if self.groups.len() >= MAX_GROUPS {
            self.groups.clear();
        }

        let group = self.groups.entry(group_hash(object)).or_default();
        let len = object.json_len();
        // A much shorter dictionary is usually an early revision, such as a pod without a status. The upper limit
        // bounds the memory that an object keeps alive as the last user of a dictionary.
        let lengths = (len - len / 8).min(len.saturating_sub(EXPECTED_DELTA_LEN))..=2 * len;
        // A dictionary is also replaced once a better one would have paid for half of itself.
        let usable = group.dictionary.upgrade().filter(|json| group.excess < len / 2 && lengths.contains(&json.len()));

        match usable.and_then(|dictionary| object.json.compress(dictionary, &object.meta, len * 3 / 4)) {
            Some(size) => group.excess += size.saturating_sub(EXPECTED_DELTA_LEN.max(len / 16)),
            None => *group = Group { dictionary: Arc::downgrade(&object.json.share()), excess: 0 },
        }
    }
}

/// Objects without a uid are internal records, some of which hold keys.
fn is_eligible(object: &Object) -> bool {
    (MIN_LEN..=delta::MAX_LEN).contains(&object.json_len())
        && !object.meta.uid.is_empty()
        && object.key.resource.as_str() != EXCLUDED_RESOURCE
}

fn group_hash(object: &Object) -> u64 {
    let mut hasher = DefaultHasher::new();
    let controller = object.meta.controller().map(|owner| &*owner.uid);
    (object.key.resource.as_str(), object.key.namespace(), controller, object.meta.field("reason")).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Body, Key, Meta, Op, Resource, State, Txn};

    /// Text that does not repeat, of 16 bytes a word.
    fn text(seed: usize, words: usize) -> String {
        let word = |n: usize| {
            let mut hasher = DefaultHasher::new();
            (seed, n).hash(&mut hasher);
            format!("{:016x}", hasher.finish())
        };
        (0..words).map(word).collect()
    }

    /// The parts of sibling `n`, with a common spec and a common status of this many words.
    fn sibling(resource: &str, n: usize, status_words: usize) -> (Key, Arc<Meta>, Body) {
        let uid = text(n + 2, 2);
        let spec = text(0, 150);
        let status = text(1, status_words);
        let json = format!(r#"{{"resourceVersion":"","uid":"{uid}","spec":"{spec}","n":{n},"status":"{status}"}}"#);
        let meta = Arc::new(Meta { uid: uid.into(), ..Meta::default() });
        (Key::new(&Resource::from(resource), "default", &n.to_string()), meta, Body::spliced(json, 20).unwrap())
    }

    fn object(resource: &str, n: usize, status_words: usize) -> Object {
        let (key, meta, body) = sibling(resource, n, status_words);
        Object::new(key, meta, &body, n as u64 + 1)
    }

    #[test]
    fn older_writes_are_compressed_and_read_the_same() {
        let mut state = State::default();
        let mut written = Vec::new();
        for n in 0..1500 {
            let (key, meta, body) = sibling("pods", n, 100);
            let txn = Txn { ops: vec![Op::Put { key, meta, body }], ..Txn::default() };
            written.push(state.apply(1, &txn).changes[0].object.clone());
        }

        assert!(written[1..400].iter().all(|stored| stored.json.own_bytes() < 100));
        assert!(written[600..].iter().all(|stored| stored.json.own_bytes() == stored.json_len()));

        for (n, stored) in written.iter().enumerate().take(600) {
            let plain = object("pods", n, 100);
            assert_eq!((stored.json(), stored.body()), (plain.json(), plain.body()));
            assert_eq!(stored.footprint(), plain.body().footprint());
        }
    }

    #[test]
    fn loaded_objects_are_compressed_except_secrets() {
        for (resource, compressed) in [("pods", true), ("secrets", false)] {
            let mut state = State::default();
            for loaded in [object(resource, 0, 0), object(resource, 1, 0)] {
                state.load(&loaded.key.clone(), loaded.revision, Some(loaded));
            }
            let view = state.view();
            let expected = object(resource, 1, 0);
            let stored = view.get(&expected.key).unwrap();
            assert_eq!(**stored, expected);
            assert_eq!(stored.json.own_bytes() < stored.json_len(), compressed, "{resource}");
        }
    }

    #[test]
    fn dictionary_is_replaced_when_its_deltas_stay_large() {
        let mut compressor = Compressor::default();
        let variant = |n: usize| {
            let (key, meta, _) = sibling("pods", n, 0);
            Object::new(key, meta, &Body::plain(text(0, 150) + &text(1 + n.min(1), 70)), 1)
        };
        let objects: Vec<Object> = (0..10).map(variant).collect();
        objects.iter().for_each(|object| compressor.compress(object));
        assert!((1000..1200).contains(&objects[1].json.own_bytes()));
        assert!(objects[5..].iter().all(|object| object.json.own_bytes() < 100));
    }

    #[test]
    fn compressed_json_does_not_depend_on_later_metadata() {
        let mut compressor = Compressor::default();
        let first = object("pods", 0, 0);
        let mut second = object("pods", 1, 0);
        compressor.compress(&first);
        compressor.compress(&second);
        second.meta = Arc::default();
        assert!(second.json.own_bytes() < 40, "the uid is copied from the metadata");
        assert_eq!(second.json(), object("pods", 1, 0).json());
    }

    #[test]
    fn dictionary_follows_its_group_and_is_freed_with_it() {
        let mut compressor = Compressor::default();
        let objects: Vec<Object> = (0..20).map(|n| object("pods", n, if n < 10 { 0 } else { 100 })).collect();
        objects.iter().for_each(|object| compressor.compress(object));
        assert!(objects[10].json.own_bytes() > 1600);
        assert!(objects[11..].iter().all(|object| object.json.own_bytes() < 100));
        let alive = || compressor.groups.values().filter(|group| group.dictionary.strong_count() > 0).count();
        assert_eq!(alive(), 1);
        drop(objects);
        assert_eq!(alive(), 0);
    }
}
