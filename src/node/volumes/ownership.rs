//! `fsGroup`: changes the group and permissions of a volume's files so that the pod can use them.
//!
//! Mirrors Kubernetes' `pkg/volume/volume_linux.go`.

use crate::{HostError, VolumeError};
use nix::libc::{O_NOFOLLOW, O_PATH};
use std::fs::{File, Metadata, OpenOptions, Permissions, ReadDir, read_dir, set_permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown, lchown};
use std::path::{Path, PathBuf};

/// The bits added to files of writable and of read-only volumes.
const READ_WRITE: u32 = 0o660;
const READ: u32 = 0o440;
/// Execute and setgid, so that new files inherit the group.
const DIRECTORY_BITS: u32 = 0o2110;

/// The group to apply to a volume, and whether it gets write access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FsGroup {
    pub group: u32,
    pub read_only: bool,
}

/// A directory being walked. It is held open because a pod that shares the volume could replace it with a symlink.
struct OpenDir {
    directory: File,
    entries: ReadDir,
}

fn path_of(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

impl OpenDir {
    fn new(directory: File) -> io::Result<Self> {
        Ok(Self { entries: read_dir(path_of(&directory))?, directory })
    }
}

impl FsGroup {
    fn required_bits(self, metadata: &Metadata) -> u32 {
        let files = if self.read_only { READ } else { READ_WRITE };
        if metadata.is_dir() { files | DIRECTORY_BITS } else { files }
    }

    /// Whether the volume root already has the group and permissions (`fsGroupChangePolicy: OnRootMismatch`).
    pub fn matches_root(self, root: &Path) -> bool {
        let matches = |metadata: Metadata| {
            let bits = self.required_bits(&metadata);
            metadata.is_dir() && metadata.gid() == self.group && metadata.mode() & bits == bits
        };
        root.metadata().is_ok_and(matches)
    }

    /// Applies the group recursively, to `root` last so that an interrupted run is repeated. Symlinks are not followed.
    /// A failure on a single file is only logged, as in the kubelet. Blocks.
    ///
    /// # Errors
    ///
    /// A directory cannot be read.
    pub fn apply(self, root: &Path) -> Result<(), VolumeError> {
        let failed = |source| HostError::FsGroup { path: root.to_owned(), group: self.group, source };
        let first_failure = self.walk(root).map_err(failed)?;
        if let Some((path, error)) = first_failure {
            tracing::warn!(path = %path.display(), group = self.group, %error, "failed to change the group or mode of a volume file");
        }
        Ok(())
    }

    /// Returns the first file that could not be changed.
    fn walk(self, root: &Path) -> io::Result<Option<(PathBuf, io::Error)>> {
        let mut first_failure = None;
        let mut record = |path: PathBuf, finished: io::Result<()>| {
            if let Err(error) = finished {
                first_failure.get_or_insert((path, error));
            }
        };

        let root_file = OpenOptions::new().read(true).custom_flags(O_PATH).open(root)?;
        if !root_file.metadata()?.is_dir() {
            record(root.to_owned(), self.apply_to_file(&root_file));
            return Ok(first_failure);
        }

        let mut stack = vec![OpenDir::new(root_file)?];
        while let Some(current) = stack.last_mut() {
            let Some(entry) = current.entries.next() else {
                if let Some(finished) = stack.pop() {
                    record(root.to_owned(), self.apply_to_file(&finished.directory));
                }
                continue;
            };

            let path = path_of(&current.directory).join(entry?.file_name());
            let Ok(file) = OpenOptions::new().read(true).custom_flags(O_PATH | O_NOFOLLOW).open(&path) else {
                // Removed in the meantime.
                continue;
            };

            let kind = file.metadata()?.file_type();
            if kind.is_dir() {
                stack.push(OpenDir::new(file)?);
            } else if kind.is_symlink() {
                // The mode of a symlink is ignored.
                record(path.clone(), lchown(&path, None, Some(self.group)));
            } else {
                record(path, self.apply_to_file(&file));
            }
        }

        Ok(first_failure)
    }

    fn apply_to_file(self, file: &File) -> io::Result<()> {
        let path = path_of(file);
        let metadata = file.metadata()?;
        if metadata.gid() != self.group {
            chown(&path, None, Some(self.group))?;
        }
        // `chown` may have cleared the setuid and setgid bits.
        let mode = metadata.mode() & 0o7777 | self.required_bits(&metadata);
        if file.metadata()?.mode() & 0o7777 != mode {
            set_permissions(&path, Permissions::from_mode(mode))?;
        }
        Ok(())
    }
}
