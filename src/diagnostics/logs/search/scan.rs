//! Reads ranges of several streams on one host, merged by time, in bounded memory. Blocking.

use super::matcher::Matcher;
use super::order::{Order, SortKey};
use super::prefilter::{Prefilter, Search};
use super::query::{Query, QueryError};
use super::window::{Criteria, blocks_in, footprint};
use crate::model::{BlockInfo, LogReader, StoredStream, StreamId};
use raftsman_proto::v1::{FoundLogLine, LogLineBatch, ReadLogLinesRequest};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The lines that wait for their turn, shared among the ranges.
const BUFFER_BYTES: usize = 4 << 20;
const MIN_WINDOW_BYTES: usize = 16 << 10;
/// A window takes whole blocks until it has this many records.
const WINDOW_RECORDS: u64 = 2048;
const BATCH_BYTES: usize = 64 << 10;
/// A batch ends after this long even if it is empty, which shows progress and lets other searches run.
const BATCH_DURATION: Duration = Duration::from_millis(100);

/// Admits the newest matches, and then the context of the oldest of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Quota {
    matches: u64,
    context: usize,
}

impl Quota {
    pub(super) fn new(matches: Option<u64>, context: usize) -> Self {
        Self { matches: matches.unwrap_or(u64::MAX), context: if matches == Some(0) { 0 } else { context } }
    }

    pub(super) fn admit(&mut self, is_context: bool) -> bool {
        if self.matches > 0 {
            self.matches -= u64::from(!is_context);
            return true;
        }
        let is_admitted = is_context && self.context > 0;
        self.context = if is_admitted { self.context - 1 } else { 0 };
        is_admitted
    }

    fn is_exhausted(&self) -> bool {
        self.matches == 0 && self.context == 0
    }
}

pub(super) struct Scan {
    reader: Arc<dyn LogReader>,
    query: Query,
    criteria: Criteria,
    buckets: usize,
    cursors: Vec<Cursor>,
    queue: BinaryHeap<Reverse<(SortKey, usize)>>,
    /// One more than `limit`, which tells the master that the results are truncated.
    limit: Quota,
}

struct Cursor {
    /// The index of its range in the request.
    range: u32,
    stream: StoredStream,
    blocks: Vec<BlockInfo>,
    unread: Range<u64>,
    /// In the order in which they are returned.
    lines: VecDeque<FoundLogLine>,
    tail: Quota,
    prefilter: Prefilter,
}

impl Scan {
    pub(super) fn new(reader: Arc<dyn LogReader>, request: &ReadLogLinesRequest) -> Result<Self, QueryError> {
        let query = Query::decode(&request.query)?;
        let criteria = Criteria {
            matcher: Matcher::new(&query)?,
            context: query.context,
            order: query.order(),
            max_bytes: (BUFFER_BYTES / request.ranges.len().max(1)).max(MIN_WINDOW_BYTES),
        };

        let mut cursors = Vec::new();
        for (wanted, range) in request.ranges.iter().zip(0..) {
            let id = StreamId { host: wanted.host.as_str().into(), key: wanted.key.as_str().into() };
            // Retention may have removed the stream since it was listed.
            let Some(stream) = reader.stream(&id) else { continue };

            let unread = wanted.start..wanted.end;
            let surroundings = criteria.surroundings(&unread);
            let blocks = blocks_in(&reader.blocks(&id, surroundings.start), &surroundings).to_vec();
            let tail = Quota::new(query.tail, query.context);
            let lines = VecDeque::new();
            let prefilter = Prefilter::default();
            cursors.push(Cursor { range, stream, blocks, unread, lines, tail, prefilter });
        }

        let keys = cursors.iter().map(|cursor| cursor.key(criteria.order));
        let queue = keys.enumerate().filter_map(|(index, key)| Some(Reverse((key?, index)))).collect();
        let limit = Quota::new(query.limit.map(|limit| limit.saturating_add(1)), 0);
        Ok(Self { reader, query, criteria, buckets: request.buckets as usize, cursors, queue, limit })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.queue.is_empty() || self.limit.is_exhausted()
    }

    pub(super) fn next_batch(&mut self) -> LogLineBatch {
        let mut batch = LogLineBatch { counts: vec![0; self.buckets], reads_logfmt: true, ..LogLineBatch::default() };
        let start = Instant::now();
        let mut bytes = 0;
        while bytes < BATCH_BYTES && !self.limit.is_exhausted() {
            let Some(Reverse((_, index))) = self.queue.pop() else { break };
            let cursor = &mut self.cursors[index];
            let needs_window = cursor.lines.is_empty();

            if let Some(line) = cursor.lines.pop_front() {
                if self.buckets > 0 {
                    if let Some(bucket) = self.query.bucket(line.time, self.buckets) {
                        batch.counts[bucket] += 1;
                    }
                } else if cursor.tail.admit(line.context) && self.limit.admit(line.context) {
                    bytes += footprint(&line);
                    batch.lines.push(FoundLogLine { range: cursor.range, ..line });
                }
            } else if let Err(error) = cursor.read_window(&*self.reader, &self.criteria) {
                let warning = format!("skipped unreadable records of stream {}: {error}", cursor.stream.info.id.key);
                bytes += warning.len();
                batch.warnings.push(warning);
            }

            match cursor.key(self.criteria.order) {
                Some(key) => self.queue.push(Reverse((key, index))),
                None => cursor.lines = VecDeque::new(),
            }
            if needs_window && start.elapsed() >= BATCH_DURATION {
                break;
            }
        }

        batch
    }
}

impl Cursor {
    /// The key of the next line or, before it is read, the bound that its block gives. `None` at the end.
    fn key(&self, order: Order) -> Option<SortKey> {
        if self.tail.is_exhausted() {
            return None;
        }
        if let Some(line) = self.lines.front() {
            return Some(order.sort_key(line.time, line.position));
        }
        if self.unread.is_empty() {
            return None;
        }

        let blocks = blocks_in(&self.blocks, &self.unread);
        match order {
            Order::OldestFirst => blocks.first().map(|block| order.sort_key(block.min_time, self.unread.start)),
            Order::NewestFirst => blocks.last().map(|block| order.sort_key(block.max_time, self.unread.end - 1)),
        }
    }

    fn next_window(&self, order: Order) -> Range<u64> {
        let Range { start, end } = self.unread;
        let blocks = blocks_in(&self.blocks, &self.unread);
        if order == Order::NewestFirst {
            let mut starts = blocks.iter().rev().map(|block| block.first_offset);
            starts.find(|first| end - first >= WINDOW_RECORDS).map_or(start, |first| first.max(start))..end
        } else {
            let mut ends = blocks.iter().map(|block| block.end_offset);
            start..ends.find(|last| last - start >= WINDOW_RECORDS).map_or(end, |last| last.min(end))
        }
    }

    /// Advances past one window, also if it cannot be read.
    fn read_window(&mut self, reader: &dyn LogReader, criteria: &Criteria) -> io::Result<()> {
        let mut range = self.next_window(criteria.order);
        // The window may hold the context of a match beside it.
        let surroundings = criteria.surroundings(&range);
        let mut result = Ok(());

        let stream = &self.stream.info.id;
        let order = criteria.order;
        let search =
            criteria.matcher.needle().map(|needle| Search { reader, stream, blocks: &self.blocks, needle, order });

        if search.is_none_or(|search| self.prefilter.may_contain(&search, &surroundings)) {
            result = criteria.read(reader, &self.stream, &self.blocks, range.clone()).map(|window| {
                self.lines = window.lines;
                range = window.covered;
            });
        }

        if criteria.order == Order::NewestFirst {
            self.lines.make_contiguous().reverse();
            self.unread.end = range.start;
        } else {
            self.unread.start = range.end;
        }

        result
    }
}
