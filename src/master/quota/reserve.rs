//! The reserve: disk space and inodes set aside, so that a master whose disk has filled up can go on and serve deletes.

use crate::limits::{Limits, MIB};
use crate::machine::{DiskSpace, free_inodes};
use crate::release::{ReleasePlanner, Step};
use raftsman_store::LOG_RESERVE_DIR;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PROBE_BYTES: u64 = MIB;

/// Enough for the files that RocksDB creates when it opens and flushes, a snapshot, and a few segments of the log.
const RESERVED_INODES: u64 = 128;
const NEEDED_INODES: u64 = 32;
const INODES_FOR_ALLOCATION: u64 = 2 * RESERVED_INODES;
const PROBE_INODES: u64 = 8;

/// The kernel has no notification for free space.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The file `reserve` in the store's directory, and the empty files in `reserve-inodes` beside it.
///
/// On a full disk they are released as soon as nothing else would take their place (see [`crate::release`]), and they are
/// allocated again once the disk has room. Until that release, the log takes the files in [`LOG_RESERVE_DIR`] by itself.
#[derive(Debug)]
pub struct Reserve {
    directory: PathBuf,
    limits: Limits,
    bytes: ReleasePlanner,
    inodes: ReleasePlanner,
}

impl Reserve {
    pub fn new(directory: &Path, limits: Limits) -> Self {
        Self {
            directory: directory.to_owned(),
            limits,
            bytes: ReleasePlanner::new(PROBE_BYTES),
            inodes: ReleasePlanner::new(PROBE_INODES),
        }
    }

    fn file(&self) -> PathBuf {
        self.directory.join("reserve")
    }

    fn inode_dir(&self) -> PathBuf {
        self.directory.join("reserve-inodes")
    }

    fn held_bytes(&self) -> u64 {
        fs::metadata(self.file()).map_or(0, |metadata| metadata.len())
    }

    /// The files are numbered from 0 without gaps, so that one lookup tells whether there are this many.
    fn holds_inodes(&self, count: u64) -> bool {
        self.inode_dir().join((count - 1).to_string()).exists()
    }

    /// Releases the reserve if the disk is low. Call it before the store opens.
    ///
    /// While the disk is full and something keeps writing to it, this waits: the store could not open, and would lose its reserve.
    pub async fn make_room(mut self) {
        let needed = self.limits.reserve(u64::MAX);
        let wanted = self.limits.headroom(self.limits.quota).max(needed);
        let mut has_warned = false;

        while let Some(DiskSpace { free, .. }) = DiskSpace::from_path(&self.directory) {
            let lacks_bytes = free < needed && self.held_bytes() > 0;
            let lacks_inodes =
                free_inodes(&self.directory).is_some_and(|free| free < NEEDED_INODES) && self.holds_inodes(1);

            if let Err(error) = self.release(free, wanted) {
                tracing::warn!(%error, "cannot release the store's reserve");
                return;
            }
            if !(lacks_bytes || lacks_inodes || self.is_probing()) {
                return;
            }

            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    directory = %self.directory.display(),
                    "the store's disk is nearly full; the master starts once it has room or nothing keeps filling it"
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_probing(&self) -> bool {
        self.bytes.is_probing() || self.inodes.is_probing()
    }

    /// Releases the reserve of a running master whose next log segment would not fit. Otherwise sizes it for `data` bytes of
    /// objects and history. Blocks.
    pub(crate) fn maintain(&mut self, data: u64, free: u64) -> io::Result<()> {
        self.release(free, self.limits.segment_floor())?;
        if self.is_probing() {
            return Ok(());
        }

        let free = self.allocate_segments(data, free)?;
        self.resize_file(data, free)?;
        self.allocate_inodes()
    }

    /// Whether the disk is full: it needs the reserve, or has had no room for it since its release. Blocks.
    pub(crate) fn is_disk_full(&self, data: u64, free: u64) -> bool {
        let has_no_room = self.held_bytes() == 0 && !self.fits(self.limits.reserve(data), data, free);
        let lacks_bytes = free < self.limits.segment_floor() || has_no_room;

        let needed_inodes = if self.holds_inodes(1) { NEEDED_INODES } else { INODES_FOR_ALLOCATION };
        let lacks_inodes = free_inodes(&self.directory).is_some_and(|free| free < needed_inodes);

        lacks_bytes || lacks_inodes || self.is_probing()
    }

    /// Whether `bytes` can be set aside without taking from the disk's headroom.
    fn fits(&self, bytes: u64, data: u64, free: u64) -> bool {
        free >= bytes + self.limits.headroom(data) / 4 * 5
    }

    /// Takes the next step towards a release, if fewer than `needed` bytes or too few inodes are free.
    fn release(&mut self, free: u64, needed: u64) -> io::Result<()> {
        let now = Instant::now();

        let held = self.held_bytes();
        match self.bytes.next(now, free, if held > 0 { needed } else { 0 }) {
            Step::Keep => {}
            Step::Probe => self.truncate(held.saturating_sub(PROBE_BYTES))?,
            Step::Release => {
                self.truncate(0)?;
                tracing::warn!(free, "the store's disk is nearly full; released the reserve file");
            }
        }

        let Some(free) = free_inodes(&self.directory) else { return Ok(()) };
        let needed = if self.holds_inodes(1) { NEEDED_INODES } else { 0 };
        match self.inodes.next(now, free, needed) {
            Step::Keep => {}
            Step::Probe => self.remove_inodes(PROBE_INODES)?,
            Step::Release => {
                self.remove_inodes(RESERVED_INODES)?;
                tracing::warn!(free, "the store's disk is out of inodes; released the reserved ones");
            }
        }

        Ok(())
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(self.file())?;
        file.set_len(bytes)?;

        // A journaling file system reuses blocks only after their release is committed.
        file.sync_all()
    }

    fn remove_inodes(&self, count: u64) -> io::Result<()> {
        let files = (0..RESERVED_INODES).rev().map(|number| self.inode_dir().join(number.to_string()));

        files.filter(|file| file.exists()).take(count as usize).try_for_each(fs::remove_file)
    }

    /// Replaces the files that the log has taken, but not out of the disk's headroom. Returns the space that is then free.
    fn allocate_segments(&self, data: u64, mut free: u64) -> io::Result<u64> {
        let directory = self.directory.join(LOG_RESERVE_DIR);
        let size = self.limits.segment();

        for number in 0..self.limits.reserved_segments() {
            let path = directory.join(number.to_string());
            let is_reserved = fs::metadata(&path).is_ok_and(|metadata| metadata.len() == size);
            if is_reserved || !self.fits(size, data, free) {
                continue;
            }

            // The log takes only a file of its size, which this has once it is completely allocated.
            fs::create_dir_all(&directory)?;
            let file = File::create(path)?;
            let length = size.try_into().map_err(io::Error::other)?;
            nix::fcntl::posix_fallocate(&file, 0, length)?;
            file.sync_all()?;
            free -= size;
        }

        Ok(free)
    }

    /// Never grows the file into the disk's headroom.
    fn resize_file(&self, data: u64, free: u64) -> io::Result<()> {
        let size = self.held_bytes();
        let wanted = self.limits.reserve(data);
        let too_large = size > 2 * wanted || size > self.limits.reserve(u64::MAX);
        let can_grow = size < wanted && self.fits(wanted - size, data, free);
        if !too_large && !can_grow {
            return Ok(());
        }

        let file = OpenOptions::new().write(true).create(true).truncate(false).open(self.file())?;
        if too_large {
            return file.set_len(wanted);
        }
        Ok(nix::fcntl::posix_fallocate(&file, 0, wanted.try_into().map_err(io::Error::other)?)?)
    }

    fn allocate_inodes(&self) -> io::Result<()> {
        let has_room = || free_inodes(&self.directory).is_some_and(|free| free >= INODES_FOR_ALLOCATION);
        if self.holds_inodes(RESERVED_INODES) || !has_room() {
            return Ok(());
        }

        fs::create_dir_all(self.inode_dir())?;
        (0..RESERVED_INODES).try_for_each(|number| File::create(self.inode_dir().join(number.to_string())).map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    /// Lets a probe's time pass, and returns the MiB that the file then takes.
    async fn maintain(reserve: &mut Reserve, data: u64, free: u64) -> u64 {
        tokio::time::advance(Duration::from_secs(2)).await;
        reserve.maintain(data, free).unwrap();

        fs::metadata(reserve.file()).unwrap().blocks() * 512 / MIB
    }

    #[tokio::test(start_paused = true)]
    async fn the_reserve_takes_real_space_and_is_released_only_when_that_stays_free() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = &mut Reserve::new(directory.path(), Limits::new(128 * MIB, u64::MAX, None));

        assert_eq!(maintain(reserve, MIB, 100 * MIB).await, 16);

        assert_eq!(maintain(reserve, MIB, 0).await, 15);
        assert_eq!(maintain(reserve, MIB, 0).await, 15, "a writer took the probe");

        assert_eq!(maintain(reserve, MIB, 0).await, 14);
        assert_eq!(maintain(reserve, MIB, MIB).await, 0);
        assert_eq!(maintain(reserve, MIB, 15 * MIB).await, 0, "released space must stay free");

        assert_eq!(maintain(reserve, MIB, 100 * MIB).await, 16);
    }

    #[tokio::test(start_paused = true)]
    async fn the_disk_is_full_until_it_has_room_for_the_reserve_again() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = &mut Reserve::new(directory.path(), Limits::new(128 * MIB, u64::MAX, None));

        for (free, is_full) in [(100, false), (10, false), (0, true), (1, true), (17, true), (40, true), (100, false)] {
            maintain(reserve, MIB, free * MIB).await;
            assert_eq!(reserve.is_disk_full(MIB, free * MIB), is_full, "{free} MiB");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_reserve_is_released_at_the_free_space_that_a_full_ext4_reports() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = &mut Reserve::new(directory.path(), Limits::new(2048 * MIB, u64::MAX, None));

        assert_eq!(maintain(reserve, MIB, 1024 * MIB).await, 32);

        assert_eq!(maintain(reserve, MIB, 16 * MIB).await, 31);
        assert_eq!(maintain(reserve, MIB, 17 * MIB).await, 0);
    }
}
