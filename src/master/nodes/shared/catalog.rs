//! The shared objects as agents receive them, encoded once for all streams: a snapshot by bucket, and a log of changes.
//! Performs no I/O.

use super::projection::project;
use super::{BATCHED, SERVICES};
use crate::feed::has_changed;
use bytes::Bytes;
use raftsman_proto::batch::{BatchWriter, NO_DIGEST, Update, bucket_of};
use raftsman_proto::v1::master_message::Message;
use raftsman_proto::v1::{Batch, Delete, MasterMessage, Put, UnchangedBuckets};
use raftsman_state::{Key, Object, View};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A stream that falls further behind than this must reconnect, and then receives the buckets that differ.
const MAX_LOG_BYTES: usize = 4 << 20;

/// The log no longer reaches back to a stream's position.
#[derive(Debug, PartialEq, Eq)]
pub struct Lagged;

#[derive(Default)]
pub struct Catalog {
    /// The revision up to which `buckets` is current; `None` before the first refresh.
    cursor: Option<u64>,
    buckets: BTreeMap<u32, Bucket>,
    /// The keys whose changes are not in the log yet, by bucket.
    unlogged: BTreeMap<u32, BTreeSet<Key>>,
    /// The revision up to which changes are in the log.
    logged_revision: u64,
    log: VecDeque<Batch>,
    /// The position of the first batch in `log`.
    log_start: u64,
    log_bytes: usize,
    /// The number of streams at each position. Batches before the lowest position are dropped.
    readers: BTreeMap<u64, usize>,
}

#[derive(Default)]
struct Bucket {
    entries: BTreeMap<Key, Entry>,
    /// Computed on demand.
    digest: Option<u64>,
    /// Computed on demand.
    snapshot: Option<Vec<Batch>>,
}

struct Entry {
    revision: u64,
    json: Bytes,
    /// Of the key and `json`.
    hash: [u8; 32],
}

impl Entry {
    fn to_update(&self, key: &Key) -> Update {
        Update::Put(Put {
            resource: key.resource.to_string(),
            namespace: key.namespace().to_owned(),
            name: key.name().to_owned(),
            revision: self.revision,
            json: self.json.clone(),
        })
    }
}

impl Bucket {
    /// Depends on content alone, so it is comparable between masters, and across a restore or a rollback.
    fn digest(&mut self) -> u64 {
        if self.entries.is_empty() {
            return NO_DIGEST;
        }
        *self.digest.get_or_insert_with(|| {
            let hash =
                self.entries.values().fold(Sha256::new(), |hash, entry| hash.chain_update(entry.hash)).finalize();
            hash.iter().take(8).fold(0_u64, |digest, byte| (digest << 8) | u64::from(*byte)).max(1)
        })
    }

    fn snapshot(&mut self, number: u32) -> &[Batch] {
        let digest = self.digest();
        self.snapshot.get_or_insert_with(|| {
            let mut writer = BatchWriter::default();
            writer.add_bucket(number, digest, self.entries.iter().map(|(key, entry)| entry.to_update(key)));
            writer.finish()
        })
    }
}

fn memory_size(batch: &Batch) -> usize {
    size_of::<Batch>() + batch.lz4.len() + size_of_val(batch.digests.as_slice())
}

fn to_message(batch: &Batch) -> MasterMessage {
    MasterMessage { message: Some(Message::Batch(batch.clone())) }
}

impl Catalog {
    /// Applies the changes up to `view`, reading each changed object once. An older view changes nothing.
    fn refresh(&mut self, view: &View) {
        if self.cursor.is_some_and(|cursor| cursor >= view.revision()) {
            return;
        }

        for resource in BATCHED.iter() {
            let keys: BTreeSet<Key> = match self.cursor.map(|cursor| view.changes_after(resource, cursor)) {
                Some(Ok(changes)) => changes.map(|change| change.key().clone()).collect(),
                None | Some(Err(_)) => {
                    let held = self.buckets.values().flat_map(|bucket| bucket.entries.keys());
                    let held = held.filter(|key| key.resource == *resource).cloned();
                    held.chain(view.list(resource, None).map(|object| object.key.clone())).collect()
                }
            };
            for key in keys {
                let object = view.get(&key).map(|object| &**object);
                self.set(key, object);
            }
        }

        if self.cursor.is_none() {
            // No stream has an earlier snapshot.
            self.unlogged.clear();
            self.logged_revision = view.revision();
        }
        self.cursor = Some(view.revision());
    }

    fn set(&mut self, key: Key, object: Option<&Object>) {
        let number = bucket_of(key.resource.as_str(), key.namespace(), key.name());
        let bucket = self.buckets.entry(number).or_default();

        match object {
            Some(object) => {
                let json = project(key.resource.as_str(), &object.json());
                if bucket.entries.get(&key).is_some_and(|entry| entry.json == json) {
                    return;
                }
                let hash = Sha256::new().chain_update(format!("{key}\n")).chain_update(&json).finalize().into();
                bucket.entries.insert(key.clone(), Entry { revision: object.revision, json, hash });
            }
            None => {
                if bucket.entries.remove(&key).is_none() {
                    return;
                }
                if bucket.entries.is_empty() {
                    // An emptied `BTreeMap` keeps its root node.
                    bucket.entries = BTreeMap::new();
                }
            }
        }

        bucket.digest = None;
        bucket.snapshot = None;
        self.unlogged.entry(number).or_default().insert(key);
    }

    /// Appends the changes up to `view` to the log.
    pub fn advance(&mut self, view: &View) {
        self.refresh(view);
        let revision = self.cursor.unwrap_or_default();

        let mut writer = BatchWriter::default();
        for (number, keys) in &self.unlogged {
            let bucket = self.buckets.entry(*number).or_default();
            let digest = bucket.digest();
            let updates = keys.iter().map(|key| match bucket.entries.get(key) {
                Some(entry) => entry.to_update(key),
                None => Update::Delete(Delete {
                    resource: key.resource.to_string(),
                    namespace: key.namespace().to_owned(),
                    name: key.name().to_owned(),
                    revision,
                }),
            });
            writer.add_bucket(*number, digest, updates);
        }
        let batches = writer.finish();

        // Trimmed first, so that the newest changes are kept whatever their size.
        while !batches.is_empty() && !self.log.is_empty() && self.log_bytes > MAX_LOG_BYTES {
            self.drop_oldest_batch();
        }
        self.log_bytes += batches.iter().map(memory_size).sum::<usize>();
        self.log.extend(batches);

        self.unlogged.clear();
        self.logged_revision = revision;
    }

    fn drop_oldest_batch(&mut self) {
        if let Some(oldest) = self.log.pop_front() {
            self.log_bytes -= memory_size(&oldest);
            self.log_start += 1;
        }
    }

    /// Moves a stream from its previous position, if any, to [`Self::log_end`], and returns that position.
    pub fn move_reader_to_end(&mut self, previous: Option<u64>) -> u64 {
        if let Some(previous) = previous {
            self.remove_reader(previous);
        }
        let position = self.log_end();
        *self.readers.entry(position).or_default() += 1;
        position
    }

    /// Unregisters a stream at `position`, and drops the batches that no other stream has to read.
    pub fn remove_reader(&mut self, position: u64) {
        match self.readers.get_mut(&position) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.readers.remove(&position);
            }
        }
        let first_unread = self.readers.keys().next().copied().unwrap_or(self.log_end());
        for _ in self.log_start..first_unread {
            self.drop_oldest_batch();
        }
    }

    /// Whether `view` has changes to Services that are not in the log.
    pub fn lacks_services(&self, view: &View) -> bool {
        has_changed(view, &SERVICES, self.logged_revision)
    }

    /// The position after the last batch.
    pub fn log_end(&self) -> u64 {
        self.log_start + self.log.len() as u64
    }

    /// The batches from `position` to [`Self::log_end`].
    pub fn read(&self, position: u64) -> Result<Vec<MasterMessage>, Lagged> {
        let skipped =
            position.checked_sub(self.log_start).and_then(|count| usize::try_from(count).ok()).ok_or(Lagged)?;
        Ok(self.log.iter().skip(skipped).map(to_message).collect())
    }

    /// Brings a node with these bucket digests to a state at least as new as `view`. The node then reads the log from
    /// [`Self::log_end`], which may repeat some of this.
    pub fn snapshot(&mut self, view: &View, digests: &[u64]) -> Vec<MasterMessage> {
        self.refresh(view);

        let mut messages = Vec::new();
        let mut unchanged = Vec::new();
        for (number, bucket) in self.buckets.iter_mut().filter(|(_, bucket)| !bucket.entries.is_empty()) {
            if digests.get(*number as usize) == Some(&bucket.digest()) {
                unchanged.push(*number);
            } else {
                messages.extend(bucket.snapshot(*number).iter().map(to_message));
            }
        }

        if !unchanged.is_empty() {
            let resources = BATCHED.iter().map(ToString::to_string).collect();
            let unchanged = Message::UnchangedBuckets(UnchangedBuckets { resources, buckets: unchanged });
            messages.insert(0, MasterMessage { message: Some(unchanged) });
        }

        messages
    }
}
