//! File operations whose errors name the file. Those on whole trees stay on one file system, because a host's data
//! directory holds the mounts of its pods.

use anyhow::{Context, Result};
use raftsman_chaos_tests::lab::run;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The same as for kubectl and raftsman.
const COMMAND_TIMEOUT_SECONDS: &str = "300";

/// Runs a command of whitespace-separated words, with `paths` as its last arguments.
pub fn run_on(command: &str, paths: &[&Path]) -> Result<()> {
    let mut arguments = vec![COMMAND_TIMEOUT_SECONDS];
    arguments.extend(command.split_whitespace());
    for path in paths {
        arguments.push(path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))?);
    }

    run("timeout", &arguments).map(drop)
}

/// Succeeds if the file or directory is missing.
pub fn remove(path: &Path) -> Result<()> {
    run_on("rm -rf --one-file-system", &[path])
}

/// Fails if the file is missing.
pub fn remove_file(path: &Path) -> Result<()> {
    fs::remove_file(path).with_context(|| format!("remove {}", path.display()))
}

/// Replaces `target`.
pub fn copy(source: &Path, target: &Path) -> Result<()> {
    remove(target)?;
    run_on("cp -ax --sparse=always", &[source, target])
}

/// Like [`copy`], but follows links: a host's keys may lead into `DATA_DIR.keys`.
pub fn copy_keys(source: &Path, target: &Path) -> Result<()> {
    remove(target)?;
    run_on("cp -a --dereference", &[source, target])
}

pub fn rename(source: &Path, target: &Path) -> Result<()> {
    fs::rename(source, target).with_context(|| format!("rename {} to {}", source.display(), target.display()))
}

pub fn create_private_dir(path: &Path) -> Result<()> {
    DirBuilder::new().mode(0o700).create(path).with_context(|| format!("create {}", path.display()))
}

pub fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

pub fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

/// Empty if `directory` is missing or is a file.
pub fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    if !directory.is_dir() {
        return Ok(Vec::new());
    }

    let context = || format!("list {}", directory.display());
    fs::read_dir(directory).with_context(context)?.map(|entry| Ok(entry.with_context(context)?.path())).collect()
}

/// The existing paths `directory/*/name`.
pub fn in_each_subdirectory(directory: &Path, name: &str) -> Result<Vec<PathBuf>> {
    Ok(entries(directory)?.into_iter().map(|entry| entry.join(name)).filter(|path| path.exists()).collect())
}
