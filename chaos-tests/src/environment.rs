//! The harness's settings in environment variables.

use anyhow::{Context as _, Result};

pub const SEED_VARIABLE: &str = "RAFTSMAN_SEED";

/// A variable's value. An empty one counts as unset, because scripts export the arguments that were left out too.
pub fn text(variable: &str) -> Option<String> {
    let value = std::env::var_os(variable).filter(|value| !value.is_empty())?;

    Some(value.to_string_lossy().into_owned())
}

pub fn number(variable: &str) -> Result<Option<u64>> {
    let Some(value) = text(variable) else { return Ok(None) };

    value.parse().map(Some).with_context(|| format!("{variable} must be a whole number, not {value:?}"))
}
