//! Encryption at rest on masters.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `encryption`: objects that cannot be read from a copy of a master's disk without that master's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct EncryptionConfig {
    /// Resources to encrypt, such as `secrets` or `widgets.example.com`.
    pub resources: Vec<String>,
    /// This master's key file. Defaults to `disk.key` next to its other keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

impl Default for EncryptionConfig {
    fn default() -> Self {
        Self { resources: vec!["secrets".to_owned()], key_file: None }
    }
}

impl EncryptionConfig {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Group and plural name of each resource.
    pub fn group_resources(&self) -> impl Iterator<Item = (&str, &str)> {
        self.resources.iter().map(|name| match name.split_once('.') {
            Some((plural, group)) => (group, plural),
            None => ("", name.as_str()),
        })
    }

    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let is_label = |label: &str| {
            let is_label_char = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            !label.is_empty() && label.bytes().all(is_label_char)
        };

        let invalid = self.resources.iter().filter(|name| !name.split('.').all(is_label));
        let mut problems: Vec<String> = invalid
            .map(|name| {
                format!("encryption.resources: {name:?} is not a resource such as secrets or widgets.example.com")
            })
            .collect();

        if let Some(path) = self.key_file.as_ref().filter(|path| !path.is_absolute()) {
            problems.push(format!("encryption.keyFile: {} must be an absolute path", path.display()));
        }

        problems
    }
}
