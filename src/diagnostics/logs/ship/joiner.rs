//! Joins the parts of long lines, and the lines of stack traces, into entries.

use crate::model::{Channel, Record, UnixNanos};
use regex::bytes::Regex;

/// Longer text is split into several entries. Loki rejects lines over 256 KB by default.
pub(super) const MAX_ENTRY_BYTES: usize = 128 << 10;

/// The most records that an entry spans, those of the other channel included. Bounds how much is read twice.
const MAX_ENTRY_SPAN: u64 = 1_000;

/// A line that comes later than this after its predecessor is never a continuation.
const MAX_CONTINUATION_DELAY: UnixNanos = 1_000_000_000;

/// The unit that a sink stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub offset: u64,
    pub last_offset: u64,
    pub time: UnixNanos,
    pub channel: Channel,
    /// The line continues in the next entry of the same channel.
    pub partial: bool,
    pub text: &'a [u8],
}

/// An entry that a later record may extend.
struct OpenEntry {
    offset: u64,
    last_offset: u64,
    time: UnixNanos,
    last_time: UnixNanos,
    channel: Channel,
    partial: bool,
    text: Vec<u8>,
}

/// Lives for one pass over a stream. Open entries are read again in the next pass, so idle streams hold no text.
pub(super) struct Joiner<'a> {
    continuation: Option<&'a Regex>,
    /// By channel.
    open: [Option<OpenEntry>; 2],
    /// By channel: the records below this offset were emitted.
    emitted: [u64; 2],
}

impl<'a> Joiner<'a> {
    pub fn new(continuation: Option<&'a Regex>, emitted: [u64; 2]) -> Self {
        Self { continuation, open: [None, None], emitted }
    }

    pub fn emitted(&self) -> [u64; 2] {
        self.emitted
    }

    /// The offset of the oldest open entry.
    pub fn open_offset(&self) -> Option<u64> {
        self.open.iter().flatten().map(|open| open.offset).min()
    }

    pub fn push(&mut self, record: Record<'_>, emit: &mut dyn FnMut(Entry<'_>)) {
        let Record { offset, time, channel, partial, text } = record;
        let slot = usize::from(channel == Channel::Stderr);
        if offset < self.emitted[slot] {
            return;
        }

        self.close_if(|open| offset.saturating_sub(open.offset) >= MAX_ENTRY_SPAN, emit);

        let continuation = self.continuation;
        if let Some(open) = &mut self.open[slot] {
            let is_recent = time.saturating_sub(open.last_time) <= MAX_CONTINUATION_DELAY;
            let continues = open.partial || (is_recent && continuation.is_some_and(|regex| regex.is_match(text)));
            if continues && open.text.len() + text.len() < MAX_ENTRY_BYTES {
                if !open.partial {
                    open.text.push(b'\n');
                }
                open.text.extend_from_slice(text);
                open.last_offset = offset;
                open.last_time = time;
                open.partial = partial;

                if !partial && continuation.is_none() {
                    self.close(slot, emit);
                }
                return;
            }
            self.close(slot, emit);
        }

        if partial || continuation.is_some() {
            let text = text.to_vec();
            self.open[slot] =
                Some(OpenEntry { offset, last_offset: offset, time, last_time: time, channel, partial, text });
        } else {
            self.emitted[slot] = offset.saturating_add(1);
            emit(Entry { offset, last_offset: offset, time, channel, partial, text });
        }
    }

    /// Emits the open entries whose last record is below `offset`.
    pub fn close_before(&mut self, offset: u64, emit: &mut dyn FnMut(Entry<'_>)) {
        self.close_if(|open| open.last_offset < offset, emit);
    }

    fn close_if(&mut self, is_due: impl Fn(&OpenEntry) -> bool, emit: &mut dyn FnMut(Entry<'_>)) {
        for slot in [0, 1] {
            if self.open[slot].as_ref().is_some_and(&is_due) {
                self.close(slot, emit);
            }
        }
    }

    fn close(&mut self, slot: usize, emit: &mut dyn FnMut(Entry<'_>)) {
        if let Some(OpenEntry { offset, last_offset, time, channel, partial, text, .. }) = self.open[slot].take() {
            self.emitted[slot] = last_offset.saturating_add(1);
            emit(Entry { offset, last_offset, time, channel, partial, text: &text });
        }
    }
}
