//! Splits a YAML or JSON stream into documents and decodes each.

use crate::strict;
use crate::yaml;
use serde::de::IgnoredAny;
use serde_json::Value;

/// The text of one document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RawDocument<'a> {
    /// The 1-based line on which the document starts.
    pub line: usize,
    text: &'a str,
    json: bool,
}

/// Returns the non-empty documents: YAML separated by `---`, or concatenated JSON objects.
pub(super) fn raw_documents(text: &str) -> Vec<RawDocument<'_>> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let non_blank = split_yaml(text).into_iter().filter(|document| !document.is_blank());
    non_blank.flat_map(|document| document.split_json().unwrap_or_else(|| vec![document])).collect()
}

/// Splits at `---` markers (YAML 1.2, 9.1.2).
fn split_yaml(text: &str) -> Vec<RawDocument<'_>> {
    let mut documents = Vec::new();
    let mut begin = 0;
    let mut first_line = 1;
    let mut offset = 0;

    for (number, line) in text.split_inclusive('\n').enumerate() {
        let marker =
            line.strip_prefix("---").is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t', '\r', '\n']));
        if marker {
            documents.push(RawDocument { line: first_line, text: &text[begin..offset], json: false });
            // The rest of the marker's line, usually just a comment, belongs to the document.
            begin = offset + 3;
            first_line = number + 1;
        }
        offset += line.len();
    }

    documents.push(RawDocument { line: first_line, text: &text[begin..], json: false });
    documents
}

impl<'a> RawDocument<'a> {
    fn is_blank(&self) -> bool {
        self.text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#') || line == "...")
    }

    /// Splits concatenated JSON objects. `None` if the text is YAML. Invalid text after a complete object becomes the
    /// last document.
    fn split_json(self) -> Option<Vec<Self>> {
        if !self.text.trim_start().starts_with('{') {
            return None;
        }

        let mut documents = Vec::new();
        let mut values = serde_json::Deserializer::from_str(self.text).into_iter::<IgnoredAny>();
        let mut begin = 0;
        while let Some(next) = values.next() {
            let broken = next.is_err();
            // A brace may also start a YAML flow mapping, possibly followed by a comment.
            if broken && (documents.is_empty() || yaml::read(self.text).is_ok()) {
                return None;
            }

            let end = if broken { self.text.len() } else { values.byte_offset() };
            let text = self.text[begin..end].trim_start();
            let line = self.line + self.text[..end - text.len()].matches('\n').count();
            documents.push(Self { line, text, json: true });

            if broken {
                break;
            }
            begin = end;
        }

        Some(documents)
    }

    /// Decodes the document.
    ///
    /// # Errors
    /// The line, column and description of the problem.
    pub(super) fn decode(&self) -> Result<Value, String> {
        if self.json {
            return self.decode_json();
        }
        yaml::read(self.text).map_err(|error| {
            let line = self.line + error.line.saturating_sub(1);
            let text = self.text.lines().nth(error.line.saturating_sub(1)).unwrap_or_default();
            let tab = text.chars().take_while(|c| c.is_whitespace()).any(|c| c == '\t');
            let hint = if tab { "; YAML is indented with spaces, and this line begins with a tab" } else { "" };
            format!("line {line}, column {}: {}{hint}", error.column, error.problem)
        })
    }

    fn decode_json(&self) -> Result<Value, String> {
        if let Err(error) = serde_json::from_str::<IgnoredAny>(self.text) {
            let line = self.line + error.line().saturating_sub(1);
            let message = error.to_string();
            let message = message.split(" at line ").next().unwrap_or_default();
            return Err(format!("line {line}, column {}: {message}", error.column()));
        }
        let (value, duplicates) = strict::parse_json(self.text.as_bytes()).map_err(|cause| cause.message)?;
        match duplicates.first() {
            Some(key) => Err(format!("duplicate key {key:?}")),
            None => Ok(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(text: &str) -> Vec<(usize, Result<Value, String>)> {
        raw_documents(text).iter().map(|document| (document.line, document.decode())).collect()
    }

    #[test]
    fn splits_concatenated_json() {
        let text = "\u{feff}{\"a\": 1}\n{\"a\": \"\\ud83e\\udd80\"} {\"a\":\n3}\n\n";
        let expected = vec![(1, Ok(json!({ "a": 1 }))), (2, Ok(json!({ "a": "🦀" }))), (2, Ok(json!({ "a": 3 })))];
        assert_eq!(read(text), expected);
        assert_eq!(read("--- # x\n{\"a\": 1}\n---\n{\"a\": 2}\n").len(), 2);
    }

    #[test]
    fn braces_may_be_yaml() {
        assert_eq!(read("{a: yes}"), [(1, Ok(json!({ "a": true })))]);
        assert_eq!(read("{\"a\": 1} # x"), [(1, Ok(json!({ "a": 1 })))]);
        assert_eq!(read("\u{feff}a: 1"), [(1, Ok(json!({ "a": 1 })))]);
    }

    #[test]
    fn invalid_json_object_reports_its_own_line() {
        let read = read("{\"a\": 1}\n{\"b\": 2}\n\n{\"c\": }\n");
        assert_eq!(read[..2], [(1, Ok(json!({ "a": 1 }))), (2, Ok(json!({ "b": 2 })))]);
        assert_eq!((read.len(), read[2].0), (3, 4));
        assert!(read[2].1.as_ref().is_err_and(|error| error.starts_with("line 4, column ")), "{read:?}");
        let twice = self::read("{\"a\": {\"b\": 1, \"b\": 2}}");
        assert_eq!(twice, [(1, Err("duplicate key \"a.b\"".to_owned()))]);
    }
}
