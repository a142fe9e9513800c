//! The receiving end of a transfer, which writes into the live image.
//!
//! An interrupted transfer leaves blocks of several committed states. That is harmless: the copy is unsettled, and both
//! the log and the next transfer bring every block that has changed since its applied index.
//!
//! Each sync records a [`Cursor`], from which the next transfer resumes, whoever sends it. That holds only while nothing
//! older overwrites those chunks, so an entry or a sender that has applied less resets it first.

use super::{Machine, State, snapshot_meta};
use crate::group::Group;
use crate::image::{Checksum, Extent};
use crate::protocol::{Cursor, Offer, Piece, Pieces, Started};
use crate::types::{LogId, Vote};
use raftsman_raft::log::LogReader;
use raftsman_raft::rt::{self, Instant};
use std::io;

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
    pub(crate) fn begin_transfer(&self, log: &LogReader, offer: &Offer) -> io::Result<Option<Started>> {
        let Offer { vote, needed, .. } = *offer;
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

            if offer.applied < state.cursor.index {
                self.reset_cursor(&mut state)?;
            }
            self.write_versions(&mut state)?;
            self.update_meta(|meta| meta.horizon.begin_transfer(term))?;
        }

        let token = rt::random();
        state.transfer = Some(Transfer { token, vote, takes_pieces, unsynced_bytes: 0 });
        Ok(Some(Started { token, applied, cursor: state.cursor }))
    }

    pub(super) fn reset_cursor(&self, state: &mut State) -> io::Result<()> {
        if std::mem::take(&mut state.cursor) == Cursor::default() {
            return Ok(());
        }

        self.update_meta(|meta| meta.cursor = Cursor::default())
    }

    /// Returns whether the transfer is still in progress. The pieces must be well-formed.
    pub(crate) fn receive(&self, log: &LogReader, pieces: &Pieces) -> io::Result<bool> {
        let mut state = self.exclusive()?;
        let Some(transfer) = state.transfer(pieces.token, log).filter(|transfer| transfer.takes_pieces) else {
            return Ok(false);
        };

        transfer.unsynced_bytes += pieces.cost();
        if transfer.unsynced_bytes > self.log_budget.sync_bytes() {
            transfer.unsynced_bytes = 0;

            // A resumed transfer begins at the first chunk again, for what has changed since.
            let cursor = if pieces.cursor.chunks >= state.cursor.chunks { pieces.cursor } else { state.cursor };
            self.sync_then_update_meta(|meta| meta.cursor = cursor)?;
            state.cursor = cursor;
        }

        self.update_view(|view| view.rebuild = Some(pieces.progress));
        self.counters.lock().rebuild_received_bytes += pieces.cost();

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
            meta.cursor = Cursor::default();
        })?;
        state.cursor = Cursor::default();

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
        // Equal data proves nothing: a discard changes only the record, and leaves the old data in the file.
        Checksum::Invalid(record) => own.data == damaged.data && own.checksums[0].shares_a_half(own.first, record),
        checksum => own.checksums[0] == checksum,
    };

    is_same && own.damaged().is_empty()
}
