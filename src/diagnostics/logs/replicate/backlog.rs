//! Tracks what remains to be copied, and builds the requests.

use super::MAX_COPIES;
use super::holders::Holder;
use crate::model::{LogReader, StoredStream, StreamId};
use crate::store::Store;
use bytes::BytesMut;
use raftsman_proto::v1::{AppendLogsRequest, LogCopy};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

const PROGRESS_FILE: &str = "copied.json";
/// A request ends with the block that exceeds this.
const REQUEST_BYTES: usize = 512 << 10;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    offset: u64,
    closed: bool,
    /// For each master, the bounds of the records that it took.
    #[serde(default)]
    held: Vec<(Holder, Range<u64>)>,
    /// The records to copy again.
    #[serde(default)]
    lost: Range<u64>,
    /// New and lost records take turns.
    #[serde(skip)]
    last_sent_new: bool,
}

impl Progress {
    fn is_behind(&self, stream: &StoredStream) -> bool {
        self.offset < stream.extent.end_offset || self.closed != stream.is_closed
    }

    fn add_holder(&mut self, holder: &Holder, records: Range<u64>) {
        match self.held.iter_mut().find(|(known, _)| known == holder) {
            Some((_, held)) => widen(held, records),
            None => self.held.push((holder.clone(), records)),
        }
    }
}

fn widen(bounds: &mut Range<u64>, added: Range<u64>) {
    *bounds = if bounds.start < bounds.end { bounds.start.min(added.start)..bounds.end.max(added.end) } else { added };
}

pub(super) struct Backlog {
    store: Arc<Store>,
    copied: HashMap<StreamId, Progress>,
    /// Streams take turns of one block, so that a noisy one does not delay the others.
    queue: VecDeque<StreamId>,
    queued: HashSet<StreamId>,
    /// The records whose holder is the master that takes the next request.
    unattributed: Vec<(StreamId, Range<u64>)>,
    /// Holds the frames of one request after another. Separate buffers would stay resident until the allocator reuses or
    /// purges them.
    buffer: BytesMut,
}

impl Backlog {
    /// Blocks. Without a readable file, everything is copied again.
    pub fn load(store: Arc<Store>) -> Self {
        let json = std::fs::read(store.directory().join(PROGRESS_FILE)).unwrap_or_default();
        let copied: Vec<(StreamId, Progress)> = serde_json::from_slice(&json).unwrap_or_default();

        // The file that release 0.1 stored names no holders. That release preferred the same master as this one.
        let without_holder = copied.iter().filter(|(_, progress)| progress.held.is_empty() && progress.lost.is_empty());
        let unattributed = without_holder.map(|(id, progress)| (id.clone(), 0..progress.offset)).collect();

        let mut backlog = Self {
            unattributed,
            store,
            copied: copied.into_iter().collect(),
            queue: VecDeque::new(),
            queued: HashSet::new(),
            buffer: BytesMut::new(),
        };
        backlog.enqueue_all();
        backlog
    }

    /// Blocks. Call only when every request has been delivered.
    pub fn save(mut self) -> Self {
        self.copied.retain(|id, _| self.store.stream(id).is_some());
        if let Ok(json) = serde_json::to_vec(&self.copied.iter().collect::<Vec<_>>()) {
            let path = self.store.directory().join(PROGRESS_FILE);
            let _ = atomic_file::write(&path, &json, PRIVATE_MODE, Durability::Volatile);
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Queues a stream of this host if it has something to copy.
    pub fn enqueue(&mut self, id: StreamId) {
        let Some(stream) = self.store.stream(&id).filter(|stream| stream.is_origin) else { return };
        let is_pending = |copied: &Progress| copied.is_behind(&stream) || !copied.lost.is_empty();
        let is_behind = self.copied.get(&id).map_or_else(|| is_pending(&Progress::default()), is_pending);
        if is_behind && self.queued.insert(id.clone()) {
            self.queue.push_back(id);
        }
    }

    pub fn enqueue_all(&mut self) {
        for stream in self.store.streams() {
            self.enqueue(stream.info.id.clone());
        }
    }

    pub fn holders(&self) -> BTreeSet<&Holder> {
        self.copied.values().flat_map(|progress| &progress.held).map(|(holder, _)| holder).collect()
    }

    /// Records which master took the last request.
    pub fn confirm(&mut self, holder: &Holder) {
        for (id, records) in self.unattributed.drain(..) {
            if let Some(progress) = self.copied.get_mut(&id) {
                progress.add_holder(holder, records);
            }
        }
    }

    /// Queues the records that a lost master held.
    pub fn copy_again(&mut self, lost: &Holder) {
        for progress in self.copied.values_mut() {
            if let Some(index) = progress.held.iter().position(|(holder, _)| holder == lost) {
                let (_, records) = progress.held.swap_remove(index);
                widen(&mut progress.lost, records);
            }
        }

        self.enqueue_all();
    }

    /// Blocks. Counts what it returns as copied.
    pub fn next_request(&mut self) -> AppendLogsRequest {
        let mut copies = Vec::new();
        let mut bytes = 0;
        // Takes the allocation back from the previous request.
        self.buffer.reserve(2 * REQUEST_BYTES);
        while bytes < REQUEST_BYTES && copies.len() < MAX_COPIES {
            let Some(id) = self.queue.pop_front() else { break };
            self.queued.remove(&id);
            let Some(stream) = self.store.stream(&id) else { continue };
            let copied = self.copied.entry(id.clone()).or_default();
            let sends_new = copied.lost.is_empty() || (copied.is_behind(&stream) && !copied.last_sent_new);
            copied.last_sent_new = sends_new;

            let start = if sends_new { copied.offset } else { copied.lost.start };
            let read = self.store.read_frames(&id, start).unwrap_or_else(|error| {
                tracing::warn!(stream = &*id.key, %error, "failed to read logs; they will have no copy");
                None
            });
            let (frames, offset) = read.unwrap_or((Vec::new(), stream.extent.end_offset));

            if sends_new {
                copied.offset = offset;
                copied.closed = stream.is_closed && offset >= stream.extent.end_offset;
            } else {
                // A power loss may have shortened the stream.
                copied.lost = offset..copied.lost.end.min(stream.extent.end_offset);
            }
            self.unattributed.push((id.clone(), start..offset));

            let source = serde_json::to_vec(&stream.info.source).unwrap_or_default();
            bytes += source.len() + frames.len();
            self.buffer.extend_from_slice(&frames);
            copies.push(LogCopy {
                key: id.key.to_string(),
                source: source.into(),
                frames: self.buffer.split().freeze(),
                closed: copied.closed,
            });
            self.enqueue(id);
        }
        AppendLogsRequest { copies }
    }
}
