//! The directory of an SSH lab, and the removal of what a killed test has left.
//!
//! A lab's processes, namespaces and mounts end with the test's process. Its files and cgroups would stay.

use anyhow::{Context, Result};
use raftsman_cli::machine::Cgroups;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;
use tempfile::TempDir;

const PARENT: &str = "/var/tmp";
const PREFIX: &str = "raftsman-ssh-";
/// Locked for as long as the lab's process lives.
const LOCK_FILE: &str = "lock";

/// Removed when dropped.
pub(super) struct LabDir {
    dir: TempDir,
    _lock: File,
}

impl LabDir {
    pub(super) fn create() -> Result<Self> {
        let parent = Path::new(PARENT);

        for entry in fs::read_dir(parent).context(PARENT)? {
            let name = entry?.file_name().to_string_lossy().into_owned();

            if name.starts_with(PREFIX)
                && let Err(error) = remove_if_abandoned(parent, &name)
            {
                eprintln!("failed to remove the earlier lab {PARENT}/{name}: {error:#}");
            }
        }

        Self::create_in(parent)
    }

    fn create_in(parent: &Path) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;

        // The file gets its name only once it is locked, so that a concurrent test cannot take this lab for abandoned.
        let unnamed = dir.path().join("lock.new");
        let lock = File::create(&unnamed)?;
        lock.lock()?;
        fs::rename(unnamed, dir.path().join(LOCK_FILE))?;

        Ok(Self { dir, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// Returns the lock of a lab whose process has ended.
fn claim_abandoned(lab_dir: &Path) -> Result<Option<File>> {
    let lock = match File::open(lab_dir.join(LOCK_FILE)) {
        Ok(lock) => lock,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };

    match lock.try_lock() {
        Ok(()) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

fn remove_if_abandoned(parent: &Path, name: &str) -> Result<()> {
    let lab_dir = parent.join(name);
    let Some(_lock) = claim_abandoned(&lab_dir)? else { return Ok(()) };

    // A machine's cgroup is named after its lab.
    let prefix = format!("{name}-");
    for machine in Cgroups::at("")?.children().iter().filter(|cgroup| cgroup.starts_with(&prefix)) {
        let cgroups = Cgroups::at(machine)?;
        cgroups.kill()?;

        if let Some(error) = cgroups.remove().into_iter().next() {
            return Err(error);
        }
    }

    Ok(fs::remove_dir_all(lab_dir)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lab_whose_lock_is_free_is_abandoned() -> Result<()> {
        let parent = tempfile::tempdir()?;
        assert!(claim_abandoned(parent.path())?.is_none(), "a lab that is being created");

        let lab = LabDir::create_in(parent.path())?;
        assert!(claim_abandoned(lab.path())?.is_none(), "a running lab");

        lab._lock.unlock()?;
        assert!(claim_abandoned(lab.path())?.is_some());
        Ok(())
    }
}
