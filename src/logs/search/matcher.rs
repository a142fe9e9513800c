//! The part of a query that selects lines.

use super::query::{Query, QueryError};
use crate::model::UnixNanos;
use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;
use std::ops::Range;

/// Limits a compiled regular expression on every host.
const MAX_REGEX_BYTES: usize = 10 << 20;

pub(super) struct Matcher {
    times: Range<UnixNanos>,
    offset: Option<u64>,
    literals: Vec<Finder<'static>>,
    patterns: Vec<Regex>,
    fields: Vec<FieldFilter>,
}

impl Matcher {
    pub(super) fn new(query: &Query) -> Result<Self, QueryError> {
        let (mut literals, mut patterns) = (Vec::new(), Vec::new());
        let text = query.text.as_ref().map(|text| ("text", text, regex::escape(text)));
        let regex = query.regex.as_ref().map(|pattern| ("regex", pattern, pattern.clone()));
        for (name, given, pattern) in text.into_iter().chain(regex) {
            if !query.ignore_case && pattern == regex::escape(given) {
                literals.push(Finder::new(given.as_bytes()).into_owned());
                continue;
            }
            let compiled =
                RegexBuilder::new(&pattern).case_insensitive(query.ignore_case).size_limit(MAX_REGEX_BYTES).build();
            patterns.push(compiled.map_err(|error| QueryError(format!("{name}: {error}")))?);
        }
        Ok(Self {
            times: query.since.unwrap_or(UnixNanos::MIN)..query.until.unwrap_or(UnixNanos::MAX),
            offset: query.offset,
            literals,
            patterns,
            fields: query.fields.iter().map(|text| FieldFilter::parse(text)).collect::<Result<_, _>>()?,
        })
    }

    /// Bytes that every matching line contains.
    pub(super) fn needle(&self) -> Option<&Finder<'static>> {
        self.literals.first()
    }

    pub(super) fn matches(&self, offset: u64, time: UnixNanos, text: &[u8]) -> bool {
        self.times.contains(&time)
            && self.offset.is_none_or(|wanted| wanted == offset)
            && self.literals.iter().all(|literal| literal.find(text).is_some())
            && self.patterns.iter().all(|pattern| pattern.is_match(text))
            && (self.fields.is_empty() || self.matches_fields(text))
    }

    fn matches_fields(&self, text: &[u8]) -> bool {
        text.trim_ascii_start().starts_with(b"{")
            && serde_json::from_slice::<Value>(text)
                .is_ok_and(|line| self.fields.iter().all(|field| field.matches(&line)))
    }
}

struct FieldFilter {
    path: String,
    value: String,
    is_negated: bool,
}

impl FieldFilter {
    fn parse(text: &str) -> Result<Self, QueryError> {
        let invalid = || QueryError(format!("field={text:?}: must be PATH=VALUE or PATH!=VALUE"));
        let (path, value) = text.split_once('=').ok_or_else(invalid)?;
        let (path, is_negated) = path.strip_suffix('!').map_or((path, false), |path| (path, true));
        if path.is_empty() {
            return Err(invalid());
        }
        Ok(Self { path: path.to_owned(), value: value.to_owned(), is_negated })
    }

    fn matches(&self, line: &Value) -> bool {
        let is_equal = match lookup(line, &self.path) {
            Some(Value::String(text)) => *text == self.value,
            Some(other) => serde_json::from_str::<Value>(&self.value).is_ok_and(|wanted| wanted == *other),
            None => false,
        };
        is_equal != self.is_negated
    }
}

/// A dot either separates keys or is part of one: loggers write both `{"log":{"level":…}}` and `{"log.level":…}`.
fn lookup<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    let object = value.as_object()?;
    object
        .get(path)
        .or_else(|| path.match_indices('.').find_map(|(dot, _)| lookup(object.get(&path[..dot])?, &path[dot + 1..])))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(query: &str, line: &[u8]) -> bool {
        Matcher::new(&Query::parse(query).unwrap()).unwrap().matches(0, 0, line)
    }

    #[test]
    fn text_is_literal_and_regex_is_not() {
        assert!(matches("text=a.c", b"\xff a.c") && !matches("text=a.c", b"abc"));
        assert!(matches("regex=a.c", b"abc") && !matches("regex=abc", b"ABC"));
        assert!(matches("text=a.c&ignoreCase=true", b"A.C") && !matches("text=a.c&ignoreCase=true", b"ABC"));
        assert!(!matches("text=a&regex=b", b"a"));
    }

    #[test]
    fn fields_match_only_json_lines() {
        let line = br#"{"log.level":"warn","http":{"status":500,"ok":false}}"#;
        assert!(matches("field=log.level=warn&field=http.status=500&field=http.ok=false", line));
        assert!(matches("field=user!=root", line) && !matches("field=http.status!=500", line));
        assert!(!matches("field=http.status=50", line) && !matches("field=user!=root", b"plain text"));
    }
}
