//! Reads YAML configuration files.

use raftsman_apimachinery::yaml;
use serde::Deserialize as _;
use serde::de::{DeserializeOwned, Error as _};
use serde_yaml::{Deserializer, Value};
use std::path::Path;

/// Configuration path of an installed host.
pub const DEFAULT_CONFIG: &str = "/etc/raftsman/config.yaml";

/// Why a configuration file could not be read. The caller adds the path.
#[derive(Debug, thiserror::Error)]
pub enum ConfigFileError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    Encoding(String),
    #[error(transparent)]
    NoBreakSpace(yaml::ParseError),
    #[error("is a Markdown code block; remove the lines that start with ```")]
    CodeFence,
    #[error("{0}; merge the two into one")]
    DuplicateField(String),
    #[error(transparent)]
    Yaml(serde_yaml::Error),
}

/// Reads a YAML configuration file, accepting the text encodings that editors produce.
///
/// # Errors
/// Fails if the file is unreadable, or with the position and reason if it does not parse as `T`.
pub fn read_config_file<T: DeserializeOwned>(path: &Path) -> Result<T, ConfigFileError> {
    parse_config(&std::fs::read(path)?)
}

/// Like [`read_config_file`], for a file's contents.
///
/// # Errors
/// Fails with the position and reason if they do not parse as `T`.
pub(crate) fn parse_config<T: DeserializeOwned>(contents: &[u8]) -> Result<T, ConfigFileError> {
    let text = yaml::decode_text(contents).map_err(ConfigFileError::Encoding)?;
    parse_document(&text).map_err(|error| match yaml::find_no_break_space(&text) {
        Some(hint) => ConfigFileError::NoBreakSpace(hint),
        None if text.trim_start().starts_with("```") => ConfigFileError::CodeFence,
        None => match describe_duplicate(&text, &error) {
            Some(duplicate) => ConfigFileError::DuplicateField(duplicate),
            None => ConfigFileError::Yaml(error),
        },
    })
}

/// Parses the only document that is not empty, and resolves its merge keys (`<<`).
fn parse_document<T: DeserializeOwned>(text: &str) -> Result<T, serde_yaml::Error> {
    let mut only = None;
    for (index, document) in Deserializer::from_str(text).enumerate() {
        match Value::deserialize(document) {
            Ok(Value::Null) => {}
            Ok(value) if only.is_none() => only = Some((index, value)),
            Ok(_) => {
                return Err(serde_yaml::Error::custom("has several YAML documents; remove the `---` between them"));
            }
            // The typed parser describes the same error better.
            Err(_) => return serde_yaml::from_str(text),
        }
    }

    let (index, mut value) = only.unwrap_or_default();
    if !has_merge_key(&value) {
        // Unlike a `Value`, the text gives errors a line, and keeps a label such as 1.10 as it is written.
        return Deserializer::from_str(text).nth(index).map_or_else(|| serde_yaml::from_str(text), T::deserialize);
    }

    // A merged mapping may bring its own merge key.
    while has_merge_key(&value) {
        value.apply_merge()?;
    }

    serde_yaml::from_value(value)
}

fn has_merge_key(value: &Value) -> bool {
    match value {
        Value::Mapping(mapping) => mapping.contains_key("<<") || mapping.values().any(has_merge_key),
        Value::Sequence(items) => items.iter().any(has_merge_key),
        _ => false,
    }
}

/// If `error` is about a duplicate field, adds the lines of both occurrences. The parser only reports where their
/// mapping starts.
fn describe_duplicate(text: &str, error: &serde_yaml::Error) -> Option<String> {
    let message = error.to_string();
    let (path, rest) = message.split_once("duplicate field `")?;
    let (field, _) = rest.split_once('`')?;

    let (start, column) = error.location().map_or((1, 1), |location| (location.line(), location.column()));
    let is_field = |line: &str| {
        let key = line.trim_start_matches([' ', '-']);
        line.len() - key.len() + 1 == column && key.split_once(':').is_some_and(|(key, _)| key.trim_end() == field)
    };
    let mut lines = (1_usize..).zip(text.lines()).filter(|(number, line)| *number >= start && is_field(line));

    Some(match (lines.next(), lines.next()) {
        (Some((first, _)), Some((second, _))) => {
            format!("{path}duplicate field `{field}` at lines {first} and {second}")
        }
        _ => message.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Section {
        a: Option<u32>,
        inner: Option<Box<Section>>,
    }

    #[test]
    fn empty_documents_and_merge_keys_are_read() {
        let parse = |text: &str| parse_config::<Section>(text.as_bytes());

        for text in ["a: 1\n---\n", "---\n# note\n---\na: 1\n...\n", "<<: { <<: { a: 1 } }", "a: 1\n<<: { a: 2 }"] {
            assert_eq!(parse(text).unwrap().a, Some(1), "{text}");
        }
        assert!(parse("a: 1\n---\na: 2").is_err());
    }

    #[test]
    fn duplicate_field_is_reported_with_both_lines() {
        let error = |text: &str| parse_config::<Section>(text.as_bytes()).unwrap_err().to_string();
        let top = error("# comment\na: 1\ninner:\n  a: 2\na: 3\n");
        assert_eq!(top, "duplicate field `a` at lines 2 and 5; merge the two into one");
        let nested = error("a: 1\ninner:\n  a: 2\n  a: 3\n");
        assert!(nested.contains("duplicate field `a` at lines 3 and 4;"), "{nested}");
        assert!(error("{ a: 1, a: 2 }").ends_with("; merge the two into one"));
        assert!(!error("a: x").contains("merge"));
    }
}
