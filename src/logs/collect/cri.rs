//! Parses CRI log lines, `<RFC 3339 time> <stream> <F|P> <text>`.

use crate::model::{Channel, UnixNanos};
use crate::store::Batch;

/// `2026-01-01T00:00:00.000000000Z`: the supervisor always writes nine digits.
pub(super) const TIME_BYTES: usize = 30;
const PREFIX_BYTES: usize = TIME_BYTES + " stdout F ".len();
/// Bounds the size of a batch of very short lines.
const MAX_LINES: usize = 16 << 10;

pub(super) fn parse_time(bytes: &[u8]) -> Option<UnixNanos> {
    let time: jiff::Timestamp = std::str::from_utf8(bytes).ok()?.parse().ok()?;
    time.as_nanosecond().try_into().ok()
}

fn parse_prefix(prefix: &[u8]) -> Option<(UnixNanos, Channel, bool)> {
    let (time, rest) = prefix.split_at_checked(TIME_BYTES)?;
    let (channel, partial) = match rest {
        b" stdout F " => (Channel::Stdout, false),
        b" stdout P " => (Channel::Stdout, true),
        b" stderr F " => (Channel::Stderr, false),
        b" stderr P " => (Channel::Stderr, true),
        _ => return None,
    };
    Some((parse_time(time)?, channel, partial))
}

/// Adds complete lines from the start of `bytes` to `batch`, and returns their length. A line in another format is kept
/// whole.
pub(super) fn parse(bytes: &[u8], batch: &mut Batch) -> usize {
    // The lines of one write share their prefix, so few timestamps are parsed.
    let (mut known, mut fields) = (None, (super::now(), Channel::Stdout, false));
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', bytes).take(MAX_LINES) {
        let line = &bytes[start..end];
        start = end + 1;
        let prefix = line.get(..PREFIX_BYTES);
        if prefix != known {
            let parsed = prefix.and_then(parse_prefix);
            (known, fields) = (parsed.and(prefix), parsed.unwrap_or(fields));
        }
        match known {
            Some(_) => batch.push(fields.0, fields.1, fields.2, &line[PREFIX_BYTES..]),
            None => batch.push(fields.0, Channel::Stdout, false, line),
        }
    }
    start
}
