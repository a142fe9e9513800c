//! Finds the matches, and their context, in one range of one stream. Keeps no state between ranges.

use super::lines::{Joiner, LOOKBEHIND, LineRef, MAX_SPAN, channel};
use super::matcher::Matcher;
use super::order::Order;
use crate::model::{BlockInfo, LogReader, StoredStream};
use raftsman_proto::v1::FoundLogLine;
use std::collections::VecDeque;
use std::io;
use std::ops::{ControlFlow, Range};

/// Search criteria shared by all ranges of one request.
pub(super) struct Criteria {
    pub(super) matcher: Matcher,
    pub(super) context: usize,
    pub(super) order: Order,
    /// A window shrinks once its lines take this much memory.
    pub(super) max_bytes: usize,
}

pub(super) struct Window {
    /// Oldest first.
    pub(super) lines: VecDeque<FoundLogLine>,
    /// The requested range, or the part of it that is read first if the lines of the whole are too large.
    pub(super) covered: Range<u64>,
}

/// The memory that a line takes.
pub(super) fn footprint(line: &FoundLogLine) -> usize {
    size_of::<FoundLogLine>() + line.text.len()
}

/// The blocks that have records in `range`.
pub(super) fn blocks_in<'a>(blocks: &'a [BlockInfo], range: &Range<u64>) -> &'a [BlockInfo] {
    let rest = &blocks[blocks.partition_point(|block| block.end_offset <= range.start)..];
    &rest[..rest.partition_point(|block| block.first_offset < range.end)]
}

impl Criteria {
    /// The records that decide which lines of `range` are returned.
    pub(super) fn surroundings(&self, range: &Range<u64>) -> Range<u64> {
        let context = self.context as u64;
        let lookahead = if context == 0 { 0 } else { context + MAX_SPAN };
        range.start.saturating_sub(context + LOOKBEHIND)..range.end.saturating_add(lookahead)
    }

    /// Returns the lines that end in `range`.
    pub(super) fn read(
        &self,
        reader: &dyn LogReader,
        stream: &StoredStream,
        blocks: &[BlockInfo],
        range: Range<u64>,
    ) -> io::Result<Window> {
        let surroundings = self.surroundings(&range);
        let window = Window { lines: VecDeque::new(), covered: range };
        let mut collector = Collector { criteria: self, window, bytes: 0, before: VecDeque::new(), after: 0 };
        let mut joiner = Joiner::default();

        let mut next = surroundings.start;
        let mut end = surroundings.end;
        for block in blocks_in(blocks, &surroundings) {
            let from = next.max(block.first_offset);
            if from >= end.min(block.end_offset) {
                continue;
            }

            reader.read_block(&stream.info.id, from, &mut |record| {
                if record.offset >= end {
                    return ControlFlow::Break(());
                }
                if record.offset >= next {
                    next = record.offset + 1;
                    joiner.push(record, &mut |line: LineRef<'_>| collector.push(&line));
                    end = self.surroundings(&collector.window.covered).end;
                }
                ControlFlow::Continue(())
            })?;
        }

        if stream.is_closed && next == stream.extent.end_offset {
            joiner.finish(next.saturating_sub(1), &mut |line: LineRef<'_>| collector.push(&line));
        }
        Ok(collector.window)
    }
}

struct Collector<'a> {
    criteria: &'a Criteria,
    window: Window,
    bytes: usize,
    /// The lines that become context if a match follows.
    before: VecDeque<FoundLogLine>,
    /// How many more lines are context of the last match.
    after: usize,
}

impl Collector<'_> {
    fn push(&mut self, line: &LineRef<'_>) {
        let context = self.criteria.context;
        if self.criteria.matcher.matches(line.offset, line.time, channel(line.stderr), line.text) {
            while let Some(earlier) = self.before.pop_front() {
                self.keep(earlier);
            }

            self.after = context;
            self.keep(line.to_match());
        } else if self.after > 0 {
            self.after -= 1;
            self.keep(line.to_context());
        } else if context > 0 {
            if self.before.len() == context {
                self.before.pop_front();
            }
            self.before.push_back(line.to_context());
        }
    }

    /// Lines of both channels can end at one position. They are kept or left out together.
    fn keep(&mut self, line: FoundLogLine) {
        let Window { lines, covered } = &mut self.window;
        let position = line.position;
        if !covered.contains(&position) {
            return;
        }

        self.bytes += footprint(&line);
        lines.push_back(line);

        if self.criteria.order == Order::OldestFirst {
            if self.bytes > self.criteria.max_bytes {
                covered.end = position + 1;
            }
            return;
        }

        while let Some(oldest) = lines.front() {
            let is_excess = self.bytes > self.criteria.max_bytes && oldest.position < position;
            if !is_excess && oldest.position >= covered.start {
                break;
            }
            covered.start = oldest.position + 1;
            self.bytes -= footprint(oldest);
            lines.pop_front();
        }
    }
}
