//! The harness's settings in environment variables.

use anyhow::{Context as _, Result, ensure};
use std::path::{Path, PathBuf};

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

/// A directory below `~/.cache/raftsman`, unless `variable` names another.
pub fn cache_dir(variable: &str, name: &str) -> PathBuf {
    let default = || Path::new(text("HOME").as_deref().unwrap_or("/root")).join(".cache/raftsman").join(name);

    text(variable).map_or_else(default, PathBuf::from)
}

/// Where `scripts/images.sh` puts its archives.
pub fn image_dir() -> PathBuf {
    cache_dir("RAFTSMAN_IMAGES", "images")
}

/// Fails if the archive is missing.
pub fn image_archive(image: &str) -> Result<PathBuf> {
    let path = image_dir().join(format!("{image}.tar"));

    ensure!(path.exists(), "{} is missing: run scripts/images.sh", path.display());
    Ok(path)
}

pub fn busybox_archive() -> Result<PathBuf> {
    image_archive("busybox")
}
