//! Strict JSON and YAML parsing: reports duplicate keys, and the line and document of each error.

mod any;

use crate::status::Cause;
use crate::yaml::{self, AliasBudget};
use any::ValueSeed;
use serde::de::DeserializeSeed;
use serde_json::Value;

/// A parsed value and its duplicate keys (the last occurrence wins): their paths for JSON, complete messages for YAML.
pub type Parsed = (Value, Vec<String>);

/// One document of a YAML stream.
#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    /// 1-based position in the stream, not counting empty documents.
    pub number: usize,
    /// 1-based line on which the document starts.
    pub line: usize,
    pub parsed: Result<Parsed, Cause>,
}

fn parse_error(message: String) -> Cause {
    Cause { reason: "FieldValueInvalid".to_owned(), message, field: String::new() }
}

/// Parses one JSON value. The error gives the position of the problem.
pub fn parse_json(bytes: &[u8]) -> Result<Parsed, Cause> {
    let mut duplicates = Vec::new();
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let value = ValueSeed::new(&mut duplicates)
        .deserialize(&mut reader)
        .and_then(|value| reader.end().map(|()| value))
        .map_err(|error| parse_error(format!("invalid JSON: {error}")))?;
    Ok((value, duplicates))
}

/// Parses every document of a YAML stream (which may be JSON), skipping empty ones. Duplicate keys are reported with
/// their line. All documents share one alias budget.
pub fn parse_yaml_documents(bytes: &[u8]) -> Vec<Document> {
    // Most clients that declare YAML send JSON, which parses much faster.
    if bytes.trim_ascii_start().starts_with(b"{")
        && let Ok((value, duplicates)) = parse_json(bytes)
        && duplicates.is_empty()
    {
        return vec![Document { number: 1, line: 1, parsed: Ok((value, duplicates)) }];
    }

    let text = match std::str::from_utf8(bytes) {
        Ok(text) => text.strip_prefix('\u{feff}').unwrap_or(text),
        Err(error) => {
            let line = bytes.iter().take(error.valid_up_to()).filter(|byte| **byte == b'\n').count() + 1;
            let cause = parse_error(format!("line {line}: invalid UTF-8"));
            return vec![Document { number: 1, line, parsed: Err(cause) }];
        }
    };

    let mut documents = Vec::new();
    let mut budget = AliasBudget::for_input(text.len());
    for (line, text) in split_documents(text) {
        let parsed = parse_yaml(&text, line, &mut budget);
        if matches!(&parsed, Ok((Value::Null, _))) {
            continue;
        }
        documents.push(Document { number: documents.len() + 1, line, parsed });
    }

    documents
}

/// Splits at `---` lines, which may have trailing content. Returns (first line, text) pairs.
fn split_documents(text: &str) -> Vec<(usize, String)> {
    let mut parts = vec![(1, String::new())];
    for (index, line) in text.split_inclusive('\n').enumerate() {
        let rest = line.strip_prefix("---").filter(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace));
        match (rest, parts.last_mut()) {
            (Some(rest), _) => parts.push((index + 1, rest.to_owned())),
            (None, Some((_, part))) => part.push_str(line),
            (None, None) => {}
        }
    }
    parts
}

fn parse_yaml(text: &str, first_line: usize, budget: &mut AliasBudget) -> Result<Parsed, Cause> {
    let (value, duplicates) = yaml::read_leniently(text, budget).map_err(|error| {
        // The scanner fails at or after the line with the tab.
        let tab = text.lines().take(error.line).enumerate().filter(|(_, line)| indented_by_tab(line)).last();
        parse_error(match tab {
            Some((index, _)) => format!("line {}: a tab cannot indent YAML: use spaces", first_line + index),
            None => format!("line {}: {}", first_line + error.line.saturating_sub(1), error.problem),
        })
    })?;
    let describe =
        |key: &yaml::ParseError| format!("line {}: {}", first_line + key.line.saturating_sub(1), key.problem);
    Ok((value, duplicates.iter().map(describe).collect()))
}

fn indented_by_tab(line: &str) -> bool {
    line.chars().take_while(|c| c.is_whitespace()).any(|c| c == '\t')
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_reports_repeated_keys_with_their_paths() {
        let text = br#"{"a": 1, "a": 2, "l": [{"x": 1}, {"x": 1, "x": 3}], "n": 1.5, "b": true, "z": null}"#;
        let (value, duplicates) = parse_json(text).unwrap();
        assert_eq!(value, json!({ "a": 2, "l": [{ "x": 1 }, { "x": 3 }], "n": 1.5, "b": true, "z": null }));
        assert_eq!(duplicates, ["a", "l[1].x"]);
        assert!(parse_json(b"{").unwrap_err().message.contains("line 1"));
        assert!(parse_json(b"{} x").is_err());
        assert!(parse_json(b"").is_err());
    }

    #[test]
    fn yaml_documents_are_parsed_independently() {
        let text =
            "# only a comment\n---\na: 1\na: 2\n---\n\n---\nb:\n\t- c\n--- # third\nd: [1, x, 0x10, 1.5, ~]\n1: one\n";
        let documents = parse_yaml_documents(text.as_bytes());

        assert_eq!(documents.len(), 3);
        assert_eq!(
            documents[0].parsed,
            Ok((json!({ "a": 2 }), vec!["line 4: key \"a\" already set in map".to_owned()]))
        );

        assert_eq!((documents[1].number, documents[1].line), (2, 7));
        let broken = documents[1].parsed.clone().unwrap_err().message;
        assert_eq!(broken, "line 9: a tab cannot indent YAML: use spaces");

        assert_eq!(documents[2].parsed.clone().unwrap().0, json!({ "d": [1, "x", 16, 1.5, null], "1": "one" }));
    }

    #[test]
    fn yaml_errors_name_the_line_of_the_file() {
        let documents = parse_yaml_documents(b"a: 1\n---\nb: [1\nc: 2\n");
        let message = documents[1].parsed.clone().unwrap_err().message;
        assert!(message.starts_with("line 3:") || message.starts_with("line 4:"), "{message}");
        assert!(parse_yaml_documents(b"").is_empty());
        assert!(parse_yaml_documents(b"---\n---\n").is_empty());
        assert!(parse_yaml_documents(b"a: \xff").first().unwrap().parsed.is_err());
    }

    #[test]
    fn yaml_follows_kubernetes_dialect() {
        let text = b"mode: 0640\ntext: '0640'\non: no\nbase: &base {a: 1}\nall: {<<: *base, b: 2}\n";
        let documents = parse_yaml_documents(text);
        let expected =
            json!({ "mode": 416, "text": "0640", "true": false, "base": { "a": 1 }, "all": { "a": 1, "b": 2 } });
        assert_eq!(documents[0].parsed.clone().unwrap().0, expected);
    }

    #[test]
    fn dashes_in_block_scalar_do_not_split_documents() {
        let documents = parse_yaml_documents(b"a: |\n  ---\n  x\nb: 1\n");
        assert_eq!(documents.len(), 1);
        assert_eq!(documents[0].parsed.clone().unwrap().0, json!({ "a": "---\nx\n", "b": 1 }));
    }

    #[test]
    fn duplicate_key_reports_are_bounded() {
        let text = format!("{{\"{}\":{{{}}}}}", "k".repeat(20_000), vec!["\"a\":1"; 1001].join(","));
        let (_, duplicates) = parse_json(text.as_bytes()).unwrap();
        assert_eq!((duplicates.len(), duplicates.concat().len()), (100, 100 * 512));
        let documents = parse_yaml_documents("a: 1\n".repeat(1000).as_bytes());
        assert_eq!(documents[0].parsed.clone().unwrap().1.len(), 100);
    }

    #[test]
    fn documents_share_one_alias_budget() {
        let document = format!("a: &a {}\nb: [{}]\n---\n", "x".repeat(10_000), vec!["*a"; 90].join(","));
        let documents = parse_yaml_documents(document.repeat(5).as_bytes());
        let succeeded: Vec<bool> = documents.iter().map(|document| document.parsed.is_ok()).collect();
        assert_eq!(succeeded, [true, true, true, false, false]);
    }
}
