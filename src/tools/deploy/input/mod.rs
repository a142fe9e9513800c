//! Everything that a deployment reads on this machine. Mistakes in it are reported before any host is contacted.

mod binary;
mod files;
mod manifests;
mod state_dir;

pub use binary::Binary;
pub use files::CarriedFile;
pub use manifests::GATEWAY_FILE;
pub use manifests::Manifests;
pub use state_dir::{LocalState, StateDir};

use anyhow::ensure;
use raftsman_config::{ClusterFile, read_config_file};
use ring::digest::{SHA256, digest};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

pub struct Input {
    pub file: ClusterFile,
    /// The cluster file's directory.
    pub base: PathBuf,
    /// At most one for each architecture.
    pub binaries: Vec<Binary>,
    pub manifests: Manifests,
    pub files: Vec<CarriedFile>,
    /// Replace settings that were edited on a host.
    pub overwrite: bool,
    /// The file has `timing.raft`, even if with the default value.
    pub sets_raft_profile: bool,
}

impl Input {
    pub fn read(path: &Path, binaries: &[PathBuf], overwrite: bool) -> anyhow::Result<Self> {
        let copy = copy_if_stream(path)?;
        let source = copy.as_ref().map_or(path, NamedTempFile::path);
        let file = ClusterFile::read(source)?;
        let written: serde_yaml::Value = read_config_file(source)?;
        let sets_raft_profile = !written["timing"]["raft"].is_null();

        let mut mistakes = file.mistakes();
        mistakes.extend(check_dir("dataDir", &file.data_dir));
        mistakes.extend(check_dir("configDir", &file.config_dir));
        ensure!(mistakes.is_empty(), "cluster file {}: {}", path.display(), mistakes.join("; "));
        let base = path.parent().unwrap_or(Path::new("")).to_owned();
        let mut manifests = manifests::read(&base, &file.manifests)?;
        if let Some(classes) = file.gateway {
            manifests::add_gateway(classes, &mut manifests)?;
        }
        let files = files::read(&base, &file)?;

        Ok(Self { file, files, base, binaries: Binary::read_all(binaries)?, manifests, overwrite, sets_raft_profile })
    }

    pub fn binary_for(&self, architecture: &str) -> Option<&Binary> {
        self.binaries.iter().find(|binary| binary.architecture == architecture)
    }
}

/// A pipe or a terminal can be read only once.
fn copy_if_stream(path: &Path) -> std::io::Result<Option<NamedTempFile>> {
    if !path.exists() || path.is_file() || path.is_dir() {
        return Ok(None);
    }

    let copy = NamedTempFile::new()?;
    std::fs::write(copy.path(), std::fs::read(path)?)?;

    Ok(Some(copy))
}

/// The unit file cannot hold arbitrary characters.
fn check_dir(field: &str, dir: &Path) -> Option<String> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/._-".contains(character);
    let is_valid = dir.is_absolute() && dir.file_name().is_some() && dir.to_string_lossy().chars().all(is_plain);
    (!is_valid).then(|| format!("{field}: {dir:?} must be an absolute path of letters, digits and any of \"/._-\""))
}

/// As `sha256sum` prints it.
pub fn sha256(content: &[u8]) -> String {
    digest(&SHA256, content).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
