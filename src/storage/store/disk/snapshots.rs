//! Snapshot directories, which hold the files of a checkpoint.

use crate::files::{Files, Tree};
use crate::raft::types::SnapshotMeta;
use crate::rt;
use std::fmt;
use std::io;
use std::sync::Arc;

/// A snapshot's directory. Removed when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct SnapshotDir(Arc<RemoveOnDrop>);

struct RemoveOnDrop {
    tree: Arc<dyn Tree>,
    name: String,
}

impl fmt::Debug for RemoveOnDrop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        let tree = self.tree.clone();
        let name = std::mem::take(&mut self.name);
        // Do not block the Raft thread. If the runtime shuts down first, the next start removes the directory.
        match tokio::runtime::Handle::try_current() {
            Ok(_) => {
                rt::spawn(rt::blocking(move || remove(&*tree, &name)));
            }
            Err(_) => remove(&*tree, &name),
        }
    }
}

fn remove(tree: &dyn Tree, name: &str) {
    if let Err(error) = tree.remove(name) {
        tracing::warn!(%error, "failed to remove an old snapshot");
    }
}

impl SnapshotDir {
    pub(crate) fn new(tree: Arc<dyn Tree>, name: String) -> Self {
        Self(Arc::new(RemoveOnDrop { tree, name }))
    }

    /// The path relative to the data directory.
    pub(crate) fn name(&self) -> &str {
        &self.0.name
    }

    /// Later snapshots have higher numbers.
    pub(crate) fn number(&self) -> Option<u64> {
        self.name().rsplit('/').next()?.parse().ok()
    }

    /// Opens the directory, creating it if necessary.
    pub(crate) fn open(&self) -> io::Result<Arc<dyn Files>> {
        self.0.tree.directory(self.name())
    }

    /// File names and sizes, sorted by name.
    pub(crate) fn files(&self) -> io::Result<Vec<(String, u64)>> {
        let directory = self.open()?;
        let sized = |name: String| directory.open(&name)?.size().map(|size| (name, size));
        directory.list()?.into_iter().map(sized).collect()
    }
}

/// A snapshot on this member's disk.
#[derive(Debug, Clone)]
pub(crate) struct LocalSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) directory: SnapshotDir,
}

/// Whether `name` is a single path component, as every file name in a snapshot must be.
pub(crate) fn is_plain_file_name(name: &str) -> bool {
    !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\\', '\0'])
}
