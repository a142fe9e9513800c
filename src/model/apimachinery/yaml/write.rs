//! Serializes JSON values as YAML in kubectl's format.

use super::scalar::is_ambiguous;
use serde_json::Value;
use std::fmt::Write as _;

/// Characters that cannot start a plain scalar.
const INDICATORS: &str = "#,[]{}&*!|>'\"%@`";
/// Longer keys are written as explicit `?` keys.
const MAX_SIMPLE_KEY_LEN: usize = 128;

/// Writes one document in block style. Lists are not indented below their key, and strings that YAML 1.1 would read as
/// another type are quoted.
pub fn write(value: &Value) -> String {
    let mut out = String::new();
    if is_block(value) {
        write_block(&mut out, value, 0, Start::NewLine);
    } else {
        write_scalar(&mut out, value, 2);
        out.push('\n');
    }

    out
}

fn is_block(value: &Value) -> bool {
    match value {
        Value::Object(map) => !map.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => false,
    }
}

/// Where the first line of a block starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    NewLine,
    /// After the dash of a list item, which is already indented.
    AfterDash,
}

/// Writes the lines of an object or list.
fn write_block(out: &mut String, value: &Value, indent: usize, mut start: Start) {
    let mut start_line = |out: &mut String| {
        if std::mem::replace(&mut start, Start::NewLine) == Start::NewLine {
            out.extend(std::iter::repeat_n(' ', indent));
        }
    };

    match value {
        Value::Object(map) => {
            for (key, value) in map {
                start_line(out);
                let key = flow_scalar(key);
                if key.len() > MAX_SIMPLE_KEY_LEN {
                    let _ = write!(out, "? {key}\n{:indent$}", "");
                } else {
                    out.push_str(&key);
                }
                out.push(':');

                if is_block(value) {
                    out.push('\n');
                    write_block(out, value, if value.is_array() { indent } else { indent + 2 }, Start::NewLine);
                } else {
                    out.push(' ');
                    write_scalar(out, value, indent + 2);
                    out.push('\n');
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                start_line(out);
                out.push_str("- ");
                if is_block(item) {
                    write_block(out, item, indent + 2, Start::AfterDash);
                } else {
                    write_scalar(out, item, indent + 2);
                    out.push('\n');
                }
            }
        }
        _ => {}
    }
}

/// Writes a value on its key's line. Multi-line strings are indented by `indent`.
fn write_scalar(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::String(text) if text.contains('\n') && is_literal(text) => write_literal(out, text, indent),
        Value::String(text) => out.push_str(&flow_scalar(text)),
        other => out.push_str(&other.to_string()),
    }
}

/// Formats a string on one line, quoting it if necessary.
fn flow_scalar(text: &str) -> String {
    if !text.chars().all(is_printable) {
        return double_quoted(text);
    }
    if is_ambiguous(text) {
        return double_quoted(text);
    }

    let mut chars = text.chars();
    let first = chars.next().unwrap_or(' ');
    let starts_with_indicator = "-?:".contains(first) && matches!(chars.next(), None | Some(' '));
    let plain = !starts_with_indicator
        && !INDICATORS.contains(first)
        && !text.starts_with(' ')
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
        && !text.starts_with("---")
        && !text.starts_with("...");

    if plain { text.to_owned() } else { format!("'{}'", text.replace('\'', "''")) }
}

/// Double-quotes a string, escaping non-printable characters.
fn double_quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');

    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            c if is_printable(c) => out.push(c),
            c if u32::from(c) <= 0xff => {
                let _ = write!(out, "\\x{:02X}", u32::from(c));
            }
            c if u32::from(c) <= 0xffff => {
                let _ = write!(out, "\\u{:04X}", u32::from(c));
            }
            c => {
                let _ = write!(out, "\\U{:08X}", u32::from(c));
            }
        }
    }

    out.push('"');
    out
}

/// Whether `c` can appear unescaped within a line.
fn is_printable(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Whether `text` can be written as a literal block scalar.
fn is_literal(text: &str) -> bool {
    text.chars().all(|c| matches!(c, '\n' | '\t') || is_printable(c)) && !text.contains(" \n")
}

fn write_literal(out: &mut String, text: &str, indent: usize) {
    out.push('|');
    // Give the indentation explicitly, or leading whitespace would count as indentation.
    if text.starts_with([' ', '\n', '\t']) {
        out.push('2');
    }

    let content = text.strip_suffix('\n').unwrap_or(text);
    if content.len() == text.len() {
        out.push('-');
    } else if content.is_empty() || content.ends_with('\n') {
        out.push('+');
    }

    for line in content.split('\n') {
        out.push('\n');
        if !line.is_empty() {
            out.extend(std::iter::repeat_n(' ', indent));
            out.push_str(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::read;
    use super::*;
    use serde_json::json;

    #[test]
    fn output_matches_kubectl() {
        let value = json!({
            "apiVersion": "v1", "args": ["-c", "a: b", "#x", ""], "data": { "n": "no", "script": "a\n\n  b\n" }, "empty": {},
            "items": [{ "a": 1, "b": [] }, [1, [2.5, null]]], "keep": "a\n\n", "none": "x\ny", "time": "2001-01-02T10:00:00Z",
        });
        let expected = "apiVersion: v1\nargs:\n- -c\n- 'a: b'\n- '#x'\n- \"\"\ndata:\n  \"n\": \"no\"\n  script: |\n    a\n\n      b\n\
                      empty: {}\nitems:\n- a: 1\n  b: []\n- - 1\n  - - 2.5\n    - null\nkeep: |+\n  a\n\nnone: |-\n  x\n  y\n\
                      time: \"2001-01-02T10:00:00Z\"\n";
        assert_eq!(write(&value), expected);
    }

    #[test]
    fn any_string_round_trips() {
        let pieces = [
            "",
            " ",
            "\n",
            "\t",
            "a",
            "-",
            "---",
            "...",
            ": ",
            ":",
            " #",
            "#",
            "yes",
            "n",
            "0400",
            "1_000",
            "12:30:00",
            "'",
            "\"",
            "\\",
            "\r",
            "\u{85}",
            "\u{2028}",
            "\u{feff}",
            "\u{7f}",
            "\u{0}",
            "é",
            "🦀",
            "{",
            "[",
            "&",
            "*",
            "!",
            "|",
            ">",
            "%",
            "@",
            "`",
            "?",
            "<<",
            "=",
            ",",
            "~",
            "null",
            "1e3",
            ".inf",
            "2001-01-02",
        ];

        let long = "k ".repeat(700);
        let texts = pieces
            .iter()
            .flat_map(|a| pieces.iter().flat_map(move |b| ["", "x", "\n"].map(|c| format!("{a}{b}{c}{a}"))));
        let texts: Vec<String> = texts.chain([long]).collect();

        for text in &texts {
            let value = json!({ text: [text, { "a": text, "b": [[text]] }], "z": { "y": text } });
            let written = write(&value);
            assert_eq!(read(&written).map_err(|error| error.to_string()), Ok(value), "{text:?}:\n{written}");

            // A YAML 1.2 parser must read it back too.
            let other: Result<Value, String> = serde_yaml::from_str(&written).map_err(|error| error.to_string());
            assert_eq!(
                other.as_ref().ok().map(|other| &other["z"]["y"]),
                Some(&json!(text)),
                "{text:?}: {other:?}:\n{written}"
            );
        }

        for value in [json!("no"), json!(null), json!([]), json!({}), json!("a\nb\n")] {
            assert_eq!(read(&write(&value)).unwrap(), value);
        }
    }
}
