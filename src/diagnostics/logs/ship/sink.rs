//! The interface that a destination implements.

use super::batch::Batch;
use super::error::SinkError;
use super::joiner::Entry;
use crate::model::{StreamInfo, UnixNanos};
use async_trait::async_trait;
use jiff::Timestamp;
use std::borrow::Cow;
use std::fmt::Write as _;

const NANOS_PER_SECOND: UnixNanos = 1_000_000_000;

#[async_trait]
pub(super) trait LogSink: Send + Sync {
    /// Whether the destination discards entries that it already has.
    fn deduplicates(&self) -> bool {
        false
    }

    fn encoder(&self, stream: &StreamInfo) -> Box<dyn Encoder>;

    /// Makes one attempt to deliver the batch.
    async fn send(&self, batch: &Batch) -> Result<Receipt, SinkError>;
}

/// Encodes the entries of one stream.
pub(super) trait Encoder {
    /// The data that a request includes once for all entries of the stream.
    fn header(&self) -> Vec<u8> {
        Vec::new()
    }

    fn encode(&mut self, entry: &Entry<'_>, out: &mut Vec<u8>);
}

/// The result for a batch's entries. Those that it does not mention were delivered.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Receipt {
    /// The positions of the entries to send again, ascending.
    pub retry: Vec<usize>,
    /// The number of entries that the destination will never accept.
    pub rejected: usize,
    /// Why entries failed. `None` with `retry` means that the cause is already fixed.
    pub reason: Option<String>,
}

/// The text with invalid UTF-8 replaced. `from_utf8` is much faster than `from_utf8_lossy` on valid text.
pub(super) fn valid_text(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// Formats times as RFC 3339. Consecutive lines mostly share their second, whose text is kept.
#[derive(Default)]
pub(super) struct TimeFormatter {
    second: Option<i64>,
    text: String,
}

impl TimeFormatter {
    /// Truncates to `decimals`, from 1 to 9. A time before 1970, which destinations reject, becomes the epoch.
    pub fn format(&mut self, time: UnixNanos, decimals: usize) -> &str {
        const SECOND_LENGTH: usize = "2026-01-02T15:04:05".len();

        let time = time.max(0);
        let second = time / NANOS_PER_SECOND;
        if self.second != Some(second) {
            self.second = Some(second);
            self.text = Timestamp::from_second(second).unwrap_or(Timestamp::UNIX_EPOCH).to_string();
        }

        self.text.truncate(SECOND_LENGTH);
        // Writing to a `String` cannot fail.
        let _ = write!(self.text, ".{:09}", time % NANOS_PER_SECOND);
        self.text.truncate(SECOND_LENGTH + 1 + decimals);
        self.text.push('Z');

        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_formatted_in_any_order() {
        let mut formatter = TimeFormatter::default();

        for (time, decimals, expected) in [
            (86_400_000_000_007, 9, "1970-01-02T00:00:00.000000007Z"),
            (86_400_999_999_999, 6, "1970-01-02T00:00:00.999999Z"),
            (-1, 6, "1970-01-01T00:00:00.000000Z"),
            (i64::MAX, 9, "2262-04-11T23:47:16.854775807Z"),
        ] {
            assert_eq!(formatter.format(time, decimals), expected);
        }
    }
}
