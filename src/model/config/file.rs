//! Reads YAML configuration files.

use raftsman_apimachinery::yaml;
use serde::Deserialize as _;
use serde::de::{DeserializeOwned, Error as _};
use serde_yaml::{Deserializer, Location, Value};
use std::path::Path;

/// Configuration path of an installed host.
pub const DEFAULT_CONFIG: &str = "/etc/raftsman/config.yaml";

/// Why a configuration file could not be read. The caller adds the path.
#[derive(Debug, thiserror::Error)]
pub enum ConfigFileError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Encoding(#[from] yaml::EncodingError),
    #[error(transparent)]
    NoBreakSpace(yaml::ParseError),
    #[error("is a Markdown code block; remove the lines that start with ```")]
    CodeFence,
    /// `prefix` is the parser's path of the mapping, with its separator; empty at the top level.
    #[error("{prefix}duplicate field `{field}` at lines {first_line} and {second_line}; merge the two into one")]
    DuplicateField { prefix: String, field: String, first_line: usize, second_line: usize },
    /// A duplicate field whose lines were not found, as in a flow mapping. The parser's error is not a `source`, because
    /// it would be printed again after the advice.
    #[error("{0}; merge the two into one")]
    UnlocatedDuplicateField(serde_yaml::Error),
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
    let text = yaml::decode_text(contents)?;
    parse_document(&text).map_err(|error| diagnose(&text, error))
}

/// Recognizes the common mistakes that the parser's error does not explain.
fn diagnose(text: &str, error: serde_yaml::Error) -> ConfigFileError {
    if let Some(hint) = yaml::find_no_break_space(text) {
        return ConfigFileError::NoBreakSpace(hint);
    }
    if text.trim_start().starts_with("```") {
        return ConfigFileError::CodeFence;
    }

    // The parser's errors have no kinds, so only the text identifies a duplicate.
    let message = error.to_string();
    let Some((prefix, rest)) = message.split_once("duplicate field `") else { return ConfigFileError::Yaml(error) };
    let Some((field, _)) = rest.split_once('`') else { return ConfigFileError::Yaml(error) };

    let mut lines = lines_with_field(text, field, error.location());
    match (lines.next(), lines.next()) {
        (Some(first_line), Some(second_line)) => ConfigFileError::DuplicateField {
            prefix: prefix.to_owned(),
            field: field.to_owned(),
            first_line,
            second_line,
        },
        _ => ConfigFileError::UnlocatedDuplicateField(error),
    }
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

/// The numbers of the lines that set `field`, from the start of a mapping on and at its indentation. The parser only
/// reports where the mapping with a duplicate starts.
fn lines_with_field(text: &str, field: &str, mapping: Option<Location>) -> impl Iterator<Item = usize> {
    let start = mapping.as_ref().map_or(1, Location::line);
    let column = mapping.as_ref().map_or(1, Location::column);

    let is_field = move |line: &str| {
        let key = line.trim_start_matches([' ', '-']);
        line.len() - key.len() + 1 == column && key.split_once(':').is_some_and(|(key, _)| key.trim_end() == field)
    };

    (1_usize..)
        .zip(text.lines())
        .filter(move |(number, line)| *number >= start && is_field(line))
        .map(|(number, _)| number)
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
