//! Which of a host's files are deleted and which are kept, and their deletion.

mod plan;
#[cfg(test)]
mod tests;

use crate::mounts::Mounts;
use anyhow::Context;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

pub use plan::{FileOptions, plan};

/// The store's name while it is deleted. A master must never start on a part of its log.
const DISCARDED_STORE: &str = "store.discarded";

#[derive(Debug, Default)]
pub struct FilePlan {
    /// To be unmounted before anything is deleted.
    pub mounts: Mounts,
    store: Option<PathBuf>,
    /// In the order of deletion.
    deleted: Vec<PathBuf>,
    /// The paths that a repeated reset needs in order to find the rest.
    deleted_last: Vec<PathBuf>,
    /// Removed if they end up empty, in this order.
    directories: Vec<PathBuf>,
    /// The paths that are not deleted, each with the reason.
    pub kept: BTreeMap<PathBuf, &'static str>,
}

impl FilePlan {
    /// All files and directory trees that will be deleted.
    pub fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.store.iter().chain(&self.deleted).chain(&self.deleted_last)
    }

    /// Deletes all but what a repeated reset needs. Continues after errors and returns them.
    pub fn delete_data(&self) -> Vec<anyhow::Error> {
        let mut errors: Vec<_> = self.deleted.iter().filter_map(|path| delete(path).err()).collect();

        if let Some(store) = &self.store {
            let discarded = store.with_file_name(DISCARDED_STORE);
            let renamed = std::fs::rename(store, &discarded).with_context(|| error_context(store));
            errors.extend(renamed.and_then(|()| delete(&discarded)).err());
        }

        errors
    }

    /// Deletes the rest, ending with the configuration, and the directories that have become empty.
    pub fn finish(&self) -> anyhow::Result<()> {
        self.deleted_last.iter().try_for_each(|path| delete(path))?;
        for dir in &self.directories {
            // Fails if something is kept in it, or if it is a mount point.
            let _ = std::fs::remove_dir(dir);
        }
        Ok(())
    }
}

/// Follows no symlink, and fails at a mount point.
fn delete(path: &Path) -> anyhow::Result<()> {
    let is_gone = || path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    match raftsman_sys::remove_tree(path) {
        Err(error) if !is_gone() => Err(error).with_context(|| error_context(path)),
        _ => Ok(()),
    }
}

fn error_context(path: &Path) -> String {
    format!("delete {}", path.display())
}
