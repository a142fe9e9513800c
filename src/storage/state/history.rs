//! Watch history: the changes of one resource above its compaction floor.

use crate::Change;
use crate::persistent::PersistentVec;
use std::sync::{Arc, OnceLock};

/// The requested revision is below the compaction floor. Clients get 410 Gone and relist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("revision {requested} is compacted: history begins after {floor}")]
pub struct Compacted {
    pub requested: u64,
    /// Changes after this revision are available.
    pub floor: u64,
}

/// Approximate memory of a change besides its JSON, in bytes.
const CHANGE_OVERHEAD: u64 = 256;

/// Changes per chunk. Up to this many may stay in memory for a while after falling below the floor.
const CHUNK_LEN: usize = 64;

/// History retention limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Maximum number of changes.
    pub changes: usize,
    /// Maximum bytes: the JSON of the changes plus a fixed overhead for each.
    pub bytes: u64,
    /// Maximum number of changes to drop in one compaction.
    pub step: usize,
}

/// Consecutive changes, filled from the front. Clones of a history share chunks, and each sees only the part between
/// its own floor and its own newest change. Appending therefore copies nothing, however many views exist.
type Chunk = Arc<[OnceLock<Arc<Change>>; CHUNK_LEN]>;

/// Changes by revision, all above the floor.
#[derive(Clone, Default)]
pub(crate) struct History {
    floor: u64,
    bytes: u64,
    len: usize,
    /// Revision of the newest change, also if it was compacted. Until the first change, the initial floor.
    last: u64,
    /// Each chunk with the revision of its first change, oldest first.
    chunks: PersistentVec<(u64, Chunk)>,
    tail: Option<Tail>,
}

/// The newest chunk of a history.
#[derive(Clone)]
struct Tail {
    /// The revision of its first change.
    first: u64,
    chunk: Chunk,
    /// The number of slots that this history has filled.
    filled: usize,
}

fn size(change: &Change) -> u64 {
    change.object.json_len() as u64 + CHANGE_OVERHEAD
}

impl History {
    pub(crate) fn starting_at(floor: u64) -> Self {
        Self { floor, last: floor, ..Self::default() }
    }

    pub(crate) fn floor(&self) -> u64 {
        self.floor
    }

    pub(crate) fn newest_revision(&self) -> u64 {
        self.last.max(self.floor)
    }

    pub(crate) fn has_changed_after(&self, revision: u64) -> bool {
        self.last > revision
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends a change, which must be newer than all others.
    pub(crate) fn push(&mut self, change: Arc<Change>) {
        self.bytes += size(&change);
        self.len += 1;
        self.last = change.revision;

        let rest = match &mut self.tail {
            Some(Tail { chunk, filled, .. }) if *filled < CHUNK_LEN => match chunk[*filled].set(change) {
                Ok(()) => {
                    *filled += 1;
                    return;
                }
                // Another clone already appended to this chunk, so the histories diverge here.
                Err(change) => {
                    let shared = chunk.iter().take(*filled).filter_map(OnceLock::get).cloned();
                    shared.chain([change]).collect::<Vec<_>>()
                }
            },
            _ => vec![change],
        };

        self.start_chunk(rest);
    }

    /// Starts a new tail chunk with `changes`, replacing any chunk with the same first revision.
    fn start_chunk(&mut self, changes: Vec<Arc<Change>>) {
        let Some(first) = changes.first().map(|change| change.revision) else { return };
        let filled = changes.len();
        let mut changes = changes.into_iter();
        let chunk: Chunk = Arc::new(std::array::from_fn(|_| changes.next().map_or_else(OnceLock::new, OnceLock::from)));

        if self.tail.as_ref().is_some_and(|tail| tail.first == first) {
            self.chunks.remove(self.chunks.len() - 1);
        }
        self.chunks.insert(self.chunks.len(), (first, chunk.clone()));
        self.tail = Some(Tail { first, chunk, filled });
    }

    /// Raises the floor and returns the dropped changes.
    pub(crate) fn compact(&mut self, floor: u64) -> Vec<Arc<Change>> {
        if floor <= self.floor {
            return Vec::new();
        }

        let removed: Vec<Arc<Change>> = self.all().take_while(|change| change.revision <= floor).cloned().collect();
        self.floor = floor;
        self.len -= removed.len();
        self.bytes -= removed.iter().map(|change| size(change)).sum::<u64>();

        for _ in 0..self.first_chunk_after(floor) {
            self.chunks.remove(0);
        }
        if self.len == 0 {
            self.tail = None;
        }

        removed
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = &Arc<Change>> + use<'_> {
        self.iter_after(self.floor)
    }

    /// The position of the first chunk that may hold a change after `revision`.
    fn first_chunk_after(&self, revision: u64) -> usize {
        if self.last <= revision {
            return self.chunks.len();
        }
        self.chunks.partition_point(|(first, _)| *first <= revision).saturating_sub(1)
    }

    fn iter_after(&self, after: u64) -> impl DoubleEndedIterator<Item = &Arc<Change>> + use<'_> {
        let is_older = move |slot: &OnceLock<Arc<Change>>| slot.get().is_some_and(|change| change.revision <= after);
        let changes = self.chunks.iter_from(self.first_chunk_after(after)).flat_map(move |(first, chunk)| {
            let start = if *first <= after { chunk.partition_point(is_older) } else { 0 };
            chunk[start..].iter().filter_map(OnceLock::get)
        });
        // A newer clone may be appending to the last chunk.
        changes.filter(move |change| after < change.revision && change.revision <= self.last)
    }

    /// Changes after a revision, oldest first.
    pub(crate) fn after(
        &self,
        revision: u64,
    ) -> Result<impl DoubleEndedIterator<Item = &Arc<Change>> + use<'_>, Compacted> {
        if revision < self.floor {
            return Err(Compacted { requested: revision, floor: self.floor });
        }
        Ok(self.iter_after(revision))
    }

    /// Returns the floor that satisfies `retention`, advancing by at most one step. `None` if the history is within its
    /// limits.
    pub(crate) fn compaction_floor(&self, retention: Retention) -> Option<u64> {
        let mut changes = self.len;
        let mut bytes = self.bytes;
        let mut floor = None;

        for change in self.all().take(retention.step) {
            if changes <= retention.changes && bytes <= retention.bytes {
                break;
            }
            changes -= 1;
            bytes -= size(change);
            floor = Some(change.revision);
        }

        floor
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Body, Key, Meta, Object, Resource};
    use proptest::prelude::*;

    fn change(revision: u64, copy: usize) -> Arc<Change> {
        let key = Key::new(&Resource::from("pods"), "default", "p");
        let body = Body::plain(format!("{{\"of\":{copy}}}"));
        let object = Arc::new(Object::new(key, Arc::new(Meta::default()), &body, revision));
        Arc::new(Change { revision, object, previous: None, deleted: false })
    }

    /// A history and a reference model of its content.
    #[derive(Clone, Default)]
    struct WithModel {
        history: History,
        model: Vec<Arc<Change>>,
        floor: u64,
    }

    impl WithModel {
        fn assert_consistent(&self) {
            assert_eq!((self.history.len(), self.history.floor()), (self.model.len(), self.floor));
            assert_eq!(self.history.bytes(), self.model.iter().map(|change| size(change)).sum::<u64>());
            for after in [self.floor, self.floor + 1, self.floor + 70, self.floor + 100] {
                let expected: Vec<&Arc<Change>> = self.model.iter().filter(|c| c.revision > after).collect();
                assert_eq!(self.history.after(after).unwrap().collect::<Vec<_>>(), expected);
                let back: Vec<&Arc<Change>> = self.history.after(after).unwrap().rev().collect();
                assert!(back.into_iter().rev().eq(expected));
            }
            assert!(self.floor == 0 || self.history.after(self.floor - 1).is_err());
        }
    }

    proptest! {
        /// Clones that diverge from one point do not see each other's changes.
        #[test]
        fn history_matches_model(steps in prop::collection::vec((0..10u8, 0..90u64, 0..3usize), 1..60)) {
            let mut all = [WithModel::default(), WithModel::default(), WithModel::default()];
            for (action, amount, copy) in steps {
                match action {
                    0 => all[copy] = all[(copy + 1) % 3].clone(),
                    1 => {
                        let entry = &mut all[copy];
                        let floor = entry.floor + amount;
                        let removed = entry.history.compact(floor);
                        entry.floor = floor;
                        let (below, above) = entry.model.drain(..).partition(|c: &Arc<Change>| c.revision <= floor);
                        entry.model = above;
                        prop_assert_eq!(removed, below);
                    }
                    _ => {
                        let entry = &mut all[copy];
                        let begin = entry.model.last().map_or(0, |c| c.revision).max(entry.floor);
                        for n in 0..amount {
                            let change = change(begin + 1 + n * (1 + u64::from(action) % 2), copy);
                            entry.history.push(change.clone());
                            entry.model.push(change);
                        }
                    }
                }

                all.iter().for_each(WithModel::assert_consistent);
            }
        }
    }
}
