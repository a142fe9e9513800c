//! Type conversions and `size`.

use super::Declaration;
use crate::evaluate::{EvalResult, Evaluator, failed, no_such_overload};
use crate::value::Value;
use crate::{number, time};

pub(super) const DECLARATIONS: &[Declaration] = &[
    (
        &[
            "size(string) int",
            "size(bytes) int",
            "size(list(A)) int",
            "size(map(A, B)) int",
            "string.size() int",
            "bytes.size() int",
            "list(A).size() int",
            "map(A, B).size() int",
        ],
        size,
    ),
    (&["type(A) type"], type_of),
    (&["dyn(A) dyn"], identity),
    (&["bool(bool) bool", "bool(string) bool"], bool),
    (&["bytes(bytes) bytes", "bytes(string) bytes"], bytes),
    (&["double(double) double", "double(int) double", "double(uint) double", "double(string) double"], double),
    (
        &[
            "int(int) int",
            "int(uint) int",
            "int(double) int",
            "int(string) int",
            "int(timestamp) int",
            "int(duration) int",
        ],
        int,
    ),
    (&["uint(uint) uint", "uint(int) uint", "uint(double) uint", "uint(string) uint"], uint),
    (
        &[
            "string(string) string",
            "string(bool) string",
            "string(int) string",
            "string(uint) string",
            "string(double) string",
            "string(bytes) string",
            "string(timestamp) string",
            "string(duration) string",
        ],
        string,
    ),
];

fn size<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let size = match arguments {
        [Value::Text(text)] => {
            evaluator.budget.spend(text.len() as u64 / 100)?;
            text.chars().count()
        }
        [Value::Bytes(bytes)] => bytes.len(),
        [Value::List(list)] => list.len(),
        [Value::Map(map)] => map.len(),
        _ => return no_such_overload(),
    };
    Ok(Value::Int(i64::try_from(size).unwrap_or(i64::MAX)))
}

fn type_of<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [value] = arguments else { return no_such_overload() };
    Ok(Value::Type(value.type_name().to_owned().into()))
}

fn identity<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [value] = arguments else { return no_such_overload() };
    Ok(value.clone())
}

fn conversion_error<'a>(from: &Value<'a>, to: &str) -> EvalResult<'a> {
    failed(format!("type conversion error from '{}' to '{to}'", from.type_name()))
}

fn bool<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Bool(flag)] => Ok(Value::Bool(*flag)),
        [value @ Value::Text(text)] => match &**text {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(Value::Bool(true)),
            "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(Value::Bool(false)),
            _ => conversion_error(value, "bool"),
        },
        _ => no_such_overload(),
    }
}

fn bytes<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [value @ Value::Bytes(_)] => Ok(value.clone()),
        [Value::Text(text)] => {
            evaluator.budget.spend_bytes(text.len())?;
            Ok(Value::Bytes(text.as_bytes().into()))
        }
        _ => no_such_overload(),
    }
}

fn double<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Double(double)] => Ok(Value::Double(*double)),
        [Value::Int(int)] => Ok(Value::Double(*int as f64)),
        [Value::Uint(uint)] => Ok(Value::Double(*uint as f64)),
        [value @ Value::Text(text)] => match text.parse::<f64>() {
            // Reject numbers that overflow to infinity, but accept an explicit `Inf` or `NaN`.
            Ok(double) if double.is_finite() || !text.contains(|c: char| c.is_ascii_digit()) => {
                Ok(Value::Double(double))
            }
            _ => conversion_error(value, "double"),
        },
        _ => no_such_overload(),
    }
}

fn int<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let checked =
        |converted: Option<i64>| converted.map_or_else(|| failed("integer overflow"), |int| Ok(Value::Int(int)));

    match arguments {
        [Value::Int(int)] | [Value::Duration(int)] => Ok(Value::Int(*int)),
        [Value::Uint(uint)] => checked(i64::try_from(*uint).ok()),
        // Both bounds are exclusive: as doubles, they also represent values beyond them.
        [Value::Double(double)] => {
            checked((*double > i64::MIN as f64 && *double < i64::MAX as f64).then_some(*double as i64))
        }
        [Value::Timestamp(at)] => Ok(Value::Int(at.unix_seconds())),
        [value @ Value::Text(text)] => {
            text.parse().map_or_else(|_| conversion_error(value, "int"), |int| Ok(Value::Int(int)))
        }
        _ => no_such_overload(),
    }
}

fn uint<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let checked = |converted: Option<u64>| {
        converted.map_or_else(|| failed("unsigned integer overflow"), |uint| Ok(Value::Uint(uint)))
    };

    match arguments {
        [Value::Uint(uint)] => Ok(Value::Uint(*uint)),
        [Value::Int(int)] => checked(u64::try_from(*int).ok()),
        [Value::Double(double)] => checked((*double >= 0.0 && *double < u64::MAX as f64).then_some(*double as u64)),
        [value @ Value::Text(text)] => match text.parse() {
            Ok(uint) if !text.starts_with('+') => Ok(Value::Uint(uint)),
            _ => conversion_error(value, "uint"),
        },
        _ => no_such_overload(),
    }
}

fn string<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [value] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(value.size())?;
    match value {
        Value::Text(_) => Ok(value.clone()),
        Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => Ok(Value::text(text)),
            Err(_) => failed("invalid UTF-8 in bytes, cannot convert to string"),
        },
        _ => scalar_to_string(value).map_or_else(no_such_overload, |text| Ok(Value::text(text))),
    }
}

/// Formats a scalar other than a string or bytes.
pub(super) fn scalar_to_string(value: &Value<'_>) -> Option<String> {
    Some(match value {
        Value::Bool(flag) => flag.to_string(),
        Value::Int(int) => int.to_string(),
        Value::Uint(uint) => uint.to_string(),
        Value::Double(double) => number::format_general(*double),
        Value::Timestamp(at) => at.to_string(),
        Value::Duration(nanos) => time::format_duration(*nanos),
        Value::Type(name) => name.to_string(),
        _ => return None,
    })
}
