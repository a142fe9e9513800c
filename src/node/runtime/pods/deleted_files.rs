//! Finds deleted files that containers still have open or mapped. They take disk space, but no directory lists them.

use crate::interface::{DeletedFile, DeletedFiles, Mount, MountSource};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Files of a volume that is mounted deeper count as the container's own.
const MAX_MOUNT_DEPTH: usize = 16;
const KCMP_FILES: libc::c_long = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    fn of(file: &fs::Metadata) -> Self {
        Self { device: file.dev(), inode: file.ino() }
    }
}

/// Scans the containers of one pod, and counts each file once. Blocks.
pub(super) struct Scan {
    /// The device of the pod's directory.
    device: u64,
    remaining_entries: usize,
    seen: HashSet<FileId>,
    pub result: DeletedFiles,
}

impl Scan {
    pub fn new(device: u64, max_entries: usize) -> Self {
        Self { device, remaining_entries: max_entries, seen: HashSet::new(), result: DeletedFiles::default() }
    }

    pub fn add_container(&mut self, name: &str, mounts: &[Mount], pids: &[i32]) {
        let targets = LazyCell::new(|| targets_by_source(mounts));

        for thread in pids.iter().flat_map(|pid| threads_with_own_files(*pid)) {
            let process = PathBuf::from(format!("/proc/{thread}"));

            for entry in entries(&process.join("fd")).chain(entries(&process.join("map_files"))) {
                if self.remaining_entries == 0 {
                    self.result.is_truncated = true;
                    return;
                }
                self.remaining_entries -= 1;

                let link = entry.path();
                let Some(file) = deleted_file(&link) else { continue };
                if !self.seen.insert(FileId::of(&file)) {
                    continue;
                }

                let mount = if file.dev() == self.device {
                    find_mount(&process, &link, &targets)
                } else if statfs(&link).is_ok_and(|stats| stats.filesystem_type() == OVERLAYFS_SUPER_MAGIC) {
                    None
                } else {
                    continue;
                };

                let bytes = file.blocks().saturating_mul(512);
                self.result.files.push(DeletedFile { container: name.to_owned(), mount, bytes });
            }
        }
    }
}

/// Empty if the process has exited.
fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

/// A thread can have its own descriptor table, and can outlive the main thread.
fn threads_with_own_files(pid: i32) -> Vec<i32> {
    let tasks = entries(Path::new(&format!("/proc/{pid}/task")));
    let mut threads: Vec<i32> = tasks.filter_map(|task| task.file_name().to_str()?.parse().ok()).collect();

    threads.dedup_by(|thread, previous| share_files(*thread, *previous));
    threads
}

/// Without kcmp(2), threads are taken to share their descriptors, as nearly all do.
#[allow(unsafe_code, reason = "nix has no wrapper for kcmp")]
fn share_files(first: i32, second: i32) -> bool {
    // SAFETY: with KCMP_FILES, the call takes only integers and accesses no memory of this process.
    let order = unsafe { libc::syscall(libc::SYS_kcmp, first, second, KCMP_FILES, 0_usize, 0_usize) };

    order == 0 || (order < 0 && nix::errno::Errno::last() != nix::errno::Errno::ESRCH)
}

/// Reads the link first, which unlike `stat` never waits for a remote file system.
fn deleted_file(link: &Path) -> Option<fs::Metadata> {
    let may_be_deleted = match fs::read_link(link) {
        Ok(path) => path.as_os_str().as_bytes().ends_with(b" (deleted)"),
        Err(error) => error.kind() == ErrorKind::InvalidFilename,
    };
    if !may_be_deleted {
        return None;
    }

    fs::metadata(link).ok().filter(|file| file.nlink() == 0)
}

fn file_id(path: &Path) -> Option<FileId> {
    fs::metadata(path).ok().map(|file| FileId::of(&file))
}

fn targets_by_source(mounts: &[Mount]) -> HashMap<FileId, PathBuf> {
    let writable = mounts.iter().filter(|mount| !mount.read_only);

    writable
        .filter_map(|mount| match &mount.source {
            MountSource::Bind(source) => Some((file_id(source)?, mount.target.clone())),
            MountSource::Tmpfs(_) => None,
        })
        .collect()
}

/// Compares inodes instead of names, because a mount's target may lead through a symlink.
fn find_mount(process: &Path, link: &Path, targets: &HashMap<FileId, PathBuf>) -> Option<PathBuf> {
    let path = fs::read_link(link).ok()?;
    let directory: PathBuf = path.parent()?.components().skip(1).take(MAX_MOUNT_DEPTH).collect();
    let root = process.join("root");

    directory.ancestors().find_map(|ancestor| targets.get(&file_id(&root.join(ancestor))?)).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::MountPropagation;

    #[test]
    fn a_deleted_file_counts_once_until_it_is_closed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, vec![1_u8; 1 << 20]).unwrap();
        let handles = [fs::File::open(&path).unwrap(), fs::File::open(&path).unwrap()];

        let device = fs::metadata(&path).unwrap().dev();
        let mounts = [Mount {
            source: MountSource::Bind(directory.path().to_owned()),
            target: "/data".into(),
            read_only: false,
            all_read_only: false,
            propagation: MountPropagation::None,
        }];
        let scan = |max_entries: usize| {
            let mut scan = Scan::new(device, max_entries);
            scan.add_container("main", &mounts, &[nix::unistd::getpid().as_raw()]);
            scan.result
        };
        let mebibytes = || -> u64 {
            scan(usize::MAX).files.iter().filter(|file| file.mount.is_some()).map(|file| file.bytes >> 20).sum()
        };
        assert_eq!(mebibytes(), 0);

        fs::remove_file(&path).unwrap();
        assert_eq!(mebibytes(), 1);
        assert!(scan(1).is_truncated);

        drop(handles);
        assert_eq!(mebibytes(), 0);
    }
}
