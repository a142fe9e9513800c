//! Parsers for Go-style duration flags: `30s`, `1h30m`, `0`.

use std::time::Duration;

/// Parses a duration.
///
/// # Errors
/// Fails on invalid input, including a number without a unit.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    raftsman_apimachinery::duration::parse(text)
        .ok_or_else(|| format!("{text:?}: expected a duration such as 10s, 2m or 1h30m"))
}

/// Like [`parse_duration`], but a bare number means seconds, as for kubectl's `--request-timeout`.
///
/// # Errors
/// Fails if `text` is neither a number nor a duration.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).or_else(|_| parse_duration(text))
}

/// Like [`parse_duration`], but may begin with days, as in `1d12h`.
///
/// # Errors
/// Fails on invalid input.
pub fn parse_days(text: &str) -> Result<Duration, &'static str> {
    let with_days = || {
        let (days, rest) = text.split_once('d')?;
        let days = Duration::try_from_secs_f64(days.parse::<f64>().ok()? * 86_400.0).ok()?;
        if rest.is_empty() { Some(days) } else { days.checked_add(parse_duration(rest).ok()?) }
    };

    parse_duration(text).ok().or_else(with_days).ok_or("expected a duration such as 10s, 1h30m or 2d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_durations() {
        for (text, millis) in
            [("10s", 10_000), ("2m", 120_000), ("1h30m", 5_400_000), ("500ms", 500), ("0", 0), ("0s", 0)]
        {
            assert_eq!(parse_duration(text).unwrap(), Duration::from_millis(millis), "{text}");
        }
        for text in ["", "10", "s", "3d", "-1s", "1.2.3s", "1e400s"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        assert_eq!(parse_timeout("10").unwrap(), Duration::from_secs(10));
        assert_eq!(parse_timeout("1m").unwrap(), Duration::from_secs(60));
        assert!(parse_timeout("soon").is_err());
    }
}
