//! What has changed in an image: since an index by chunk, and since a moment by block. Transfers and repairs use it.

use super::{Machine, State};
use crate::device::BLOCK_SIZE;
use crate::group::Group;
use crate::image::Extent;
use crate::protocol::{Piece, Started};
use crate::types::LogId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Records the blocks that entries change, until it is dropped.
pub(crate) struct Changes {
    chunk_blocks: u64,
    /// For each chunk, one bit per block.
    masks: Mutex<BTreeMap<u64, u64>>,
    /// The blocks in `masks`, counted once for each change.
    written_blocks: AtomicU64,
    /// A transfer may have changed the image, which is not recorded.
    is_incomplete: AtomicBool,
}

/// The blocks that changed up to a state.
pub(crate) struct ChangeSet {
    chunk_blocks: u64,
    masks: BTreeMap<u64, u64>,
    pub(crate) group: Group,
}

impl ChangeSet {
    pub(crate) fn bytes(&self) -> u64 {
        self.masks.values().map(|mask| u64::from(mask.count_ones()) * BLOCK_SIZE).sum()
    }

    /// Each is within one chunk.
    pub(crate) fn runs(&self) -> impl Iterator<Item = Range<u64>> + Send {
        self.masks.iter().flat_map(|(chunk, mask)| runs(chunk * self.chunk_blocks, *mask))
    }
}

impl Changes {
    /// How much was written since the changes were last taken.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_blocks.load(Ordering::Relaxed) * BLOCK_SIZE
    }

    pub(super) fn record(&self, blocks: &Range<u64>) {
        self.written_blocks.fetch_add(blocks.end - blocks.start, Ordering::Relaxed);

        let mut masks = self.masks.lock();
        for block in blocks.clone() {
            *masks.entry(block / self.chunk_blocks).or_default() |= 1 << (block % self.chunk_blocks);
        }
    }

    pub(super) fn interrupt(&self) {
        self.is_incomplete.store(true, Ordering::Relaxed);
    }

    fn may_contain(&self, block: u64) -> bool {
        let mask = self.masks.lock().get(&(block / self.chunk_blocks)).copied().unwrap_or(0);
        self.is_incomplete.load(Ordering::Relaxed) || mask & (1 << (block % self.chunk_blocks)) != 0
    }
}

/// The runs of consecutive blocks in a chunk's mask.
fn runs(first: u64, mut mask: u64) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        if mask == 0 {
            return None;
        }

        let start = mask.trailing_zeros();
        let end = start + (mask >> start).trailing_ones();
        mask &= u64::MAX.unbounded_shl(end);
        Some(first + u64::from(start)..first + u64::from(end))
    })
}

impl Machine {
    /// Starts to record changes, and returns the state from which they count.
    pub(crate) fn track(&self) -> io::Result<(Arc<Changes>, Group)> {
        let mut state = self.exclusive()?;
        let changes = Arc::new(Changes {
            chunk_blocks: self.image.chunk_blocks,
            masks: Mutex::default(),
            written_blocks: AtomicU64::new(0),
            // A transfer interrupts only the trackers that exist when it begins.
            is_incomplete: AtomicBool::new(!self.view().is_settled()),
        });
        state.trackers.retain(|tracker| tracker.strong_count() > 0);
        state.trackers.push(Arc::downgrade(&changes));

        Ok((changes, self.view().group.clone()))
    }

    pub(crate) fn take_changes(&self, changes: &Changes) -> io::Result<ChangeSet> {
        let _state = self.shared()?;
        let masks = std::mem::take(&mut *changes.masks.lock());
        changes.written_blocks.store(0, Ordering::Relaxed);

        Ok(ChangeSet { chunk_blocks: changes.chunk_blocks, masks, group: self.view().group.clone() })
    }

    /// Those of the chunks of which a transfer's receiver lacks a change.
    pub(crate) fn changed_chunks(&self, chunks: Range<u64>, receiver: &Started) -> io::Result<Vec<u64>> {
        let state = self.shared()?;
        let versions = self.versions(&state, chunks.clone())?;

        let changed = chunks.zip(versions).filter(|(chunk, version)| *version > receiver.known_index(*chunk));
        Ok(changed.map(|(chunk, _)| chunk).collect())
    }

    fn versions(&self, state: &State, chunks: Range<u64>) -> io::Result<Vec<u64>> {
        let stored = self.or_fail(self.image.versions(chunks.clone()))?;
        Ok(chunks.zip(stored).map(|(chunk, stored)| state.versions.get(&chunk).copied().unwrap_or(stored)).collect())
    }

    /// Reads runs of blocks, each within one chunk, as they are now.
    pub(crate) fn read_pieces(&self, runs: &[Range<u64>]) -> io::Result<Vec<Piece>> {
        let read = |blocks: &Range<u64>| {
            let state = self.shared()?;
            let version = self.versions(&state, self.image.chunks_of(blocks))?.into_iter().max().unwrap_or(u64::MAX);
            Ok(Piece { version, extent: self.or_fail(self.image.read(blocks.clone()))? })
        };

        runs.iter().map(read).collect()
    }

    /// Reads a block for another copy's repair, with the entry as of which it is right. `None` if unsettled.
    pub(crate) fn read_settled(&self, block: u64) -> io::Result<Option<(Option<LogId>, Extent)>> {
        let _state = self.shared()?;
        let applied = {
            let view = self.view();
            if !view.is_settled() || block >= view.group.size / BLOCK_SIZE {
                return Ok(None);
            }
            view.group.applied
        };

        Ok(Some((applied, self.or_fail(self.image.read(block..block + 1))?)))
    }

    /// Replaces a block with its contents as of an applied entry since tracking began, unless it has changed meanwhile.
    pub(crate) fn mend(&self, changes: &Changes, block: &Extent) -> io::Result<()> {
        let _state = self.exclusive()?;
        if changes.may_contain(block.first) {
            return Ok(());
        }

        self.or_fail(self.image.store(block))?;
        // The repair is in no log, so the next checkpoint has to sync it.
        self.update_view(|view| view.unsynced_bytes += BLOCK_SIZE);
        self.counters.lock().repaired_blocks += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::Image;
    use crate::meta::{Horizon, Meta, MetaFile};
    use crate::options::Options;
    use crate::protocol::Cursor;
    use crate::types::{CommittedLeaderId, CopyId, Lineage};
    use bytes::Bytes;
    use raftsman_raft::files::{Files, RealFiles};
    use std::path::Path;

    const TERM: u64 = 1;

    fn group_at(index: u64) -> Group {
        Group { applied: Some(LogId::new(CommittedLeaderId::new(TERM), index)), size: BLOCK_SIZE, ..Group::default() }
    }

    /// A copy of one block, in the middle of a transfer.
    fn receiver(directory: &Path) -> Machine {
        let files: Arc<dyn Files> = Arc::new(RealFiles::open(directory).unwrap());
        let image = Image::create(&*files, 1).unwrap();
        image.reserve(BLOCK_SIZE).unwrap();
        image.initialize(0..1).unwrap();

        let meta = Meta {
            volume: "volume".into(),
            id: CopyId { lineage: Lineage(1), member: 1 },
            chunk_blocks: 1,
            log: Options::default().log_budget(BLOCK_SIZE),
            capacity: BLOCK_SIZE,
            group: group_at(1),
            is_transferred: false,
            horizon: Horizon { entry: None, transfer_term: Some(TERM) },
            cursor: Cursor::default(),
            ended_epoch: 0,
            is_retired: false,
            recovering: None,
            previous: None,
        };
        MetaFile::create(&*files, &meta).unwrap();
        let (meta_file, meta) = MetaFile::open(&*files).unwrap();

        let lock = files.lock().unwrap();
        Machine::new(files, lock, image, meta_file, meta, None)
    }

    #[test]
    fn a_repair_that_began_during_a_transfer_keeps_the_transferred_block() {
        let directory = tempfile::tempdir().unwrap();
        let machine = receiver(directory.path());
        let stale = machine.image.read(0..1).unwrap();
        let (changes, _) = machine.track().unwrap();

        let transferred = Bytes::from(vec![7; BLOCK_SIZE as usize]);
        machine.image.write(0, transferred.clone()).unwrap();
        machine.update_view(|view| {
            view.group = group_at(9);
            view.horizon.end_transfer(view.group.applied.unwrap());
        });
        assert!(machine.view().is_settled());

        machine.mend(&changes, &stale).unwrap();
        assert_eq!(machine.image.read(0..1).unwrap().into_data(), Ok(transferred));
    }

    #[test]
    fn runs_cover_exactly_the_set_bits() {
        for mask in [0, 1, 0b0110_1110, 1 << 63, u64::MAX, u64::MAX << 5, 0x5555_5555_5555_5555] {
            let expected: Vec<u64> = (0..64).filter(|bit| mask >> bit & 1 == 1).map(|bit| 128 + bit).collect();
            assert_eq!(runs(128, mask).flatten().collect::<Vec<_>>(), expected);
        }
        assert_eq!(runs(0, 0b0110_1110).collect::<Vec<_>>(), [1..4, 5..7]);
    }
}
