//! Joins the records of a stream into lines.
//!
//! A line that stays open across two multiples of [`CUT_INTERVAL`] records is cut at the second. That bounds its size,
//! and makes the lines independent of where reading began, once [`LOOKBEHIND`] records were read. Hosts can therefore
//! read any range of a stream, in either direction, and agree on its lines.
//!
//! Only a full record is continued. A shorter partial one is what a container wrote last, without a newline.

use crate::model::{Channel, Record, UnixNanos};
use crate::store::MAX_TEXT_BYTES;
use raftsman_proto::v1::FoundLogLine;

const CUT_INTERVAL: u64 = 32;
/// The most records that one line spans.
pub(super) const MAX_SPAN: u64 = 2 * CUT_INTERVAL;
pub(super) const LOOKBEHIND: u64 = 2 * MAX_SPAN;

pub(super) fn channel(is_stderr: bool) -> Channel {
    if is_stderr { Channel::Stderr } else { Channel::Stdout }
}

/// [`FoundLogLine`] describes the fields.
pub(super) struct LineRef<'a> {
    pub(super) offset: u64,
    pub(super) position: u64,
    pub(super) time: UnixNanos,
    pub(super) stderr: bool,
    pub(super) partial: bool,
    pub(super) text: &'a [u8],
}

impl LineRef<'_> {
    pub(super) fn to_match(&self) -> FoundLogLine {
        let Self { offset, position, time, stderr, partial, text } = *self;
        FoundLogLine { range: 0, offset, position, time, stderr, partial, context: false, text: text.to_vec().into() }
    }

    /// A line that is shown only because it is near a match.
    pub(super) fn to_context(&self) -> FoundLogLine {
        FoundLogLine { context: true, ..self.to_match() }
    }
}

#[derive(Default)]
pub(super) struct Joiner {
    /// Standard output, then standard error.
    channels: [OpenLine; 2],
}

#[derive(Default)]
struct OpenLine {
    /// The offset and time of the first record.
    start: Option<(u64, UnixNanos)>,
    text: Vec<u8>,
    /// The channel's last record in this interval is partial.
    is_open: bool,
    /// The same for the previous interval, unless that line has ended since.
    was_open: bool,
}

impl OpenLine {
    fn flush(&mut self, position: u64, stderr: bool, partial: bool, emit: &mut impl FnMut(LineRef<'_>)) {
        if let Some((offset, time)) = self.start.take() {
            emit(LineRef { offset, position, time, stderr, partial, text: &self.text });
            self.text.clear();
        }
    }

    /// Emits the text so far as a partial line.
    fn cut(&mut self, position: u64, stderr: bool, emit: &mut impl FnMut(LineRef<'_>)) {
        let partial = true;
        self.flush(position, stderr, partial, emit);
    }
}

impl Joiner {
    pub(super) fn push(&mut self, record: Record<'_>, emit: &mut impl FnMut(LineRef<'_>)) {
        let Record { offset, time, channel, partial, text } = record;
        let stderr = channel == Channel::Stderr;
        let line = &mut self.channels[usize::from(stderr)];

        let continues = partial && text.len() >= MAX_TEXT_BYTES;
        if continues || line.start.is_some() {
            line.start = line.start.or(Some((offset, time)));
            line.text.extend_from_slice(text);
            if !continues {
                line.flush(offset, stderr, partial, emit);
            }
        } else {
            emit(LineRef { offset, position: offset, time, stderr, partial, text });
        }

        line.is_open = continues;
        line.was_open &= continues;
        if offset % CUT_INTERVAL == CUT_INTERVAL - 1 {
            for (line, stderr) in self.channels.iter_mut().zip([false, true]) {
                if line.was_open {
                    line.cut(offset, stderr, emit);
                }
                line.was_open = std::mem::take(&mut line.is_open);
            }
        }
    }

    /// Emits the unterminated lines of a closed stream, whose last record is at `position`.
    pub(super) fn finish(&mut self, position: u64, emit: &mut impl FnMut(LineRef<'_>)) {
        for (line, stderr) in self.channels.iter_mut().zip([false, true]) {
            line.cut(position, stderr, emit);
        }
    }
}
