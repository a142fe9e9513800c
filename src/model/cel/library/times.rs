//! Timestamp and duration conversions and accessors.

use super::Declaration;
use crate::evaluate::{EvalResult, Evaluator, failed, no_such_overload};
use crate::time::OffsetTime;
use crate::value::Value;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use raftsman_apimachinery::duration;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["duration(duration) duration", "duration(string) duration"], to_duration),
    (&["timestamp(timestamp) timestamp", "timestamp(int) timestamp", "timestamp(string) timestamp"], to_timestamp),
    (&["timestamp.getFullYear() int", "timestamp.getFullYear(string) int"], full_year),
    (&["timestamp.getMonth() int", "timestamp.getMonth(string) int"], month),
    (&["timestamp.getDayOfYear() int", "timestamp.getDayOfYear(string) int"], day_of_year),
    (&["timestamp.getDayOfMonth() int", "timestamp.getDayOfMonth(string) int"], day_of_month),
    (&["timestamp.getDate() int", "timestamp.getDate(string) int"], date),
    (&["timestamp.getDayOfWeek() int", "timestamp.getDayOfWeek(string) int"], day_of_week),
    (&["timestamp.getHours() int", "timestamp.getHours(string) int", "duration.getHours() int"], hours),
    (&["timestamp.getMinutes() int", "timestamp.getMinutes(string) int", "duration.getMinutes() int"], minutes),
    (&["timestamp.getSeconds() int", "timestamp.getSeconds(string) int", "duration.getSeconds() int"], seconds),
    (
        &["timestamp.getMilliseconds() int", "timestamp.getMilliseconds(string) int", "duration.getMilliseconds() int"],
        milliseconds,
    ),
];

fn to_duration<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Duration(nanos)] => Ok(Value::Duration(*nanos)),
        [Value::Text(text)] => match duration::parse_nanos(text) {
            Some(nanos) => Ok(Value::Duration(nanos)),
            None => failed("type conversion error from 'string' to 'google.protobuf.Duration'"),
        },
        _ => no_such_overload(),
    }
}

fn to_timestamp<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Timestamp(at)] => Ok(Value::Timestamp(*at)),
        [Value::Int(seconds)] => match OffsetTime::from_unix_seconds(*seconds) {
            Some(at) => Ok(Value::Timestamp(at)),
            None => failed("timestamp overflow"),
        },
        [Value::Text(text)] => match OffsetTime::parse(text) {
            Some(at) => Ok(Value::Timestamp(at)),
            None => failed("type conversion error from 'string' to 'google.protobuf.Timestamp'"),
        },
        _ => no_such_overload(),
    }
}

/// A component of a timestamp, in UTC or the given time zone.
fn component<'a>(arguments: &[Value<'a>], pick: fn(&DateTime) -> i64) -> EvalResult<'a> {
    let (at, zone) = match arguments {
        [Value::Timestamp(at)] => (at, TimeZone::UTC),
        [Value::Timestamp(at), Value::Text(name)] => match parse_zone(name) {
            Some(zone) => (at, zone),
            None => return failed(format!("unknown time zone {name}")),
        },
        _ => return no_such_overload(),
    };
    at.in_zone(&zone).map_or_else(|| failed("timestamp overflow"), |local| Ok(Value::Int(pick(&local))))
}

/// Parses an offset such as `+01:00`, or an IANA time zone name.
fn parse_zone(text: &str) -> Option<TimeZone> {
    let Some((hours, minutes)) = text.split_once(':') else {
        return if matches!(text, "" | "UTC") { Some(TimeZone::UTC) } else { TimeZone::get(text).ok() };
    };
    let hours: i32 = hours.parse().ok()?;
    let minutes: i32 = minutes.parse().ok()?;
    let minutes = if text.starts_with('-') { minutes.checked_neg()? } else { minutes };
    let seconds = hours.checked_mul(60)?.checked_add(minutes)?.checked_mul(60)?;
    Some(Offset::from_seconds(seconds).ok()?.to_time_zone())
}

/// A component of a timestamp, or a duration's total length in units of `unit` nanoseconds.
fn component_or_total<'a>(arguments: &[Value<'a>], unit: i64, pick: fn(&DateTime) -> i64) -> EvalResult<'a> {
    match arguments {
        [Value::Duration(nanos)] => Ok(Value::Int(nanos / unit)),
        _ => component(arguments, pick),
    }
}

fn full_year<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |at| at.year().into())
}

fn month<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |at| i64::from(at.month()) - 1)
}

fn day_of_year<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |at| i64::from(at.day_of_year()) - 1)
}

fn day_of_month<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |at| i64::from(at.day()) - 1)
}

fn date<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |at| at.day().into())
}

fn day_of_week<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |at| at.weekday().to_sunday_zero_offset().into())
}

fn hours<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component_or_total(arguments, 3_600_000_000_000, |at| at.hour().into())
}

fn minutes<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component_or_total(arguments, 60_000_000_000, |at| at.minute().into())
}

fn seconds<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component_or_total(arguments, 1_000_000_000, |at| at.second().into())
}

fn milliseconds<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component_or_total(arguments, 1_000_000, |at| at.millisecond().into())
}
