//! The raftsman binaries to install.

use anyhow::{Context, bail, ensure};
use std::path::{Path, PathBuf};

/// Offset of `e_machine` in an ELF header.
const MACHINE_OFFSET: usize = 18;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binary {
    pub path: PathBuf,
    /// As `uname -m` prints it.
    pub architecture: &'static str,
    pub sha256: String,
    pub size: u64,
    /// Whether the user named it; otherwise it is this executable.
    pub is_explicit: bool,
}

impl Binary {
    /// Reads `paths`, or this executable if there are none.
    pub fn read_all(paths: &[PathBuf]) -> anyhow::Result<Vec<Self>> {
        if paths.is_empty() {
            let own = std::env::current_exe().context("failed to find this executable; name one with --binary")?;
            return Ok(vec![Self::read(&own, false)?]);
        }

        let mut all: Vec<Self> = Vec::new();
        for path in paths {
            let binary = Self::read(path, true).with_context(|| format!("--binary {}", path.display()))?;
            let is_first = all.iter().all(|other| other.architecture != binary.architecture);
            ensure!(is_first, "--binary: more than one is for {}", binary.architecture);
            all.push(binary);
        }

        Ok(all)
    }

    fn read(path: &Path, is_explicit: bool) -> anyhow::Result<Self> {
        ensure!(std::fs::metadata(path)?.is_file(), "not a file");
        let content = std::fs::read(path)?;
        ensure!(content.starts_with(b"\x7fELF"), "not a Linux binary; if it is an archive, unpack it first");
        let architecture = match content.get(MACHINE_OFFSET..MACHINE_OFFSET + 2) {
            Some([0x3e, 0]) => "x86_64",
            Some([0xb7, 0]) => "aarch64",
            _ => bail!("built for neither x86_64 nor aarch64"),
        };
        let sha256 = super::sha256(&content);
        let size = content.len() as u64;
        Ok(Self { path: path.to_owned(), architecture, sha256, size, is_explicit })
    }
}
