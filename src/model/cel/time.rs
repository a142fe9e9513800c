//! Go-compatible parsing and formatting of timestamps, and formatting of durations.

use jiff::civil::{Date, DateTime, date as day};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use std::cmp::Ordering;
use std::fmt;

const EPOCH: DateTime = day(1970, 1, 1).at(0, 0, 0, 0);
const MIN_TIME: DateTime = day(1, 1, 1).at(0, 0, 0, 0);
const SECOND: i128 = 1_000_000_000;

/// `5400.5s`, with the precision of a double.
pub(super) fn format_duration(nanos: i64) -> String {
    let seconds = (nanos / 1_000_000_000) as f64 + (nanos % 1_000_000_000) as f64 / 1e9;
    format!("{seconds}s")
}

/// A timestamp between the years 1 and 9999, with its original UTC offset.
#[derive(Debug, Clone, Copy)]
pub(super) struct OffsetTime {
    utc: DateTime,
    offset: Offset,
}

impl OffsetTime {
    fn new(utc: DateTime, offset: Offset) -> Option<Self> {
        (utc >= MIN_TIME).then_some(Self { utc, offset })
    }

    /// Parses strict RFC 3339.
    pub fn parse(text: &str) -> Option<Self> {
        let (local, offset) = match text.strip_suffix('Z') {
            Some(local) => (local, Offset::UTC),
            None => {
                let (local, zone) = text.split_at_checked(text.len().checked_sub(6)?)?;
                let (hours, minutes) = zone.get(1..)?.split_once(':')?;
                let seconds = two_digits(hours)?.checked_mul(60)?.checked_add(two_digits(minutes)?)?.checked_mul(60)?;
                let sign = match zone.get(..1)? {
                    "+" => 1,
                    "-" => -1,
                    _ => return None,
                };
                (local, Offset::from_seconds(sign * seconds).ok()?)
            }
        };

        let (whole, fraction) = local.split_at_checked(19)?;
        let well_formed = whole.bytes().zip(*b"0000-00-00T00:00:00").all(|(byte, shape)| match shape {
            b'0' => byte.is_ascii_digit(),
            _ => byte == shape,
        });
        // Reject second 60 and hour 24, which the date parser might accept.
        if !well_formed || whole.ends_with(":60") || whole.get(11..13) == Some("24") {
            return None;
        }

        let fraction = match fraction.strip_prefix(['.', ',']) {
            Some(digits) if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) => digits,
            None if fraction.is_empty() => "0",
            _ => return None,
        };
        let fraction = fraction.get(..fraction.len().min(9))?;

        let local: DateTime = format!("{whole}.{fraction}").parse().ok()?;
        let utc = local.checked_sub(SignedDuration::from_secs(offset.seconds().into())).ok()?;
        Self::new(utc, offset)
    }

    /// Parses a date such as `2026-01-31` as midnight UTC.
    pub fn parse_date(text: &str) -> Option<Self> {
        let date: Date = text.parse().ok().filter(|_| text.len() == 10)?;
        Self::new(date.at(0, 0, 0, 0), Offset::UTC)
    }

    pub fn from_unix_seconds(seconds: i64) -> Option<Self> {
        Self::new(EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok()?, Offset::UTC)
    }

    pub fn unix_seconds(self) -> i64 {
        let nanos = self.utc.duration_since(EPOCH).as_nanos();
        i64::try_from(nanos.div_euclid(SECOND)).unwrap_or(i64::MAX)
    }

    pub fn checked_add_nanos(self, nanos: i64) -> Option<Self> {
        Self::new(self.utc.checked_add(SignedDuration::from_nanos(nanos)).ok()?, self.offset)
    }

    pub fn nanos_since(self, other: Self) -> Option<i64> {
        i64::try_from(self.utc.duration_since(other.utc).as_nanos()).ok()
    }

    /// The civil date and time in a time zone.
    pub fn in_zone(self, zone: &TimeZone) -> Option<DateTime> {
        let at = Timestamp::from_second(self.unix_seconds()).unwrap_or(Timestamp::MAX);
        self.shifted(zone.to_offset(at))
    }

    fn shifted(self, by: Offset) -> Option<DateTime> {
        self.utc.checked_add(SignedDuration::from_secs(by.seconds().into())).ok()
    }
}

fn two_digits(digits: &str) -> Option<i32> {
    digits.parse().ok().filter(|_| digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit()))
}

impl PartialEq for OffsetTime {
    fn eq(&self, other: &Self) -> bool {
        self.utc == other.utc
    }
}

impl Eq for OffsetTime {}

impl PartialOrd for OffsetTime {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for OffsetTime {
    fn cmp(&self, other: &Self) -> Ordering {
        self.utc.cmp(&other.utc)
    }
}

impl fmt::Display for OffsetTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minutes = self.offset.seconds() / 60;
        match self.shifted(self.offset) {
            Some(local) if minutes != 0 => {
                let sign = if minutes < 0 { '-' } else { '+' };
                write!(f, "{local}{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60)
            }
            _ => write!(f, "{}Z", self.utc),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apimachinery::duration::{parse_nanos, parse_schema_nanos};

    #[test]
    fn durations_match_go() {
        for (text, nanos, expected) in [
            ("1h30m", Some(5_400_000_000_000), "5400s"),
            ("-1.5s", Some(-1_500_000_000), "-1.5s"),
            ("1ms", Some(1_000_000), "0.001s"),
            ("0", Some(0), "0s"),
            ("0s", Some(0), "0s"),
            (".5s", Some(500_000_000), "0.5s"),
            ("1µs", Some(1_000), "0.000001s"),
            ("", None, ""),
            ("1", None, ""),
            ("1d", None, ""),
            ("s", None, ""),
            ("1s-", None, ""),
            ("99999999999h", None, ""),
            ("999999999999999999999h", None, ""),
        ] {
            assert_eq!(parse_nanos(text), nanos, "{text}");
            if let Some(nanos) = nanos {
                assert_eq!(format_duration(nanos), expected);
            }
        }

        assert_eq!(parse_schema_nanos("3 days"), Some(3 * 86_400_000_000_000));
        assert_eq!(parse_schema_nanos("1w2d"), Some(9 * 86_400_000_000_000));
        assert_eq!(parse_schema_nanos("3 moons"), None);
    }

    #[test]
    fn times_are_rfc_3339() {
        for (text, expected) in [
            ("2023-01-01T00:00:00Z", "2023-01-01T00:00:00Z"),
            ("2023-01-01T00:00:00.500+01:00", "2023-01-01T00:00:00.5+01:00"),
            ("2023-01-01T00:00:00-05:30", "2023-01-01T00:00:00-05:30"),
            ("9999-12-31T23:59:59.999999999Z", "9999-12-31T23:59:59.999999999Z"),
            ("0001-01-01T00:00:00Z", "0001-01-01T00:00:00Z"),
        ] {
            assert_eq!(OffsetTime::parse(text).map(|at| at.to_string()).as_deref(), Some(expected));
        }

        for invalid in [
            "2023-01-01",
            "2023-01-01 00:00:00Z",
            "2023-01-01T00:00Z",
            "2023-13-01T00:00:00Z",
            "2023-01-01T00:00:60Z",
            "2023-01-01T24:00:00Z",
            "2023-01-01T00:00:00+0100",
            "2023-01-01T00:00:00.Z",
            "0001-01-01T00:00:00+01:00",
            "now",
            "Z",
            "ä",
            "",
        ] {
            assert!(OffsetTime::parse(invalid).is_none(), "{invalid}");
        }

        assert!(OffsetTime::parse_date("2023-01-01").is_some() && OffsetTime::parse_date("2023-1-1").is_none());
        assert_eq!(OffsetTime::from_unix_seconds(-5).map(OffsetTime::unix_seconds), Some(-5));
    }
}
