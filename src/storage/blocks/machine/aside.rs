//! Keeps an image readable as of one entry, by saving blocks aside before later entries overwrite them.

use super::Machine;
use crate::device::{BLOCK_SIZE, MAX_IO_BYTES, pieces};
use crate::error::Error;
use crate::group::Group;
use crate::image::{Checksum, Extent, Image};
use parking_lot::Mutex;
use raftsman_raft::files::File;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

const NAME: &str = "aside";

/// Each saved block's checksum, and its offset in the file.
type Slots = BTreeMap<u64, (Checksum, u64)>;

/// The saved blocks, in a file without a name. Its failures end only the snapshot.
pub(crate) struct Aside {
    file: Arc<dyn File>,
    max_blocks: u64,
    /// The volume's blocks when the snapshot began.
    volume_blocks: u64,
    /// The error is why the snapshot has ended.
    saved: Mutex<Result<Slots, String>>,
}

impl Aside {
    /// Fails only if the image cannot be read.
    pub(super) fn save(&self, image: &Image, blocks: &Range<u64>) -> io::Result<()> {
        let mut saved = self.saved.lock();
        for piece in pieces(blocks.start..blocks.end.min(self.volume_blocks), MAX_IO_BYTES as u64 / BLOCK_SIZE) {
            let Ok(slots) = &mut *saved else { break };
            if piece.clone().all(|block| slots.contains_key(&block)) {
                continue;
            }

            let old = image.read(piece.clone())?;
            if let Err(reason) = piece.into_iter().try_for_each(|block| self.save_block(slots, &old.block(block))) {
                *saved = Err(reason);
            }
        }

        Ok(())
    }

    fn save_block(&self, slots: &mut Slots, old: &Extent) -> Result<(), String> {
        if slots.contains_key(&old.first) {
            return Ok(());
        }
        if slots.len() as u64 >= self.max_blocks {
            return Err(format!("more than {} bytes were overwritten meanwhile", self.max_blocks * BLOCK_SIZE));
        }

        let offset = slots.len() as u64 * BLOCK_SIZE;
        if old.checksums[0] != Checksum::Hole {
            self.file.write_at(&old.data, offset).map_err(|error| error.to_string())?;
        }
        slots.insert(old.first, (old.checksums[0], offset));
        Ok(())
    }

    pub(super) fn interrupt(&self) {
        *self.saved.lock() = Err("this copy fell behind, and is being rebuilt".into());
    }

    fn read(&self, blocks: Range<u64>) -> Result<Vec<Extent>, String> {
        let saved = self.saved.lock();
        let read = |(&first, &(checksum, offset)): (&u64, &(Checksum, u64))| {
            let mut data = Vec::new();
            if checksum != Checksum::Hole {
                data.resize(BLOCK_SIZE as usize, 0);
                self.file.read_at(&mut data, offset).map_err(|error| error.to_string())?;
            }
            Ok(Extent { first, checksums: vec![checksum], data: data.into() })
        };

        saved.as_ref().map_err(String::clone)?.range(blocks).map(read).collect()
    }
}

impl Machine {
    /// Begins a snapshot as of the applied entry.
    pub(crate) fn set_aside(&self, max_bytes: u64) -> io::Result<Result<(Arc<Aside>, Group), Error>> {
        let mut state = self.exclusive()?;
        if state.aside.strong_count() > 0 {
            return Ok(Err(Error::Busy("a snapshot of this copy")));
        }
        if !self.view().is_settled() {
            return Ok(Err(Error::NoQuorum));
        }

        let group = self.view().group.clone();
        Ok(self.create_aside_file().map_err(Error::Io).map(|file| {
            let aside = Arc::new(Aside {
                file,
                max_blocks: max_bytes / BLOCK_SIZE,
                volume_blocks: group.size / BLOCK_SIZE,
                saved: Mutex::new(Ok(BTreeMap::new())),
            });
            state.aside = Arc::downgrade(&aside);
            (aside, group)
        }))
    }

    fn create_aside_file(&self) -> io::Result<Arc<dyn File>> {
        if self.files.list()?.iter().any(|name| name == NAME) {
            self.files.remove(NAME)?;
        }

        let file = self.files.create(NAME)?;
        self.files.remove(NAME).map(|()| file)
    }

    /// Returns the blocks as of the snapshot, and those of them that are no longer in the image.
    pub(crate) fn read_aside(
        &self,
        aside: &Aside,
        blocks: Range<u64>,
    ) -> io::Result<Result<(Extent, Vec<u64>), Error>> {
        let _state = self.shared()?;
        let mut extent = self.or_fail(self.image.read(blocks.clone()))?;

        Ok(aside.read(blocks).map_err(Error::SnapshotEnded).map(|saved| {
            extent.overlay(&saved);
            (extent, saved.iter().map(|block| block.first).collect())
        }))
    }
}
