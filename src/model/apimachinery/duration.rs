//! Duration parsing, and age formatting as in `kubectl get`.
//!
//! Every syntax is a sequence of numbers with units. They differ in which signs, fractions and units they allow.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/duration/duration.go`.

use crate::time;
use std::time::Duration;

const SECOND: i128 = 1_000_000_000;
const MINUTE: i128 = 60 * SECOND;
const HOUR: i128 = 60 * MINUTE;
const DAY: i128 = 24 * HOUR;

/// Microseconds with the Greek letter mu (U+03BC) instead of the micro sign (U+00B5).
const GREEK_MICROSECONDS: &str = "\u{3bc}s";

/// The units of Go's `time.ParseDuration`, in nanoseconds.
const GO_UNITS: &[(&str, i128)] = &[
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    (GREEK_MICROSECONDS, 1_000),
    ("ms", 1_000_000),
    ("s", SECOND),
    ("m", MINUTE),
    ("h", HOUR),
];
/// Additional units of the schema format `duration`.
const SCHEMA_UNITS: &[(&str, i128)] = &[
    ("nano", 1),
    ("micro", 1_000),
    ("milli", 1_000_000),
    ("sec", SECOND),
    ("min", MINUTE),
    ("hr", HOUR),
    ("hour", HOUR),
    ("day", DAY),
    ("d", DAY),
    ("week", 7 * DAY),
    ("wk", 7 * DAY),
    ("w", 7 * DAY),
];
const INTERVAL_UNITS: &[(&str, i128)] = &[("d", DAY), ("h", HOUR), ("m", MINUTE), ("s", SECOND)];

/// Splits `1h30.5m` into `("1", "h")` and `("30.5", "m")`. A missing number or unit is empty.
fn terms(mut text: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    std::iter::from_fn(move || {
        if text.is_empty() {
            return None;
        }
        let (number, after) = text.split_at(text.find(|c: char| !is_numeric(c)).unwrap_or(text.len()));
        let (unit, rest) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        text = rest;
        Some((number, unit))
    })
}

fn unit_nanos(units: &[(&str, i128)], unit: &str) -> Option<i128> {
    units.iter().find(|(name, _)| *name == unit).map(|(_, nanos)| *nanos)
}

/// Multiplies a decimal number by a unit, truncating to whole nanoseconds.
fn to_nanos(number: &str, unit: i128) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') || whole.len() > 19 {
        return None;
    }
    let digits = fraction.get(..fraction.len().min(18))?;
    let parse = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<i128>().ok() };
    let tens = 10_i128.checked_pow(u32::try_from(digits.len()).ok()?)?;
    (parse(whole)? * unit).checked_add(parse(digits)? * unit / tens)
}

/// Parses `30s`, `1h30m`, `1.5h` or `0`. Any other number needs a unit.
///
/// Unlike [`parse_nanos`], it allows no sign, is not limited to 292 years, and rounds to the nearest nanosecond.
pub fn parse(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let mut seconds = 0_f64;
    for (index, (number, unit)) in terms(text).enumerate() {
        if unit == GREEK_MICROSECONDS || (index > 0 && number.starts_with('.')) {
            return None;
        }
        seconds += number.parse::<f64>().ok()? * (unit_nanos(GO_UNITS, unit)? as f64 / 1e9);
    }
    Duration::try_from_secs_f64(seconds).ok().filter(|_| !text.is_empty())
}

/// Parses Go's full syntax, such as `1h30m` or `-1.5s`, into nanoseconds.
pub fn parse_nanos(text: &str) -> Option<i64> {
    let (sign, text) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    if text == "0" {
        return Some(0);
    }
    let total = terms(text)
        .try_fold(0_i128, |total, (number, unit)| total.checked_add(to_nanos(number, unit_nanos(GO_UNITS, unit)?)?))?;
    i64::try_from(sign * total).ok().filter(|_| !text.is_empty())
}

/// Parses the schema format `duration`, which also allows `3 days`, into nanoseconds.
pub fn parse_schema_nanos(text: &str) -> Option<i64> {
    if let Some(nanos) = parse_nanos(text) {
        return Some(nanos);
    }

    let lookup = |unit: &str| unit_nanos(GO_UNITS, unit).or_else(|| unit_nanos(SCHEMA_UNITS, unit));
    let mut total = 0_i128;
    for (number, unit) in terms(text.trim()) {
        if number.contains('.') {
            return None;
        }
        let unit = unit.trim();
        let unit = lookup(unit).or_else(|| lookup(unit.strip_suffix('s')?))?;
        total = total.checked_add(to_nanos(number, unit)?)?;
    }

    i64::try_from(total).ok()
}

/// Parses integers with the units `d`, `h`, `m` and `s`, in any order: `1d` or `1h30m`.
pub fn parse_interval(text: &str) -> Option<Duration> {
    let mut seconds = 0_u64;
    for (number, unit) in terms(text) {
        let unit = u64::try_from(unit_nanos(INTERVAL_UNITS, unit)? / SECOND).ok()?;
        seconds = seconds.checked_add(number.parse::<u64>().ok()?.checked_mul(unit)?)?;
    }
    (!text.is_empty()).then_some(Duration::from_secs(seconds))
}

/// The inverse of [`parse_interval`]. Drops fractions of a second.
pub fn format_interval(interval: Duration) -> String {
    let mut nanos = i128::from(interval.as_secs()) * SECOND;
    let mut text = String::new();
    for &(name, unit) in INTERVAL_UNITS {
        if nanos >= unit {
            text.push_str(&format!("{}{name}", nanos / unit));
            nanos %= unit;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// Upstream's `HumanDuration`: two units at most, coarser with age.
pub fn human(seconds: i64) -> String {
    if seconds < -1 {
        return "<invalid>".to_owned();
    }

    let seconds = seconds.max(0);
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = hours / 24;
    let pair = |big: i64, unit: &str, small: i64, sub: &str| {
        if small == 0 { format!("{big}{unit}") } else { format!("{big}{unit}{small}{sub}") }
    };

    if seconds < 120 {
        format!("{seconds}s")
    } else if minutes < 10 {
        pair(minutes, "m", seconds % 60, "s")
    } else if minutes < 180 {
        format!("{minutes}m")
    } else if hours < 8 {
        pair(hours, "h", minutes % 60, "m")
    } else if hours < 48 {
        format!("{hours}h")
    } else if hours < 24 * 8 {
        pair(days, "d", hours % 24, "h")
    } else if hours < 24 * 365 * 2 {
        format!("{days}d")
    } else if hours < 24 * 365 * 8 {
        pair(days / 365, "y", days % 365, "d")
    } else {
        format!("{}y", days / 365)
    }
}

/// The time elapsed since `then`, or `<unknown>` if it is not a timestamp.
pub fn age(then: &str, now: &str) -> String {
    time::elapsed(then, now).map_or_else(|| "<unknown>".to_owned(), human)
}

#[cfg(test)]
mod tests {
    use super::{format_interval, human, parse, parse_interval, parse_nanos, parse_schema_nanos};

    #[test]
    fn each_syntax_accepts_its_own_forms() {
        // Milliseconds from `parse`, `parse_nanos`, `parse_schema_nanos` and `parse_interval`.
        for (text, expected) in [
            ("1m30s", [Some(90_000); 4]),
            ("0", [Some(0), Some(0), Some(0), None]),
            ("500ms", [Some(500), Some(500), Some(500), None]),
            (".5s", [Some(500), Some(500), Some(500), None]),
            ("1000\u{b5}s", [Some(1), Some(1), Some(1), None]),
            ("1000\u{3bc}s", [None, Some(1), Some(1), None]),
            ("1m.5s", [None, Some(60_500), Some(60_500), None]),
            ("-1.5s", [None, Some(-1_500), Some(-1_500), None]),
            ("+1s", [None, Some(1_000), Some(1_000), None]),
            ("1d", [None, None, Some(86_400_000), Some(86_400_000)]),
            (" 1 min 2 secs ", [None, None, Some(62_000), None]),
            ("", [None, None, Some(0), None]),
            ("3000000h", [Some(10_800_000_000_000), None, None, Some(10_800_000_000_000)]),
            ("1", [None; 4]),
            ("s", [None; 4]),
            ("-", [None; 4]),
            ("1.5d", [None; 4]),
            ("1.2.3s", [None; 4]),
            ("1 2s", [None; 4]),
        ] {
            let parsed = [
                parse(text).map(|parsed| i64::try_from(parsed.as_millis()).unwrap()),
                parse_nanos(text).map(|nanos| nanos / 1_000_000),
                parse_schema_nanos(text).map(|nanos| nanos / 1_000_000),
                parse_interval(text).map(|parsed| i64::try_from(parsed.as_millis()).unwrap()),
            ];
            assert_eq!(parsed, expected, "{text:?}");
        }
    }

    #[test]
    fn formats_interval_with_largest_units() {
        for (text, expected) in [("0m", "0s"), ("90s", "1m30s"), ("1s36h", "1d12h1s")] {
            assert_eq!(format_interval(parse_interval(text).unwrap()), expected);
        }
    }

    #[test]
    fn human_duration_matches_upstream() {
        const DAY: i64 = 86400;
        for (seconds, expected) in [
            (-2, "<invalid>"),
            (-1, "0s"),
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (121, "2m1s"),
            (599, "9m59s"),
            (600, "10m"),
            (3 * 3600 - 1, "179m"),
            (3 * 3600, "3h"),
            (3 * 3600 + 60, "3h1m"),
            (8 * 3600, "8h"),
            (2 * DAY - 1, "47h"),
            (2 * DAY, "2d"),
            (2 * DAY + 3600, "2d1h"),
            (8 * DAY, "8d"),
            (2 * 365 * DAY, "2y"),
            (2 * 365 * DAY + DAY, "2y1d"),
            (8 * 365 * DAY + DAY, "8y"),
        ] {
            assert_eq!(human(seconds), expected, "{seconds}");
        }
    }
}
