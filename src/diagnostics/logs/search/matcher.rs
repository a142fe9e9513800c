//! The part of a query that selects lines.

use super::field_filter::FieldFilter;
use super::query::{Query, QueryError};
use crate::line::{Fields, Level};
use crate::model::{Channel, UnixNanos};
use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};
use std::ops::Range;

/// Limits the compiled regular expressions of a query on every host. One may take at most half.
const MAX_REGEX_BYTES: usize = 20 << 20;
const MAX_PATTERNS: usize = 16;

pub(super) struct Matcher {
    times: Range<UnixNanos>,
    offset: Option<u64>,
    required: Vec<Pattern>,
    excluded: Vec<Pattern>,
    level: Option<Level>,
    fields: Vec<FieldFilter>,
}

impl Matcher {
    pub(super) fn new(query: &Query) -> Result<Self, QueryError> {
        let count = query.texts.len() + query.regexes.len() + query.excluded_texts.len() + query.excluded_regexes.len();
        if count > MAX_PATTERNS {
            return Err(QueryError(format!("it has more than {MAX_PATTERNS} texts and regular expressions")));
        }

        let compile = |texts: &[String], regexes: &[String]| -> Result<Vec<Pattern>, QueryError> {
            let size_limit = MAX_REGEX_BYTES / count.max(2);
            let texts = texts.iter().map(|text| Pattern::new(text, &regex::escape(text), query, size_limit));
            let regexes = regexes.iter().map(|regex| Pattern::new(regex, regex, query, size_limit));
            texts.chain(regexes).collect()
        };

        Ok(Self {
            times: query.since.unwrap_or(UnixNanos::MIN)..query.until.unwrap_or(UnixNanos::MAX),
            offset: query.offset,
            required: compile(&query.texts, &query.regexes)?,
            excluded: compile(&query.excluded_texts, &query.excluded_regexes)?,
            level: query.level,
            fields: query.fields.iter().map(|text| FieldFilter::parse(text)).collect::<Result<_, _>>()?,
        })
    }

    /// Bytes that every matching line contains.
    pub(super) fn needle(&self) -> Option<&Finder<'static>> {
        self.required.iter().find_map(|pattern| match pattern {
            Pattern::Literal(finder) => Some(&**finder),
            Pattern::Regex(_) => None,
        })
    }

    pub(super) fn matches(&self, offset: u64, time: UnixNanos, channel: Channel, text: &[u8]) -> bool {
        self.times.contains(&time)
            && self.offset.is_none_or(|wanted| wanted == offset)
            && self.required.iter().all(|pattern| pattern.is_in(text))
            && !self.excluded.iter().any(|pattern| pattern.is_in(text))
            && self.level.is_none_or(|lowest| Level::of(text, channel) >= lowest)
            && (self.fields.is_empty() || self.matches_fields(text))
    }

    fn matches_fields(&self, text: &[u8]) -> bool {
        Fields::parse(text).is_some_and(|fields| self.fields.iter().all(|filter| filter.matches(&fields)))
    }
}

enum Pattern {
    Literal(Box<Finder<'static>>),
    Regex(Regex),
}

impl Pattern {
    /// `expression` is what the user has `typed`, as a regular expression.
    fn new(typed: &str, expression: &str, query: &Query, size_limit: usize) -> Result<Self, QueryError> {
        if !query.ignore_case && expression == regex::escape(typed) {
            return Ok(Self::Literal(Box::new(Finder::new(typed.as_bytes()).into_owned())));
        }

        let compiled = RegexBuilder::new(expression).case_insensitive(query.ignore_case).size_limit(size_limit).build();
        compiled.map(Self::Regex).map_err(|error| QueryError(format!("regex {typed:?}: {error}")))
    }

    fn is_in(&self, text: &[u8]) -> bool {
        match self {
            Self::Literal(finder) => finder.find(text).is_some(),
            Self::Regex(regex) => regex.is_match(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(query: &str, line: &[u8]) -> bool {
        Matcher::new(&Query::parse(query).unwrap()).unwrap().matches(0, 0, Channel::Stdout, line)
    }

    #[test]
    fn text_is_literal_and_regex_is_not() {
        assert!(matches("text=a.c", b"\xff a.c") && !matches("text=a.c", b"abc"));
        assert!(matches("regex=a.c", b"abc") && !matches("regex=abc", b"ABC"));
        assert!(matches("text=a.c&ignoreCase=true", b"A.C") && !matches("text=a.c&ignoreCase=true", b"ABC"));
        assert!(!matches("text=a&regex=b", b"a"));
    }

    #[test]
    fn fields_match_only_lines_that_have_some() {
        let line = br#"{"log.level":"warn","http":{"status":500,"ok":false}}"#;
        assert!(matches("field=log.level=warn&field=http.status=500&field=http.ok=false", line));
        assert!(matches("field=.http.status=500", line));
        assert!(matches("field=user!=root", line) && !matches("field=http.status!=500", line));
        assert!(!matches("field=http.status=50", line) && !matches("field=user!=root", b"plain text"));
    }
}
