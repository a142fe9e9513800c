//! The receiving end of a transfer, which writes into the live image.
//!
//! An interrupted transfer leaves blocks of several committed states. That is harmless: the copy is unsettled, and both
//! the log and the next transfer bring every block that has changed since its applied index.

use super::{Machine, State, snapshot_meta};
use crate::device::BLOCK_SIZE;
use crate::group::Group;
use crate::image::{Checksum, Extent};
use crate::protocol::{Piece, Pieces, Started};
use crate::types::{LogId, Vote};
use raftsman_raft::log::LogReader;
use raftsman_raft::rt::{self, Instant};
use std::io;

/// The image is synced after this much, so that the last sync is short.
const SYNC_BYTES: u64 = 32 << 20;

pub(super) struct Transfer {
    token: u64,
    vote: Vote,
    /// Otherwise the log can bring this copy up to date, and the transfer only ends an earlier one.
    takes_pieces: bool,
    unsynced_bytes: u64,
}

/// What makes a complete transfer the copy's checkpoint.
#[derive(Debug, Clone)]
pub(crate) struct Installation {
    pub(crate) token: u64,
    pub(crate) group: Group,
    /// The sender's last entry.
    pub(crate) last: LogId,
}

impl State {
    fn transfer(&mut self, token: u64, log: &LogReader) -> Option<&mut Transfer> {
        self.transfer.as_mut().filter(|transfer| transfer.token == token && log.vote() == Some(transfer.vote))
    }
}

impl Machine {
    /// Replaces any other transfer. Returns `None` if the sender is no longer this copy's leader.
    pub(crate) fn begin_transfer(&self, log: &LogReader, vote: Vote, needed: LogId) -> io::Result<Option<Started>> {
        let mut state = self.exclusive()?;
        if log.vote() != Some(vote) {
            return Ok(None);
        }

        let applied = self.view().group.applied;
        let takes_pieces = applied < Some(needed);
        if takes_pieces {
            let term = vote.leader_id.term;
            self.update_view(|view| view.horizon.begin_transfer(term));
            state.trackers.iter().filter_map(|tracker| tracker.upgrade()).for_each(|tracker| tracker.interrupt());
            state.aside.upgrade().inspect(|aside| aside.interrupt());

            self.write_versions(&mut state)?;
            self.update_meta(|meta| meta.horizon.begin_transfer(term))?;
        }

        let token = rt::random();
        state.transfer = Some(Transfer { token, vote, takes_pieces, unsynced_bytes: 0 });
        Ok(Some(Started { token, applied }))
    }

    /// Returns whether the transfer is still in progress. The pieces must be well-formed.
    pub(crate) fn receive(&self, log: &LogReader, pieces: &Pieces) -> io::Result<bool> {
        let mut state = self.exclusive()?;
        let Some(transfer) = state.transfer(pieces.token, log).filter(|transfer| transfer.takes_pieces) else {
            return Ok(false);
        };

        transfer.unsynced_bytes +=
            pieces.pieces.iter().map(|piece| BLOCK_SIZE + piece.extent.data.len() as u64).sum::<u64>();
        if transfer.unsynced_bytes > SYNC_BYTES {
            transfer.unsynced_bytes = 0;
            self.sync()?;
        }

        // Not at the transfer's start: a holder that has missed only a scrub's entries gets no pieces, and may go on.
        self.update_view(|view| {
            view.mount = None;
            view.rebuild = Some(pieces.progress);
        });

        self.or_fail(self.grow(&mut state, pieces.size))?;
        self.or_fail(pieces.pieces.iter().try_for_each(|piece| self.store_piece(piece)))?;
        Ok(true)
    }

    fn store_piece(&self, piece: &Piece) -> io::Result<()> {
        let mut extent = piece.extent.clone();
        let mut kept = Vec::new();
        for block in extent.damaged() {
            let own = self.image.read(block..block + 1)?;
            if is_intact_twin(&own, &extent.block(block)) {
                kept.push(own);
            }
        }
        extent.overlay(&kept);

        self.image.store(&extent)?;
        self.image.chunks_of(&extent.blocks()).try_for_each(|chunk| self.image.set_version(chunk, piece.version))
    }

    /// The sender's vote, if the transfer is still in progress.
    pub(crate) fn transfer_vote(&self, log: &LogReader, token: u64) -> io::Result<Option<Vote>> {
        Ok(self.exclusive()?.transfer(token, log).map(|transfer| transfer.vote))
    }

    /// Ends a transfer that brought nothing. Returns whether it was still in progress.
    pub(crate) fn end_empty_transfer(&self, log: &LogReader, token: u64, last: LogId) -> io::Result<bool> {
        let mut state = self.exclusive()?;
        if state.transfer(token, log).is_none() {
            return Ok(false);
        }
        state.transfer = None;

        if self.view().horizon.transfer_term.is_some() {
            self.update_meta(|meta| meta.horizon.end_transfer(last))?;
            self.update_view(|view| view.horizon.end_transfer(last));
        }
        Ok(true)
    }

    /// Raft has decided to install, and cannot be refused any more; the caller has kept entries away since it checked.
    pub(super) fn install(&self, Installation { token, group, last }: Installation) -> io::Result<()> {
        let mut state = self.exclusive()?;
        if state.transfer.take().is_none_or(|transfer| transfer.token != token || !transfer.takes_pieces) {
            return self.or_fail(Err(io::Error::other("a transfer ended while it was being installed")));
        }

        self.or_fail(self.grow(&mut state, group.size))?;
        self.sync_then_update_meta(|meta| {
            meta.group = group.clone();
            meta.is_transferred = true;
            meta.horizon.end_transfer(last);
        })?;

        self.update_view(|view| {
            view.end_epoch(group.ended_epoch());
            view.checkpoint = snapshot_meta(&group);
            view.group = group;
            view.horizon.end_transfer(last);
            view.reconfigured_at = Instant::now();
            view.purge_floor = None;
            view.rebuild = None;
        });
        Ok(())
    }
}

/// Whether our block is what the sender's was before its data or its checksum was damaged.
fn is_intact_twin(own: &Extent, damaged: &Extent) -> bool {
    let is_same = match damaged.checksums[0] {
        Checksum::Invalid => own.data == damaged.data,
        checksum => own.checksums[0] == checksum,
    };

    is_same && own.damaged().is_empty()
}
