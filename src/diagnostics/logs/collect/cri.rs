//! Parses CRI log lines, `<RFC 3339 time> <stream> <F|P> <text>`.
//!
//! Mirrors the parser in Kubernetes' `staging/src/k8s.io/cri-client/pkg/logs/logs.go`.

use crate::model::{Channel, UnixNanos};
use crate::store::{Batch, LineHeader};

/// `2026-01-01T00:00:00.000000000Z`: the supervisor always writes nine digits.
pub(super) const TIME_BYTES: usize = 30;
/// Up to and including the decimal point.
const SECOND_BYTES: usize = 20;
const PREFIX_BYTES: usize = TIME_BYTES + " stdout F ".len();
/// Bounds the size of a batch of very short lines.
const MAX_LINES: usize = 16 << 10;

pub(super) fn parse_time(bytes: &[u8]) -> Option<UnixNanos> {
    let time: jiff::Timestamp = std::str::from_utf8(bytes).ok()?.parse().ok()?;
    time.as_nanosecond().try_into().ok()
}

/// The time of `prefix` if it is in the same second as an earlier prefix, whose time is known. Much faster than parsing.
fn time_in_same_second(prefix: &[u8], (earlier, time): (&[u8], UnixNanos)) -> Option<UnixNanos> {
    let nanos = |prefix: &[u8]| {
        let mut digits = prefix.get(SECOND_BYTES..TIME_BYTES)?.strip_suffix(b"Z")?.iter();
        digits.try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + UnixNanos::from(digit - b'0')))
    };
    if prefix.get(..SECOND_BYTES) != earlier.get(..SECOND_BYTES) {
        return None;
    }
    time.checked_add(nanos(prefix)? - nanos(earlier)?)
}

fn parse_prefix(prefix: &[u8], earlier: Option<(&[u8], UnixNanos)>) -> Option<LineHeader> {
    let (time, rest) = prefix.split_at_checked(TIME_BYTES)?;
    let (channel, partial) = match rest {
        b" stdout F " => (Channel::Stdout, false),
        b" stdout P " => (Channel::Stdout, true),
        b" stderr F " => (Channel::Stderr, false),
        b" stderr P " => (Channel::Stderr, true),
        _ => return None,
    };

    let time = earlier.and_then(|earlier| time_in_same_second(prefix, earlier)).or_else(|| parse_time(time))?;
    Some(LineHeader { time, channel, partial })
}

/// Adds complete lines from the start of `bytes` to `batch`, and returns their length. A line in another format is kept
/// whole.
pub(super) fn parse(bytes: &[u8], batch: &mut Batch) -> usize {
    // The lines of one write share their prefix, so few timestamps are parsed.
    let mut known = None::<&[u8]>;
    let mut header = LineHeader { time: super::now(), channel: Channel::Stdout, partial: false };
    let mut start = 0;

    for end in memchr::memchr_iter(b'\n', bytes).take(MAX_LINES) {
        let line = &bytes[start..end];
        start = end + 1;

        let prefix = line.get(..PREFIX_BYTES);
        if prefix != known {
            let parsed = prefix.and_then(|prefix| parse_prefix(prefix, known.zip(Some(header.time))));
            known = parsed.and(prefix);
            header = parsed.unwrap_or(header);
        }

        match known {
            Some(_) => batch.push(header, &line[PREFIX_BYTES..]),
            None => batch.push(LineHeader { channel: Channel::Stdout, partial: false, ..header }, line),
        }
    }

    start
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn an_earlier_prefix_does_not_change_the_result(
            first in "[0-9]{9}",
            second in "0[01]\\.[0-9]{8}[0-9x][Zz0]",
        ) {
            let earlier = format!("2026-01-01T00:00:00.{first}Z stdout F ");
            let prefix = format!("2026-01-01T00:00:{second} stderr P ");
            let earlier = (earlier.as_bytes(), parse_prefix(earlier.as_bytes(), None).unwrap().time);
            proptest::prop_assert_eq!(parse_prefix(prefix.as_bytes(), Some(earlier)), parse_prefix(prefix.as_bytes(), None));
        }
    }
}
