//! Finds the files of a volume that have changed since a backup began, and makes restic read them again.
//!
//! restic skips a file whose size, times and inode are those in the previous snapshot. A write through `mmap` updates the
//! times only if its page is clean, so restic can read a file between two writes and never notice the second.
//!
//! A [`Baseline`] therefore first writes all pages back. From then on, the first write to any page updates its file's
//! ctime, so a file with an older ctime is unchanged. All others are suspect. [`Baseline::mark_changed`] gives them a new
//! ctime: before the frozen pass, which then reads them, and after it, because their pages are still dirty.

use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, Timespec, Timestamps, UTIME_OMIT};
use rustix::io::Errno;
use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Timestamps come from a coarse clock, and a long `write` sets them when it begins.
const MARGIN: Duration = Duration::from_secs(1);

/// Each level takes two of the agent's file descriptors.
const MAX_DEPTH: usize = 256;

/// ext4, XFS, Btrfs, F2FS and overlayfs. Others, such as tmpfs, may not notice a write through `mmap` at all.
const TRACKING_FILE_SYSTEMS: [u32; 5] = [0xEF53, 0x5846_5342, 0x9123_683E, 0xF2F5_2010, 0x794C_7630];

/// A file counts as sparse if its holes are this large in total.
pub(crate) const MIN_HOLE_BYTES: u64 = 4 << 20;

/// The moment from which every write to a volume shows in a ctime. All methods block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Baseline {
    wall: SystemTime,
    monotonic: Instant,
    /// If false, timestamps prove nothing, and restic must read every file.
    pub(crate) tracks_writes: bool,
}

/// What a walk over a whole volume has seen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(crate) has_sparse_files: bool,
    /// The space that a restore of the files needs.
    pub(crate) disk_bytes: u64,
}

impl Survey {
    /// Of a volume that nothing writes to. Blocks.
    pub(crate) fn of_still(directory: &Path) -> io::Result<Self> {
        let mut walk = Walk { threshold: Duration::MAX, on_change: OnChange::Stop, survey: Self::default() };
        walk.run(directory).map(|_| walk.survey)
    }
}

impl Baseline {
    pub(crate) fn establish(directory: &Path) -> io::Result<Self> {
        let root = File::open(directory)?;
        let tracks_writes = TRACKING_FILE_SYSTEMS.contains(&(fs::fstatfs(&root)?.f_type as u32));
        let baseline = Self { wall: SystemTime::now(), monotonic: Instant::now(), tracks_writes };

        raftsman_sys::sync_file_system(&root)?;
        Ok(baseline)
    }

    /// In Unix time. If the clock was set back, later changes have earlier times.
    fn threshold(&self) -> Duration {
        let since_epoch = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let by_current_clock = since_epoch(SystemTime::now()).saturating_sub(self.monotonic.elapsed());

        since_epoch(self.wall).min(by_current_clock).saturating_sub(MARGIN)
    }

    /// Returns `None` unless the whole volume is as it was at the baseline.
    pub(crate) fn survey_if_unchanged(&self, directory: &Path) -> io::Result<Option<Survey>> {
        if !self.tracks_writes {
            return Ok(None);
        }

        let mut walk = Walk { threshold: self.threshold(), on_change: OnChange::Stop, survey: Survey::default() };
        Ok(walk.run(directory)?.is_continue().then_some(walk.survey))
    }

    /// Updates the ctime, and nothing else, of each file that may have changed since the baseline.
    pub(crate) fn mark_changed(&self, directory: &Path) -> io::Result<Survey> {
        let mut walk = Walk { threshold: self.threshold(), on_change: OnChange::Mark, survey: Survey::default() };
        walk.run(directory).map(|_| walk.survey)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OnChange {
    Stop,
    Mark,
}

/// Goes by file descriptors and follows no link, because a pod can rearrange the volume meanwhile.
struct Walk {
    threshold: Duration,
    on_change: OnChange,
    survey: Survey,
}

impl Walk {
    fn run(&mut self, directory: &Path) -> io::Result<ControlFlow<()>> {
        self.directory(File::open(directory)?.as_fd(), 0)
    }

    fn directory(&mut self, directory: BorrowedFd<'_>, depth: usize) -> io::Result<ControlFlow<()>> {
        if depth > MAX_DEPTH {
            return Err(io::Error::other(format!("directories are nested more than {MAX_DEPTH} deep")));
        }

        for entry in Dir::read_from(directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if name != c"." && name != c".." && self.entry(directory, name, depth)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }

        // Last, so that it also shows the entries that were removed or replaced during the walk.
        Ok(self.proceed_after(&fs::fstat(directory)?))
    }

    fn entry(&mut self, parent: BorrowedFd<'_>, name: &CStr, depth: usize) -> io::Result<ControlFlow<()>> {
        let stat = match fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(ControlFlow::Continue(())),
            other => other?,
        };

        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
                match fs::openat2(parent, name, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV)
                {
                    // It was replaced, or it is a mount, which restic does not see either.
                    Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => Ok(ControlFlow::Continue(())),
                    child => self.directory(child?.as_fd(), depth + 1),
                }
            }
            FileType::RegularFile => {
                let holes = (stat.st_size as u64).saturating_sub(stat.st_blocks as u64 * 512);
                self.survey.has_sparse_files |= holes >= MIN_HOLE_BYTES;
                let restored = stat.st_size as u64 - if holes >= MIN_HOLE_BYTES { holes } else { 0 };
                let links: u64 = stat.st_nlink.max(1) as _;
                self.survey.disk_bytes = self.survey.disk_bytes.saturating_add(restored / links);

                if self.on_change == OnChange::Mark && self.has_changed(&stat) {
                    update_ctime(parent, name, &stat)?;
                }
                Ok(self.proceed_after(&stat))
            }
            _ => Ok(self.proceed_after(&stat)),
        }
    }

    fn has_changed(&self, stat: &Stat) -> bool {
        Duration::new(stat.st_ctime.max(0) as u64, stat.st_ctime_nsec as u32) >= self.threshold
    }

    fn proceed_after(&self, stat: &Stat) -> ControlFlow<()> {
        let stops = self.on_change == OnChange::Stop && self.has_changed(stat);
        if stops { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Sets the access time to what it is. `chmod` or `chown` could undo a concurrent change that matters.
fn update_ctime(parent: BorrowedFd<'_>, name: &CStr, stat: &Stat) -> io::Result<()> {
    let times = Timestamps {
        last_access: Timespec { tv_sec: stat.st_atime as _, tv_nsec: stat.st_atime_nsec as _ },
        last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
    };

    match fs::utimensat(parent, name, &times, AtFlags::SYMLINK_NOFOLLOW) {
        // A file that is immutable or append-only cannot be mapped for writing.
        Err(Errno::NOENT | Errno::PERM) => Ok(()),
        other => Ok(other?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_sys::SharedPage;
    use std::os::unix::fs::{MetadataExt as _, symlink};
    use std::sync::atomic::Ordering;

    fn walk(root: &Path, threshold: Duration, on_change: OnChange) -> (bool, Survey) {
        let mut walk = Walk { threshold, on_change, survey: Survey::default() };
        (walk.run(root).unwrap().is_continue(), walk.survey)
    }

    fn ctime(path: &Path) -> Duration {
        let metadata = std::fs::symlink_metadata(path).unwrap();
        Duration::new(metadata.ctime() as u64, metadata.ctime_nsec() as u32)
    }

    /// Returns a time after every earlier change, and not after any later one.
    fn next_tick() -> Duration {
        let probe = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(probe.path(), "x").unwrap();
        let start = ctime(probe.path());
        while ctime(probe.path()) == start {
            std::fs::write(probe.path(), "x").unwrap();
        }
        ctime(probe.path())
    }

    #[test]
    fn any_change_ends_the_claim_that_a_volume_is_unchanged() {
        let changes: [fn(&Path); 3] = [
            |root| std::fs::write(root.join("a/b/file"), "new").unwrap(),
            |root| std::fs::remove_file(root.join("a/b/file")).unwrap(),
            |root| symlink("/", root.join("link")).unwrap(),
        ];

        for change in changes {
            let root = tempfile::tempdir().unwrap();
            std::fs::create_dir_all(root.path().join("a/b")).unwrap();
            std::fs::write(root.path().join("a/b/file"), "old").unwrap();
            let threshold = next_tick();
            assert!(walk(root.path(), threshold, OnChange::Stop).0);

            change(root.path());
            assert!(!walk(root.path(), threshold, OnChange::Stop).0);
        }
    }

    #[test]
    fn a_write_through_mmap_to_a_page_that_was_dirty_before_the_baseline_is_seen() {
        let root = tempfile::tempdir().unwrap();
        let page = SharedPage::from_file(&root.path().join("mapped")).unwrap();
        page.u64s[0].store(1, Ordering::SeqCst);

        let baseline = Baseline::establish(root.path()).unwrap();
        let threshold = next_tick();
        assert!(walk(root.path(), threshold, OnChange::Stop).0);

        page.u64s[0].store(2, Ordering::SeqCst);
        let is_unchanged = walk(root.path(), threshold, OnChange::Stop).0;
        // On any other file system, restic reads every file.
        assert!(!is_unchanged || !baseline.tracks_writes);
    }

    #[test]
    fn only_the_changed_files_of_the_volume_get_a_new_ctime() {
        let [root, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [old, new, foreign] = [root.path().join("old"), root.path().join("new"), outside.path().join("file")];
        File::create(&old).unwrap().set_len(MIN_HOLE_BYTES).unwrap();

        let threshold = next_tick();
        std::fs::write(&new, "x").unwrap();
        std::fs::write(&foreign, "x").unwrap();
        symlink(outside.path(), root.path().join("directory")).unwrap();
        symlink(&foreign, root.path().join("file")).unwrap();
        let modified = new.metadata().unwrap().modified().unwrap();

        let before_walk = next_tick();
        assert_eq!(
            walk(root.path(), threshold, OnChange::Mark),
            (true, Survey { has_sparse_files: true, disk_bytes: 1 })
        );

        assert_eq!([&old, &new, &foreign].map(|path| ctime(path) >= before_walk), [false, true, false]);
        assert_eq!(new.metadata().unwrap().modified().unwrap(), modified);
    }
}
