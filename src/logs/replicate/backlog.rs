//! Tracks what remains to be copied, and builds the requests.

use super::MAX_COPIES;
use crate::model::{LogReader, StreamId};
use crate::store::Store;
use bytes::BytesMut;
use raftsman_proto::v1::{AppendLogsRequest, LogCopy};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

const PROGRESS_FILE: &str = "copied.json";
/// A request ends with the block that exceeds this.
const REQUEST_BYTES: usize = 512 << 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    offset: u64,
    closed: bool,
}

pub(super) struct Backlog {
    store: Arc<Store>,
    copied: HashMap<StreamId, Progress>,
    /// Streams take turns of one block, so that a noisy one does not delay the others.
    queue: VecDeque<StreamId>,
    queued: HashSet<StreamId>,
    /// Holds the frames of one request after another. Separate buffers would stay resident until the allocator reuses or
    /// purges them.
    buffer: BytesMut,
}

impl Backlog {
    /// Blocks. Without a readable file, everything is copied again.
    pub fn load(store: Arc<Store>) -> Self {
        let json = std::fs::read(store.directory().join(PROGRESS_FILE)).unwrap_or_default();
        let copied: Vec<(StreamId, Progress)> = serde_json::from_slice(&json).unwrap_or_default();
        let mut backlog = Self {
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
        let copied = self.copied.get(&id).copied().unwrap_or_default();
        let is_behind = copied.offset < stream.extent.end_offset || copied.closed != stream.is_closed;
        if is_behind && self.queued.insert(id.clone()) {
            self.queue.push_back(id);
        }
    }

    pub fn enqueue_all(&mut self) {
        for stream in self.store.streams() {
            self.enqueue(stream.info.id.clone());
        }
    }

    /// Blocks. Counts what it returns as copied.
    pub fn next_request(&mut self) -> AppendLogsRequest {
        let (mut copies, mut bytes) = (Vec::new(), 0);
        // Takes the allocation back from the previous request.
        self.buffer.reserve(2 * REQUEST_BYTES);
        while bytes < REQUEST_BYTES && copies.len() < MAX_COPIES {
            let Some(id) = self.queue.pop_front() else { break };
            self.queued.remove(&id);
            let Some(stream) = self.store.stream(&id) else { continue };
            let copied = self.copied.entry(id.clone()).or_default();
            let read = self.store.read_frames(&id, copied.offset).unwrap_or_else(|error| {
                tracing::warn!(stream = &*id.key, %error, "failed to read logs; they will have no copy");
                None
            });
            let (frames, offset) = read.unwrap_or((Vec::new(), stream.extent.end_offset));
            *copied = Progress { offset, closed: stream.is_closed && offset >= stream.extent.end_offset };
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
