//! Copies the listed fields of a JSON value.

use crate::{REDACTED, Scrubber};
use serde_json::Value;

/// Dotted paths of the values that may be shown. `*` matches any key, and arrays do not appear in a path. A path names
/// scalars only, so it does not cover fields that are later added below it.
pub struct Allowlist(Vec<Vec<&'static str>>);

impl Allowlist {
    /// `groups` has a path prefix, which may be empty, and the paths below it, separated by white space.
    pub fn new(groups: &[(&'static str, &'static str)]) -> Self {
        let path = |prefix: &'static str, rest: &'static str| -> Vec<&'static str> {
            prefix.split('.').chain(rest.split('.')).filter(|key| !key.is_empty()).collect()
        };
        let paths = groups.iter().flat_map(|&(prefix, all)| all.split_whitespace().map(move |rest| path(prefix, rest)));
        Self(paths.collect())
    }

    /// A copy in which everything that is not listed is replaced with [`REDACTED`].
    pub fn redact(&self, value: &Value, scrubber: &Scrubber) -> Value {
        self.copy(value, scrubber, Some(REDACTED))
    }

    /// A copy that omits everything that is not listed.
    pub fn select(&self, value: &Value, scrubber: &Scrubber) -> Value {
        self.copy(value, scrubber, None)
    }

    fn copy(&self, value: &Value, scrubber: &Scrubber, placeholder: Option<&str>) -> Value {
        let paths: Vec<&[&str]> = self.0.iter().map(Vec::as_slice).collect();
        filter(value, &paths, scrubber, placeholder).unwrap_or_default()
    }
}

/// `paths` are the remainders of the listed paths that lead to `value`.
fn filter(value: &Value, paths: &[&[&str]], scrubber: &Scrubber, placeholder: Option<&str>) -> Option<Value> {
    let is_listed = paths.iter().any(|path| path.is_empty());
    match value {
        _ if paths.is_empty() => placeholder.map(Value::from),
        Value::Array(items) => {
            Some(items.iter().filter_map(|item| filter(item, paths, scrubber, placeholder)).collect())
        }
        Value::Object(fields) if paths.iter().any(|path| !path.is_empty()) => {
            let field = |(key, value): (&String, &Value)| {
                let matching = paths.iter().filter_map(|path| path.split_first());
                let matching = matching.filter(|(first, _)| **first == "*" || **first == key.as_str());
                let below: Vec<&[&str]> = matching.map(|(_, rest)| rest).collect();
                let value = filter(value, &below, scrubber, placeholder)?;
                Some((scrubber.scrub(key), value))
            };

            Some(Value::Object(fields.iter().filter_map(field).collect()))
        }
        Value::String(text) if is_listed => Some(scrubber.scrub(text).into()),
        Value::Bool(_) | Value::Number(_) if is_listed => Some(value.clone()),
        Value::Null => Some(Value::Null),
        _ => placeholder.map(Value::from),
    }
}
