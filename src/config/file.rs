//! Reads YAML configuration files.

use raftsman_apimachinery::yaml;
use serde::de::DeserializeOwned;
use std::path::Path;

/// Why a configuration file could not be read. The caller adds the path.
#[derive(Debug, thiserror::Error)]
pub enum ConfigFileError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    Encoding(String),
    #[error(transparent)]
    NoBreakSpace(yaml::ParseError),
    #[error(transparent)]
    Yaml(serde_yaml::Error),
}

/// Reads a YAML configuration file, accepting the text encodings that editors produce.
///
/// # Errors
/// Fails if the file is unreadable, or with the position and reason if it does not parse as `T`.
pub fn read_config_file<T: DeserializeOwned>(path: &Path) -> Result<T, ConfigFileError> {
    let text = yaml::decode_text(&std::fs::read(path)?).map_err(ConfigFileError::Encoding)?;
    serde_yaml::from_str(&text).map_err(|error| match yaml::find_no_break_space(&text) {
        Some(hint) => ConfigFileError::NoBreakSpace(hint),
        None => ConfigFileError::Yaml(error),
    })
}
