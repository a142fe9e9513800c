//! The reverse index: finds the keys of objects by uid, owner, or an entry of [`Meta::index`].

use crate::persistent::PersistentVec;
use crate::{Key, Meta, Object};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// Name of the reverse index over `metadata.ownerReferences[].uid`.
pub(crate) const OWNER_INDEX: &str = "owner";
/// Name of the reverse index over `metadata.uid`.
pub(crate) const UID_INDEX: &str = "uid";

/// Pairs of an entry's hash and an object's key, in that order. Most steps of a search compare only integers.
#[derive(Clone, Default)]
pub(crate) struct ReverseIndex(PersistentVec<(u64, Arc<Key>)>);

impl ReverseIndex {
    /// Indexes objects that are in the order of their keys.
    pub(crate) fn from_objects<'a>(objects: impl Iterator<Item = &'a Arc<Object>>) -> Self {
        let mut pairs = Vec::new();
        let mut hashes = Vec::new();

        for object in objects {
            hashes.extend(entries(&object.meta).map(hash_entry));
            hashes.sort_unstable();
            hashes.dedup();
            pairs.extend(hashes.iter().copied().zip(std::iter::repeat_n(Arc::new(object.key.clone()), hashes.len())));
            hashes.clear();
        }

        // The sort is stable, so the keys of one hash stay in order without being compared.
        pairs.sort_by_key(|pair: &(u64, Arc<Key>)| pair.0);
        Self(PersistentVec::from_vec(pairs))
    }

    /// The keys that may have this entry, in order. Hashes can collide, so the caller must check [`entries`].
    pub(crate) fn candidates<'a>(&'a self, name: &str, value: &str) -> impl Iterator<Item = &'a Key> + use<'a> {
        let wanted = hash_entry((name, value));
        let start = self.0.partition_point(|(hash, _)| *hash < wanted);
        self.0.iter_from(start).take_while(move |(hash, _)| *hash == wanted).map(|(_, key)| &**key)
    }

    /// Applies the difference between an object's metadata before and after a change.
    pub(crate) fn update(&mut self, key: &Key, before: Option<&Meta>, after: Option<&Meta>) {
        // Most writes change no indexed field.
        if let (Some(before), Some(after)) = (before, after)
            && entries(before).eq(entries(after))
        {
            return;
        }

        let before = sorted_hashes(before);
        let after = sorted_hashes(after);
        for hash in before.iter().filter(|hash| after.binary_search(hash).is_err()) {
            if let Ok(position) = self.position(*hash, key) {
                self.0.remove(position);
            }
        }

        let mut shared_key: Option<Arc<Key>> = None;
        for hash in after.iter().filter(|hash| before.binary_search(hash).is_err()) {
            if let Err(position) = self.position(*hash, key) {
                self.0.insert(position, (*hash, shared_key.get_or_insert_with(|| Arc::new(key.clone())).clone()));
            }
        }
    }

    fn position(&self, hash: u64, key: &Key) -> Result<usize, usize> {
        self.0.search(|item| item.0.cmp(&hash).then_with(|| Key::cmp(&item.1, key))).map(|(position, _)| position)
    }
}

/// An object's index entries, as name and value.
pub(crate) fn entries(meta: &Meta) -> impl Iterator<Item = (&str, &str)> {
    let uid = (!meta.uid.is_empty()).then_some((UID_INDEX, &*meta.uid));
    let owners = meta.owners.iter().map(|owner| (OWNER_INDEX, &*owner.uid));
    uid.into_iter().chain(owners).chain(meta.index.iter().map(|(name, value)| (&**name, &**value)))
}

fn sorted_hashes(meta: Option<&Meta>) -> Vec<u64> {
    let mut hashes: Vec<u64> = meta.into_iter().flat_map(entries).map(hash_entry).collect();
    hashes.sort_unstable();
    hashes
}

fn hash_entry(entry: (&str, &str)) -> u64 {
    let mut hasher = DefaultHasher::new();
    entry.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use crate::{Body, Key, Meta, Op, Resource, State, Txn};
    use proptest::prelude::*;
    use std::sync::Arc;

    fn meta(values: &[u8]) -> Meta {
        Meta { index: values.iter().map(|value| ("i".into(), value.to_string().into())).collect(), ..Meta::default() }
    }

    fn apply(state: &mut State, key: Key, values: Option<Vec<u8>>) {
        let op = match values {
            Some(values) => Op::Put { key, meta: Arc::new(meta(&values)), body: Body::plain("{}") },
            None => Op::Delete { key },
        };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    }

    #[test]
    fn candidate_without_the_entry_is_not_returned() {
        let mut state = State::default();
        let key = |name: &str| Key::new(&Resource::from("pods"), "default", name);
        for (name, value) in [("a", 1), ("b", 2), ("c", 1)] {
            apply(&mut state, key(name), Some(vec![value]));
        }
        let mut view = state.view();
        // A hash collision has the same effect.
        for name in ["a", "c"] {
            view.index.update(&key(name), None, Some(&meta(&[2])));
        }
        assert_eq!(view.by_index("i", "2").map(|object| object.key.name()).collect::<Vec<_>>(), ["b"]);
    }

    proptest! {
        #[test]
        fn index_agrees_with_a_scan(
            writes in prop::collection::vec(
                (0..2usize, 0..2u8, 0..12u8, prop::option::of(prop::collection::vec(0..4u8, 0..4))),
                1..150,
            ),
        ) {
            let mut state = State::default();
            for (resource, namespace, name, values) in writes {
                let resource = Resource::from(["pods", "secrets"][resource]);
                apply(&mut state, Key::new(&resource, &namespace.to_string(), &name.to_string()), values);
            }

            let view = state.view();
            for value in ["0", "1", "2", "3", "absent"] {
                let all = view.tables().flat_map(|(_, table)| table.list(None, None));
                let expected: Vec<_> = all.filter(|o| o.meta.index.iter().any(|entry| &*entry.1 == value)).collect();
                prop_assert_eq!(view.index.candidates("i", value).count(), expected.len());
                prop_assert_eq!(view.by_index("i", value).collect::<Vec<_>>(), expected);
            }
        }
    }
}
