//! Parsers for Go-style duration flags: `30s`, `1h30m`, `0`.

use std::time::Duration;

/// Parses a duration.
///
/// # Errors
/// Fails on invalid input, including a number without a unit.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    raftsman_api::duration::parse(text).ok_or_else(|| format!("{text:?}: write a duration like 10s, 2m or 1h30m"))
}

/// Like [`parse_duration`], but a bare number means seconds, as for kubectl's `--request-timeout`.
///
/// # Errors
/// Fails if `text` is neither a number nor a duration.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).or_else(|_| parse_duration(text))
}
