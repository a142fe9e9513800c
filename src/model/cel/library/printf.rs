//! String formatting: `'%s has %d'.format([name, count])`.

use super::Declaration;
use super::convert::scalar_to_string;
use crate::budget::{Budget, EvalError};
use crate::evaluate::{EvalResult, Evaluator, no_such_overload};
use crate::number::{format_grouped, format_scientific, non_finite_name};
use crate::time;
use crate::types::Type;
use crate::value::{Map, Value};
use raftsman_apimachinery::quote::quote;
use std::fmt::Write;

pub(super) const DECLARATIONS: &[Declaration] = &[(&["string.format(list(dyn)) string"], format)];

/// No double has more decimal places.
const MAX_PRECISION: usize = 1100;
const NON_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];
/// Upstream's error message for each clause's argument type.
const CLAUSE_ERRORS: &[(char, &str)] = &[
    (
        's',
        "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps",
    ),
    ('d', "decimal clause can only be used on integers"),
    ('f', "fixed-point clause can only be used on doubles"),
    ('e', "scientific clause can only be used on doubles"),
    ('b', "only integers and bools can be formatted as binary"),
    ('o', "octal clause can only be used on integers"),
    ('x', "only integers, byte buffers, and strings can be formatted as hex"),
    ('X', "only integers, byte buffers, and strings can be formatted as hex"),
];

fn fail<T>(message: impl Into<String>) -> Result<T, EvalError> {
    let message: String = message.into();
    Err(EvalError::Failed(message.into()))
}

fn wrong_type_message(clause: char, actual: &str) -> String {
    let message = CLAUSE_ERRORS.iter().find(|(candidate, _)| *candidate == clause).map_or("", |(_, message)| message);
    format!("error during formatting: {message}, was given {actual}")
}

fn format<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::List(values)] = arguments else { return no_such_overload() };
    let budget = &mut *evaluator.budget;
    budget.spend_bytes(text.len())?;

    let mut out = String::with_capacity(text.len());
    parse_format(text, values.len(), |part| match part {
        Part::Text(text) => {
            out.push_str(text);
            Ok(())
        }
        Part::Clause { at, clause, precision } => {
            let Some(value) = values.get(at) else { return Ok(()) };
            budget.spend(1 + precision as u64 / 10)?;
            out.push_str(&format_clause(budget, clause, &value, precision)?);
            Ok(())
        }
    })?;

    Ok(Value::text(out))
}

/// A format string that is malformed or does not fit its arguments.
pub(crate) struct FormatIssue {
    /// The index of the offending argument, if there is one.
    pub argument: Option<usize>,
    pub message: String,
}

/// Type-checks a format string.
pub(crate) fn check(text: &str, kinds: &[Type<'_>]) -> Result<(), FormatIssue> {
    let mut mismatch = None;
    let parsed = parse_format(text, kinds.len(), |part| {
        if let Part::Clause { at, clause, .. } = part
            && let Some(kind) = kinds.get(at).filter(|kind| mismatch.is_none() && !clause_accepts(clause, kind))
        {
            let name = if let Type::Optional(_) = kind { "optional_type".to_owned() } else { kind.to_string() };
            mismatch = Some(FormatIssue { argument: Some(at), message: wrong_type_message(clause, &name) });
        }
        Ok(())
    });

    let message = match (mismatch, parsed) {
        (Some(mismatch), _) => return Err(mismatch),
        (None, Err(error)) => error.to_string(),
        (None, Ok(count)) if count < kinds.len() => {
            format!("too many arguments supplied to string.format (expected {count}, got {})", kinds.len())
        }
        (None, Ok(_)) => return Ok(()),
    };

    Err(FormatIssue { argument: None, message })
}

fn clause_accepts(clause: char, kind: &Type<'_>) -> bool {
    use Type::{Bool, Bytes, Double, Dyn, Int, Named, Optional, Record, Schema, Text, Uint, Unresolved};
    match (clause, kind) {
        (_, Dyn | Unresolved) => true,
        ('s', _) => !matches!(kind, Named(_) | Optional(_) | Record(_) | Schema(_)),
        ('f' | 'e', _) => matches!(kind, Double | Text),
        ('b', Bool) | ('x' | 'X', Text | Bytes) => true,
        _ => matches!(kind, Int | Uint),
    }
}

enum Part<'t> {
    Text(&'t str),
    /// Formats the argument at index `at`.
    Clause {
        at: usize,
        clause: char,
        precision: usize,
    },
}

/// Visits each part of a format string that has `count` arguments. Returns the number of arguments used.
fn parse_format(
    text: &str,
    count: usize,
    mut visit: impl FnMut(Part<'_>) -> Result<(), EvalError>,
) -> Result<usize, EvalError> {
    let mut rest = text;
    let mut at = 0;
    while let Some((before, after)) = rest.split_once('%') {
        visit(Part::Text(before))?;
        if let Some(after) = after.strip_prefix('%') {
            visit(Part::Text("%"))?;
            rest = after;
            continue;
        }

        if at >= count {
            return fail(format!("index {at} out of range"));
        }

        let (precision, after) = parse_precision(after)?;
        let Some(clause) = after.chars().next() else {
            return fail("unexpected end of string");
        };
        if !CLAUSE_ERRORS.iter().any(|(candidate, _)| *candidate == clause) {
            return fail(format!("could not parse formatting clause: unrecognized formatting clause \"{clause}\""));
        }

        visit(Part::Clause { at, clause, precision })?;
        at += 1;
        rest = after.get(clause.len_utf8()..).unwrap_or("");
    }

    visit(Part::Text(rest))?;
    Ok(at)
}

fn parse_precision(text: &str) -> Result<(usize, &str), EvalError> {
    let Some(text) = text.strip_prefix('.') else { return Ok((6, text)) };
    let (digits, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    match digits.parse::<usize>() {
        Ok(precision) if precision <= MAX_PRECISION => Ok((precision, rest)),
        _ => fail("could not parse formatting clause: error while parsing precision"),
    }
}

fn format_clause(budget: &mut Budget, clause: char, value: &Value<'_>, precision: usize) -> Result<String, EvalError> {
    match (clause, value) {
        ('s', _) => return format_string(budget, value),
        ('d', Value::Int(_) | Value::Uint(_)) => return Ok(scalar_to_string(value).unwrap_or_default()),
        ('f' | 'e', Value::Double(double)) => {
            return Ok(match non_finite_name(*double, NON_FINITE) {
                Some(name) => name.to_owned(),
                None if clause == 'f' => format_grouped(*double, precision),
                None => format_scientific(*double),
            });
        }
        ('f' | 'e', Value::Text(text)) if NON_FINITE.contains(&&**text) => return Ok(text.to_string()),
        ('b', Value::Bool(flag)) => return Ok(u8::from(*flag).to_string()),
        ('x', Value::Text(text)) => return hex(budget, text.as_bytes()),
        ('x', Value::Bytes(bytes)) => return hex(budget, bytes),
        ('X', _) => return Ok(format_clause(budget, 'x', value, precision)?.to_ascii_uppercase()),
        _ => {}
    }
    match (clause, magnitude(value)) {
        ('b', Some((sign, number))) => Ok(format!("{sign}{number:b}")),
        ('o', Some((sign, number))) => Ok(format!("{sign}{number:o}")),
        ('x', Some((sign, number))) => Ok(format!("{sign}{number:x}")),
        _ => fail(wrong_type_message(clause, value.type_name())),
    }
}

/// The sign and absolute value of an integer.
fn magnitude(value: &Value<'_>) -> Option<(&'static str, u64)> {
    match value {
        Value::Int(int) => Some((if *int < 0 { "-" } else { "" }, int.unsigned_abs())),
        Value::Uint(uint) => Some(("", *uint)),
        _ => None,
    }
}

fn hex(budget: &mut Budget, bytes: &[u8]) -> Result<String, EvalError> {
    budget.spend_bytes(bytes.len().saturating_mul(2))?;
    let mut out = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        let _ = write!(out, "{byte:02x}");
    }
    Ok(out)
}

fn format_string(budget: &mut Budget, value: &Value<'_>) -> Result<String, EvalError> {
    budget.spend(1)?;

    match value {
        Value::Null => Ok("null".to_owned()),
        Value::Text(text) => {
            budget.spend_bytes(text.len())?;
            Ok(text.to_string())
        }
        Value::Bytes(bytes) => {
            budget.spend_bytes(bytes.len())?;
            let text = std::str::from_utf8(bytes).map(str::to_owned);
            text.or_else(|_| fail("error during formatting: invalid UTF-8 in bytes, cannot convert to string"))
        }
        Value::List(list) => {
            let mut parts = Vec::new();
            for item in list.iter() {
                parts.push(format_nested(budget, &item)?);
            }
            join_parts(budget, &parts, ['[', ']'])
        }
        Value::Map(map) => format_map(budget, map),
        _ => scalar_to_string(value).map_or_else(|| fail(wrong_type_message('s', value.type_name())), Ok),
    }
}

fn format_map(budget: &mut Budget, map: &Map<'_>) -> Result<String, EvalError> {
    let mut parts = Vec::new();
    for key in map.keys() {
        if let Some(value) = map.get(&key) {
            parts.push((format_nested(budget, &key.into_value())?, format_nested(budget, &value)?));
        }
    }
    parts.sort_by(|(left, _), (right, _)| left.cmp(right));
    let parts: Vec<String> = parts.into_iter().map(|(key, value)| format!("{key}:{value}")).collect();
    join_parts(budget, &parts, ['{', '}'])
}

/// Charges before writing: a part may be repeated many times.
fn join_parts(budget: &mut Budget, parts: &[String], [open, close]: [char; 2]) -> Result<String, EvalError> {
    budget.spend_bytes(parts.iter().map(|part| part.len() + 2).sum())?;
    Ok(format!("{open}{}{close}", parts.join(", ")))
}

/// Inside a list or map, values are written in CEL syntax.
fn format_nested(budget: &mut Budget, value: &Value<'_>) -> Result<String, EvalError> {
    Ok(match value {
        Value::Double(double) => match non_finite_name(*double, NON_FINITE) {
            Some(name) => quote(name),
            None => format!("{double:.6}"),
        },
        Value::Timestamp(at) => format!("timestamp({})", quote(&at.to_string())),
        Value::Duration(nanos) => format!("duration({})", quote(&time::format_duration(*nanos))),
        Value::Text(_) => quote(&format_string(budget, value)?),
        Value::Bytes(_) => format!("b{}", quote(&format_string(budget, value)?)),
        _ => format_string(budget, value)?,
    })
}
