//! The value validations of a schema node (kube-openapi's `validate`), with upstream's error messages.

use super::pattern::{PatternViolation, SchemaPattern};
use super::{Structural, Type, formats};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::{Number, Value};

/// The value validations of one schema node.
#[derive(Debug, Clone, Default)]
pub struct ValueValidation {
    pub(super) required: Vec<String>,
    pub(super) enum_values: Vec<Value>,
    format: String,
    pattern: Option<SchemaPattern>,
    min: Option<Bound>,
    max: Option<Bound>,
    multiple_of: Option<Number>,
    /// Size bounds: characters of a string, items of a list, properties of an object.
    pub(super) length: SizeRange,
    pub(super) items: SizeRange,
    pub(super) properties: SizeRange,
    pub(super) all_of: Vec<Structural>,
    pub(super) any_of: Vec<Structural>,
    pub(super) one_of: Vec<Structural>,
    pub(super) not: Option<Box<Structural>>,
}

/// A `minimum` or `maximum`.
#[derive(Debug, Clone)]
struct Bound {
    limit: Number,
    is_exclusive: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SizeRange {
    min: Option<u64>,
    pub max: Option<u64>,
}

impl SizeRange {
    fn from_json(json: &Value, min: &str, max: &str) -> Self {
        let bound = |field: &str| json.get(field).and_then(Value::as_u64);
        Self { min: bound(min), max: bound(max) }
    }
}

impl ValueValidation {
    pub(crate) fn format(&self) -> &str {
        &self.format
    }

    pub(super) fn from_json(json: &Value) -> Self {
        let list = |field: &str| json.list(field).iter().map(Structural::from_json).collect();
        let number = |field: &str| json.get(field).and_then(Value::as_number).cloned();
        let bound = |field: &str, exclusive: &str| {
            number(field).map(|limit| Bound { limit, is_exclusive: json.flag(exclusive) })
        };
        let pattern = Some(json.text("pattern")).filter(|pattern| !pattern.is_empty());

        Self {
            required: json.list("required").iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            enum_values: json.list("enum").to_vec(),
            format: json.text("format").to_owned(),
            pattern: pattern.map(SchemaPattern::new),
            min: bound("minimum", "exclusiveMinimum"),
            max: bound("maximum", "exclusiveMaximum"),
            multiple_of: number("multipleOf"),
            length: SizeRange::from_json(json, "minLength", "maxLength"),
            items: SizeRange::from_json(json, "minItems", "maxItems"),
            properties: SizeRange::from_json(json, "minProperties", "maxProperties"),
            all_of: list("allOf"),
            any_of: list("anyOf"),
            one_of: list("oneOf"),
            not: json.get("not").map(|not| Box::new(Structural::from_json(not))),
        }
    }
}

fn cause(reason: &str, field: &str, message: String) -> Cause {
    Cause { reason: reason.to_owned(), message, field: field.to_owned() }
}

/// Checks a value against the keywords of one node, without its children and junctors. A cause that is due to a pattern that
/// does not compile is also stored in `invalid_pattern`.
pub(super) fn validate_keywords(
    schema: &Structural,
    value: &Value,
    path: &str,
    invalid_pattern: &mut Option<Cause>,
) -> Vec<Cause> {
    let validation = &schema.validation;
    let invalid = |detail: String| Cause::invalid(path, value.clone(), format!("{path} in body {detail}"));
    let mut causes = Vec::new();

    let is_allowed_null = value.is_null() && schema.nullable;
    if !is_allowed_null && !has_type(schema.kind, value) {
        causes.push(type_error(path, schema.kind.as_str(), type_name(value)));
    }

    match value {
        Value::String(text) => {
            let length = text.chars().count() as u64;
            if let Some(max) = validation.length.max.filter(|max| length > *max) {
                causes.push(Cause::too_long(path, usize::try_from(max).unwrap_or(usize::MAX)));
            } else if let Some(min) = validation.length.min.filter(|min| length < *min) {
                causes.push(invalid(format!("should be at least {min} chars long")));
            } else if let Some(violation) = validation.pattern.as_ref().and_then(|pattern| pattern.violation(text)) {
                if matches!(violation, PatternViolation::InvalidPattern(..)) {
                    *invalid_pattern = Some(invalid(violation.to_string()));
                }
                causes.push(invalid(violation.to_string()));
            }

            if !formats::matches_format(&validation.format, text) {
                causes.push(type_error(path, &validation.format, text));
            }
        }
        Value::Number(number) => {
            causes.extend(validate_range(schema, value, path));
            causes.extend(validate_number(validation, number).into_iter().map(invalid));
        }
        Value::Array(items) => causes.extend(validate_size(validation.items, items.len(), path, "items")),
        Value::Object(map) => causes.extend(validate_size(validation.properties, map.len(), path, "properties")),
        Value::Bool(_) | Value::Null => {}
    }

    causes.extend(validate_enum(&validation.enum_values, value, path));
    causes
}

fn type_error(path: &str, expected: &str, actual: &str) -> Cause {
    let message = format!("Invalid value: {actual:?}: {path} in body must be of type {expected}: {actual:?}");
    cause("FieldValueTypeInvalid", path, message)
}

/// As upstream, null is never one of the values, even if it is listed.
fn validate_enum(allowed: &[Value], value: &Value, path: &str) -> Option<Cause> {
    if allowed.is_empty() || !value.is_null() && allowed.iter().any(|candidate| values_equal(candidate, value)) {
        return None;
    }

    let listed: Vec<String> = allowed.iter().map(|candidate| format!("{:?}", display_value(candidate))).collect();
    let message = format!("Unsupported value: {value}: supported values: {}", listed.join(", "));
    Some(cause("FieldValueNotSupported", path, message))
}

/// Checks that a number fits its format. Upstream names the field only in the message.
fn validate_range(schema: &Structural, number: &Value, path: &str) -> Option<Cause> {
    let format = schema.validation.format();
    let magnitude = number.as_f64().unwrap_or_default();

    let fits = match (schema.kind, format) {
        (Type::Integer, "int32") => {
            is_integer(number) && (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&magnitude)
        }
        (Type::Integer, _) => is_integer(number),
        (Type::Number, "float") => magnitude.abs() <= f64::from(f32::MAX),
        _ => true,
    };
    if fits {
        return None;
    }

    let format = if format.is_empty() { "(default format)".to_owned() } else { format!("with format {format}") };
    Some(Cause::invalid("", "", format!("Checked value must be of type {} {format} in {path}", schema.kind.as_str())))
}

fn has_type(kind: Type, value: &Value) -> bool {
    match kind {
        Type::Any => true,
        Type::Object => value.is_object(),
        Type::Array => value.is_array(),
        Type::String => value.is_string(),
        Type::Boolean => value.is_boolean(),
        Type::Number => value.is_number(),
        Type::Integer => is_integer(value),
        Type::IntOrString => value.is_string() || is_integer(value),
    }
}

fn is_integer(value: &Value) -> bool {
    value.is_i64() || value.as_f64().is_some_and(|number| number.fract() == 0.0 && number.abs() < i64::MAX as f64)
}

/// Floating point is inexact: 0.3 divided by 0.1 is just below 3.
fn is_multiple(value: f64, factor: f64) -> bool {
    let quotient = value / factor;
    let tolerance = if factor.fract() == 0.0 { 0.0 } else { quotient.abs() * 1e-9 };
    (quotient - quotient.round()).abs() <= tolerance
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) if is_integer(value) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn display_value(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Treats 1 and 1.0 as equal.
fn values_equal(left: &Value, right: &Value) -> bool {
    left == right
        || matches!((left.as_f64(), right.as_f64()), (Some(left), Some(right)) if left.total_cmp(&right).is_eq())
}

fn validate_number(validation: &ValueValidation, number: &Number) -> Vec<String> {
    let mut out = Vec::new();
    let value = number.as_f64().unwrap_or_default();

    if let Some(Bound { limit: max, is_exclusive }) = &validation.max {
        let bound = max.as_f64().unwrap_or(f64::MAX);
        if value > bound || *is_exclusive && value >= bound {
            out.push(format!("should be less than {}{max}", if *is_exclusive { "" } else { "or equal to " }));
        }
    }

    if let Some(Bound { limit: min, is_exclusive }) = &validation.min {
        let bound = min.as_f64().unwrap_or(f64::MIN);
        if value < bound || *is_exclusive && value <= bound {
            out.push(format!("should be greater than {}{min}", if *is_exclusive { "" } else { "or equal to " }));
        }
    }

    if let Some(factor) = &validation.multiple_of
        && let Some(factor) = factor.as_f64().filter(|factor| *factor != 0.0)
        && !is_multiple(value, factor)
    {
        out.push(format!("should be a multiple of {factor}"));
    }

    out
}

fn validate_size(range: SizeRange, actual: usize, path: &str, noun: &str) -> Option<Cause> {
    let count = actual as u64;
    if let Some(max) = range.max.filter(|max| count > *max) {
        return Some(Cause::too_many(path, actual, usize::try_from(max).unwrap_or(usize::MAX)));
    }
    let min = range.min.filter(|min| count < *min)?;
    Some(Cause::invalid(path, actual, format!("{path} in body should have at least {min} {noun}")))
}
