//! How `raftsman deploy` reaches the hosts. Whatever is unset here comes from the user's ssh_config.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `ssh`: defaults for all hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct SshConfig {
    /// root, or a user who may run `sudo` without a password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity_file: Option<PathBuf>,
    /// Used instead of `~/.ssh/config`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_file: Option<PathBuf>,
}

/// `hosts.ssh`: one host's overrides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct HostSshConfig {
    /// DNS name, IP address or ssh_config alias. Defaults to the host's `address`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity_file: Option<PathBuf>,
}

impl SshConfig {
    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        validate_user(self.user.as_deref()).into_iter().chain(validate_port(self.port)).collect()
    }
}

impl HostSshConfig {
    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let host = validate_word("ssh.host", self.host.as_deref(), "._-:");
        host.into_iter().chain(validate_user(self.user.as_deref())).chain(validate_port(self.port)).collect()
    }
}

fn validate_user(user: Option<&str>) -> Option<String> {
    validate_word("ssh.user", user, "._-@")
}

fn validate_port(port: Option<u16>) -> Option<String> {
    (port == Some(0)).then(|| "ssh.port: must be at least 1".to_owned())
}

/// ssh would take a leading `-` for an option, and expands host and user unquoted into a `ProxyCommand`.
fn validate_word(field: &str, word: Option<&str>, punctuation: &str) -> Option<String> {
    let word = word?;
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || punctuation.contains(character);
    (word.is_empty() || word.starts_with('-') || !word.chars().all(is_allowed)).then(|| {
        format!("{field}: {word:?} must consist of letters, digits and any of {punctuation:?}, and not begin with '-'")
    })
}
