//! Tracks one sink's position in every stream, and builds its batches.
//!
//! Cursors advance when a batch is built. They may be saved only once that batch is delivered.

use super::LostHosts;
use super::batch::{Batch, Group};
use super::cursors::Cursor;
use super::error::{SettingsError, SinkError};
use super::joiner::{Entry, Joiner};
use super::sink::LogSink;
use crate::model::{LogReader, Record, Source, StoredStream, StreamId, UnixNanos};
use raftsman_config::LogSourceKind;
use regex::bytes::Regex;
use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A batch ends with the entry that reaches this size.
pub(super) const BATCH_BYTES: usize = 2 << 20;

/// How long an open entry waits for its continuation, and a stream after a read error.
const REVISIT_DELAY: Duration = Duration::from_secs(1);

/// How much of a lost host's logs goes to a sink that cannot deduplicate. The host's own cursors are unknown.
const LOST_HOST_WINDOW: UnixNanos = 30_000_000_000;

struct Tracked {
    cursor: Cursor,
    is_queued: bool,
    /// Open entries that end below this offset have waited long enough.
    close_before: u64,
}

struct Revisit {
    at: Instant,
    id: StreamId,
    close_before: u64,
}

pub(super) struct Tracker {
    config: raftsman_config::LogSink,
    continuation: Option<Regex>,
    sink: Arc<dyn LogSink>,
    reader: Arc<dyn LogReader>,
    lost_hosts: LostHosts,
    streams: HashMap<StreamId, Tracked>,
    /// The streams with unread records. They take turns, so a busy one cannot starve the others.
    queue: VecDeque<StreamId>,
    /// Ordered by time.
    revisits: VecDeque<Revisit>,
    /// Records that were gone before they were read, since the last [`Self::take_dropped`].
    dropped: u64,
}

impl Tracker {
    pub fn new(
        config: raftsman_config::LogSink,
        sink: Arc<dyn LogSink>,
        reader: Arc<dyn LogReader>,
        mut cursors: HashMap<StreamId, Cursor>,
    ) -> Result<Self, SinkError> {
        let continuation = config.multiline.as_deref().map(Regex::new).transpose();
        let continuation = continuation.map_err(SettingsError::Multiline)?;

        // What retention removed before the sink was configured does not count as dropped.
        for stream in reader.streams() {
            if stream.is_origin && accepts(&config, &stream) {
                cursors
                    .entry(stream.info.id.clone())
                    .or_insert_with(|| cursor_at(stream.extent.first_offset, stream.is_origin));
            }
        }

        let streams = cursors.into_iter().map(|(id, cursor)| (id, Tracked::new(cursor))).collect();
        let mut tracker = Self {
            config,
            continuation,
            sink,
            reader,
            lost_hosts: LostHosts::new(),
            streams,
            queue: VecDeque::new(),
            revisits: VecDeque::new(),
            dropped: 0,
        };

        tracker.rescan();
        Ok(tracker)
    }

    pub fn cursors(&self) -> Vec<(StreamId, Cursor)> {
        self.streams.iter().map(|(id, tracked)| (id.clone(), tracked.cursor)).collect()
    }

    pub fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.dropped)
    }

    /// The number of unread records.
    pub fn pending(&self) -> u64 {
        let queued = self.queue.iter().filter_map(|id| self.streams.get(id));
        queued.fold(0, |sum, tracked| sum.saturating_add(tracked.cursor.end.saturating_sub(tracked.cursor.next)))
    }

    /// When [`Self::next_batch`] has something to do; `None` at rest.
    pub fn due(&self, now: Instant) -> Option<Instant> {
        if self.queue.is_empty() { self.revisits.front().map(|revisit| revisit.at) } else { Some(now) }
    }

    pub fn set_lost_hosts(&mut self, hosts: LostHosts) {
        self.lost_hosts = hosts;
        self.rescan();
    }

    /// Compares all cursors with the store.
    pub fn rescan(&mut self) {
        let streams = self.reader.streams();
        let present: HashSet<&StreamId> = streams.iter().map(|stream| &stream.info.id).collect();
        let removed: Vec<StreamId> = self.streams.keys().filter(|id| !present.contains(id)).cloned().collect();
        for id in &removed {
            self.remove(id);
        }

        for stream in &streams {
            self.update(stream);
        }

        if !self.sink.deduplicates() {
            self.skip_old_copies(&streams);
        }
    }

    /// Compares one cursor with the store.
    pub fn refresh(&mut self, id: &StreamId) {
        match self.reader.stream(id) {
            Some(stream) => self.update(&stream),
            None => self.remove(id),
        }
    }

    fn remove(&mut self, id: &StreamId) {
        if let Some(Tracked { cursor, .. }) = self.streams.remove(id)
            && cursor.is_origin
        {
            self.dropped += cursor.end.saturating_sub(cursor.next);
        }
    }

    fn is_responsible_for(&self, stream: &StoredStream) -> bool {
        stream.is_origin || self.lost_hosts.contains(&stream.info.id.host)
    }

    fn update(&mut self, stream: &StoredStream) {
        let id = &stream.info.id;
        let extent = stream.extent;

        if !accepts(&self.config, stream) {
            self.streams.remove(id);
            return;
        }
        if !self.is_responsible_for(stream) {
            return;
        }

        let tracked = self.streams.entry(id.clone()).or_insert_with(|| Tracked::new(cursor_at(0, stream.is_origin)));
        let cursor = &mut tracked.cursor;
        if extent.end_offset > 0 && cursor.next > extent.end_offset {
            // A power loss took the end of the stream, so its offsets will be used again.
            *cursor = cursor_at(extent.end_offset, stream.is_origin);
        }

        if cursor.next < extent.first_offset {
            if stream.is_origin {
                self.dropped += extent.first_offset - cursor.next;
            }
            cursor.next = extent.first_offset;
        }

        cursor.end = extent.end_offset;
        if cursor.next < cursor.end {
            self.enqueue(id);
        }
    }

    /// Moves the cursors of each lost host's copies to [`LOST_HOST_WINDOW`] before that host's last record.
    fn skip_old_copies(&mut self, streams: &[StoredStream]) {
        for host in &self.lost_hosts {
            let copies = || streams.iter().filter(|stream| !stream.is_origin && stream.info.id.host == *host);
            let Some(newest) = copies().map(|stream| stream.extent.max_time).max() else { continue };
            let since = newest.saturating_sub(LOST_HOST_WINDOW);

            for stream in copies() {
                if let Some(Tracked { cursor, .. }) = self.streams.get_mut(&stream.info.id) {
                    let blocks = self.reader.blocks(&stream.info.id, cursor.next);
                    let first_recent = blocks.iter().find(|block| block.max_time >= since);
                    cursor.next = cursor.next.max(first_recent.map_or(cursor.end, |block| block.first_offset));
                }
            }
        }
    }

    fn enqueue(&mut self, id: &StreamId) {
        if let Some(tracked) = self.streams.get_mut(id)
            && !tracked.is_queued
        {
            tracked.is_queued = true;
            self.queue.push_back(id.clone());
        }
    }

    /// Reads from the store, which blocks. The batch may be empty.
    pub fn next_batch(&mut self, now: Instant) -> Batch {
        while self.revisits.front().is_some_and(|revisit| revisit.at <= now) {
            if let Some(Revisit { id, close_before, .. }) = self.revisits.pop_front()
                && let Some(tracked) = self.streams.get_mut(&id)
                && tracked.cursor.next < tracked.cursor.end
            {
                tracked.close_before = tracked.close_before.max(close_before);
                self.enqueue(&id);
            }
        }

        let mut batch = Batch::default();
        while batch.bytes() < BATCH_BYTES {
            let Some(id) = self.queue.pop_front() else { break };
            if let Some(tracked) = self.streams.get_mut(&id) {
                tracked.is_queued = false;
            }
            match self.reader.stream(&id) {
                Some(stream) if self.is_responsible_for(&stream) => {
                    let group = self.read(&stream, BATCH_BYTES - batch.bytes(), now);
                    batch.add(group);
                }
                Some(_) => {}
                None => self.remove(&id),
            }
        }

        batch
    }

    /// Encodes about `budget` bytes of a stream, and advances its cursor.
    fn read(&mut self, stream: &StoredStream, budget: usize, now: Instant) -> Group {
        let id = &stream.info.id;
        let Some(tracked) = self.streams.get_mut(id) else { return Group::default() };

        let mut encoder = self.sink.encoder(&stream.info);
        let mut group = Group::new(encoder.header());
        let continuation = self.continuation.as_ref().filter(|_| matches!(stream.info.source, Source::Container(_)));
        let mut joiner = Joiner::new(continuation, tracked.cursor.emitted);

        let mut position = tracked.cursor.next;
        let mut missing = 0;
        let mut has_failed = false;

        for block in self.reader.blocks(id, position) {
            let offset = position.max(block.first_offset);
            let result = self.reader.read_block(id, offset, &mut |record: Record<'_>| {
                if record.offset < position {
                    return ControlFlow::Continue(());
                }

                let mut emit = |entry: Entry<'_>| group.push(|out| encoder.encode(&entry, out));
                if record.offset > position {
                    missing += record.offset - position;
                    joiner.close_before(u64::MAX, &mut emit);
                }

                position = record.offset.saturating_add(1);
                joiner.push(record, &mut emit);
                if group.body.len() < budget { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });

            // A corrupt or removed block is counted as a gap. Other errors, such as a lack of file descriptors, pass.
            has_failed = result
                .is_err_and(|error| !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof));
            if has_failed || group.body.len() >= budget {
                break;
            }
        }

        let is_full = group.body.len() >= budget;
        if !is_full && !has_failed {
            let offset = if stream.is_closed { u64::MAX } else { tracked.close_before };
            joiner.close_before(offset, &mut |entry: Entry<'_>| group.push(|out| encoder.encode(&entry, out)));
        }

        let open_offset = joiner.open_offset();
        tracked.cursor.next = open_offset.unwrap_or(position);
        tracked.cursor.emitted = joiner.emitted();
        tracked.cursor.end = tracked.cursor.end.max(position);
        if stream.is_origin {
            self.dropped += missing;
        }

        if is_full {
            self.enqueue(id);
        } else if has_failed || open_offset.is_some() {
            self.revisits.push_back(Revisit { at: now + REVISIT_DELAY, id: id.clone(), close_before: position });
        }

        group
    }
}

impl Tracked {
    fn new(cursor: Cursor) -> Self {
        Self { cursor, is_queued: false, close_before: 0 }
    }
}

fn cursor_at(offset: u64, is_origin: bool) -> Cursor {
    Cursor { next: offset, emitted: [offset; 2], end: offset, is_origin }
}

fn accepts(config: &raftsman_config::LogSink, stream: &StoredStream) -> bool {
    match &stream.info.source {
        Source::Container(source) => config.accepts(LogSourceKind::Containers, Some(&source.namespace.name)),
        Source::Events(namespace) => config.accepts(LogSourceKind::Events, Some(&namespace.name)),
        Source::Host => config.accepts(LogSourceKind::Hosts, None),
    }
}
