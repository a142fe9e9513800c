//! Counts a tenant's request bodies by the memory that they take while they are decoded and planned.

use super::{Reservation, current, reserve};
use raftsman_apimachinery::status::Status;
use serde_json::Value;

/// An estimate of how often the write path copies a body.
const COPIES: usize = 8;
/// An estimate of what a decoded value takes, however short its text is.
const BYTES_PER_VALUE: usize = 512;
/// Room for the largest object that admission accepts, with its managed fields.
const MAX_VALUES: usize = 60_000;

/// What the YAML parser lets aliases expand to.
const ALIAS_BYTES: usize = 32 << 20;

/// Call this before reading a body.
pub(crate) fn admit_body(bytes: usize) -> Result<(), Status> {
    current().map_or(Ok(()), |permit| permit.hold(bytes * COPIES))
}

/// Call this before parsing JSON.
pub(crate) fn admit_json(text: &[u8]) -> Result<(), Status> {
    admit_values(|| count_json_values(text))
}

/// The limit for a decoder that counts as it reads.
pub(crate) fn max_values() -> usize {
    current().map_or(usize::MAX, |_| MAX_VALUES)
}

/// Call this before parsing YAML, and keep the result until then. Punctuation counts even within strings.
pub(crate) fn admit_yaml(text: &[u8]) -> Result<Option<Reservation>, Status> {
    if current().is_none() {
        return Ok(None);
    }
    if serde_json::from_slice::<serde::de::IgnoredAny>(text).is_ok() {
        return reserve(value_bytes(count_json_values(text))?);
    }

    let indicators =
        text.windows(2).filter(|pair| matches!(**pair, [b',' | b'[' | b'{', _] | [b':' | b'-' | b'?', 0..=b' ']));
    let alias_bytes = if text.contains(&b'&') { ALIAS_BYTES } else { 0 };

    reserve(value_bytes(indicators.count())? + alias_bytes)
}

/// Call this after decoding any other format.
pub(crate) fn admit_decoded(value: Value) -> Result<Value, Status> {
    admit_values(|| count_values(&value))?;
    Ok(value)
}

fn admit_values(count: impl FnOnce() -> usize) -> Result<(), Status> {
    let Some(permit) = current() else { return Ok(()) };

    permit.hold(value_bytes(count())?)
}

fn value_bytes(values: usize) -> Result<usize, Status> {
    if values > MAX_VALUES {
        let message =
            format!("Request entity too large: a tenant may send {MAX_VALUES} fields and list items, not {values}");
        return Err(Status::new(413, "RequestEntityTooLarge", message));
    }
    Ok(values * BYTES_PER_VALUE)
}

pub(crate) fn count_values(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(count_values).sum::<usize>(),
        Value::Object(fields) => fields.values().map(count_values).sum::<usize>(),
        _ => 0,
    }
}

/// Like [`count_values`], without parsing. An empty list or map counts twice.
fn count_json_values(text: &[u8]) -> usize {
    let mut values = 1;
    let mut is_in_string = false;
    let mut is_escaped = false;

    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            b',' | b'[' | b'{' if !is_in_string => values += 1,
            _ => {}
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_in_strings_is_not_counted() {
        let value = serde_json::json!({ "a,": ["\\", "\",[{", 1], "b": { "c": null } });
        assert_eq!(count_json_values(value.to_string().as_bytes()), count_values(&value));
    }
}
