//! Kubernetes timestamps: RFC 3339 in UTC, with second or microsecond precision.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apimachinery/pkg/apis/meta/v1/time.go`
//! - `staging/src/k8s.io/apimachinery/pkg/apis/meta/v1/micro_time.go`

use jiff::Timestamp;
use std::time::SystemTime;

/// `2026-01-02T15:04:05Z` (`metav1.Time`).
pub fn format_seconds(at: Timestamp) -> String {
    // `Display` is faster, but writes negative years differently.
    if at.as_second() >= 0 { format!("{at:.0}") } else { at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string() }
}

/// `2026-01-02T15:04:05.000000Z` (`metav1.MicroTime`).
pub fn format_micros(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

/// Converts a system time. Out-of-range values become the Unix epoch.
pub fn from_system(at: SystemTime) -> Timestamp {
    Timestamp::try_from(at).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Parses an RFC 3339 timestamp.
pub fn parse(text: &str) -> Option<Timestamp> {
    text.parse().ok()
}

/// Like [`parse`], but only for what Go accepts: seconds and a `T` are required, and an offset has a colon.
pub fn parse_strict(text: &str) -> Option<Timestamp> {
    let has_seconds =
        matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', b'0'..=b'5', ..]);
    let has_offset = matches!(text.as_bytes(), [.., b'Z'] | [.., b'+' | b'-', _, _, b':', _, b'0'..=b'9']);

    parse(text).filter(|_| has_seconds && has_offset)
}

/// Whole seconds from `then` to `now`, both RFC 3339; negative if `then` is later.
pub fn elapsed(then: &str, now: &str) -> Option<i64> {
    Some(parse(now)?.duration_since(parse(then)?).as_secs())
}

/// Adds seconds to an RFC 3339 timestamp. The result has second precision.
pub fn add_seconds(now: &str, seconds: i64) -> Option<String> {
    let moved = parse(now)?.checked_add(jiff::SignedDuration::from_secs(seconds)).ok()?;
    Some(format_seconds(moved))
}

/// Whether `text` is a valid time in the form of [`format_seconds`]. Parsing turns a leap second into second 59.
pub fn is_canonical(text: &str) -> bool {
    matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', b'0'..=b'5', _, b'Z'])
        && parse(text).is_some()
}

#[cfg(test)]
mod tests {
    #[test]
    fn formats_match_upstream() {
        let at = super::parse("2026-01-02T15:04:05.1234567+01:00").unwrap();
        assert_eq!(super::format_seconds(at), "2026-01-02T14:04:05Z");
        for text in ["2026-12-31T23:59:59", "1970-01-01T00:00:00", "1969-12-31T23:59:59", "0001-01-01T00:00:00"] {
            assert_eq!(super::format_seconds(super::parse(&format!("{text}.999Z")).unwrap()), format!("{text}Z"));
        }
        assert_eq!(super::format_micros(at), "2026-01-02T14:04:05.123456Z");
        assert_eq!(super::elapsed("2026-01-02T15:04:05Z", "2026-01-02T15:05:06Z"), Some(61));
        assert_eq!(super::add_seconds("2026-01-02T15:04:05Z", -5).unwrap(), "2026-01-02T15:04:00Z");
    }

    #[test]
    fn canonical_times_are_those_that_formatting_leaves_unchanged() {
        for valid in ["2026-02-28T23:59:50Z", "0000-01-01T00:00:00Z"] {
            for index in 0..valid.len() {
                for replacement in ["0", "6", "9", "t", "z", " ", "-", ".", "", "0.5"] {
                    let mut text = valid.to_owned();
                    text.replace_range(index..=index, replacement);
                    let is_unchanged = super::parse(&text).is_some_and(|at| super::format_seconds(at) == text);
                    assert_eq!(super::is_canonical(&text), is_unchanged, "{text}");
                }
            }
        }
    }
}
