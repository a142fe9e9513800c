//! Parses responses that contain objects of the greatest allowed depth.
//!
//! An object may be nested as deeply as `serde_json` parses, and a list, a table or a watch event adds levels of its own.

use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// A watch event of a table has the most: `object.rows[].object`.
const MAX_ENVELOPE_DEPTH: usize = 4;

/// Parses a response body or a watch event.
///
/// # Errors
/// The JSON is invalid, or deeper than any response.
pub fn parse_response(bytes: &[u8]) -> serde_json::Result<Value> {
    serde_json::from_slice(bytes).or_else(|_| parse_envelope(serde_json::from_slice(bytes)?, MAX_ENVELOPE_DEPTH))
}

/// Takes the outer `levels` apart, so that each value in them has the parser's whole depth to itself.
fn parse_envelope(raw: &RawValue, levels: usize) -> serde_json::Result<Value> {
    let text = raw.get();

    if levels > 0 && text.starts_with('{') {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
        return fields.into_iter().map(|(name, raw)| Ok((name, parse_envelope(raw, levels - 1)?))).collect();
    }
    if levels > 0 && text.starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(text)?;
        return items.into_iter().map(|raw| parse_envelope(raw, levels - 1)).collect();
    }

    serde_json::from_str(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parses_the_deepest_object_in_the_deepest_envelope() {
        let event = |depth: usize| {
            let object = (0..depth).fold(json!(1), |inner, _| json!({ "a": inner }));
            json!({ "object": { "rows": [{ "cells": ["name"], "object": object }] }, "type": "ADDED" })
        };

        assert_eq!(parse_response(event(127).to_string().as_bytes()).unwrap(), event(127));
        assert!(parse_response(event(128).to_string().as_bytes()).is_err());
        assert!(parse_response(b"{\"items\": [").is_err());
    }
}
