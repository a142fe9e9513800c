//! The sending end of a transfer. It reads the live image while writes go on.
//!
//! The first pass sends the chunks that changed after the receiver's applied index, at the node's background rate. Each
//! further pass sends the blocks that changed during the previous one. These are not throttled: they are no more than
//! the log would have carried, and must outrun the writer.

use super::network::Client;
use super::repair::Repair;
use crate::device::{BLOCK_SIZE, pieces};
use crate::group::Group;
use crate::protocol::{Piece, Pieces, Progress, Request, Started};
use crate::types::{LogId, Vote, term_of};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

/// Chunks whose versions are read at a time.
const SCAN_CHUNKS: u64 = 4096;

const MAX_IN_FLIGHT: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Chunks,
    Blocks,
}

struct Sender<'a> {
    client: &'a Client,
    vote: Vote,
    token: u64,
    progress: Mutex<Progress>,
    /// Cleared when the other copies turn out to be unreachable, so that not every damaged block waits for them.
    can_repair: AtomicBool,
}

impl Client {
    /// Brings the follower to the entry `needed` or further, and returns its vote.
    pub(super) async fn transfer(&self, vote: Vote, needed: LogId) -> Result<Vote, String> {
        let chunk_blocks = self.peers.machine.chunk_blocks();
        let started: Result<Started, Vote> =
            self.request(Request::BeginTransfer { vote, needed, chunk_blocks }).await?;
        let Started { token, applied } = match started {
            Ok(started) => started,
            Err(higher) => return Ok(higher),
        };

        let sender =
            Sender { client: self, vote, token, progress: Mutex::default(), can_repair: AtomicBool::new(true) };
        let group = if applied < Some(needed) { Some(sender.send_changes(applied).await?) } else { None };

        // A leader's log has every committed entry, so this covers whatever its own image is ahead by, too.
        let last = self.peers.log.last().filter(|last| term_of(last) == vote.leader_id.term);
        let last = last.ok_or("the leader has no entry of its term yet")?;
        sender.check_leading()?;

        self.request(Request::EndTransfer { token, last, group }).await
    }

    async fn request<T: DeserializeOwned>(&self, request: Request) -> Result<T, String> {
        self.peers.ask(self.member, &self.node, self.peers.environment.options.operation_timeout(), request).await
    }
}

impl Sender<'_> {
    /// Must be checked after reading: then the image had nothing from a later leader.
    fn check_leading(&self) -> Result<(), String> {
        if self.client.peers.log.vote() == Some(self.vote) { Ok(()) } else { Err("this copy no longer leads".into()) }
    }

    /// Returns a state of which the receiver now has every block, and from which the log goes on.
    async fn send_changes(&self, applied: Option<LogId>) -> Result<Group, String> {
        let machine = &self.client.peers.machine;
        let (changes, start) = machine.run(|machine| machine.track()).await.map_err(|error| error.to_string())?;
        self.send_chunks(start.size / BLOCK_SIZE, applied.map_or(0, |applied| applied.index())).await?;

        loop {
            let changes = changes.clone();
            let taken = machine.run(move |machine| machine.take_changes(&changes)).await;
            let (runs, group) = taken.map_err(|error| error.to_string())?;
            self.send_runs(runs, Pass::Blocks).await?;

            if machine.view().purge_floor <= group.applied {
                return Ok(group);
            }
        }
    }

    async fn send_chunks(&self, blocks: u64, after: u64) -> Result<(), String> {
        let machine = &self.client.peers.machine;
        let chunk_blocks = machine.chunk_blocks();
        let scans = || pieces(0..blocks.div_ceil(chunk_blocks), SCAN_CHUNKS);
        let changed = |chunks: Range<u64>| async move {
            machine.run(move |machine| machine.changed_chunks(chunks, after)).await.map_err(|error| error.to_string())
        };

        for chunks in scans() {
            let count = changed(chunks).await?.len() as u64;
            self.progress.lock().total_bytes += count * chunk_blocks * BLOCK_SIZE;
        }

        for chunks in scans() {
            let runs = changed(chunks).await?.into_iter();
            let runs = runs.map(move |chunk| chunk * chunk_blocks..blocks.min((chunk + 1) * chunk_blocks));
            self.send_runs(runs, Pass::Chunks).await?;
        }
        Ok(())
    }

    /// Sends about one chunk per request.
    async fn send_runs(&self, mut runs: impl Iterator<Item = Range<u64>> + Send, pass: Pass) -> Result<(), String> {
        let chunk_blocks = self.client.peers.machine.chunk_blocks();
        let batches = std::iter::from_fn(move || {
            let mut batch = Vec::new();
            let mut blocks = 0;
            while blocks < chunk_blocks
                && let Some(run) = runs.next()
            {
                blocks += run.end - run.start;
                batch.push(run);
            }
            (blocks > 0).then_some(batch)
        });

        let batches = futures::stream::iter(batches).map(Ok);
        batches.try_for_each_concurrent(MAX_IN_FLIGHT, |batch| self.send_batch(batch, pass)).await
    }

    async fn send_batch(&self, runs: Vec<Range<u64>>, pass: Pass) -> Result<(), String> {
        let peers = &self.client.peers;
        let bytes = runs.iter().map(|run| (run.end - run.start) * BLOCK_SIZE).sum();
        if pass == Pass::Chunks {
            peers.environment.throttle.spend(bytes).await;
        }

        let pieces = self.read_repaired(runs).await?;
        let size = peers.machine.view().group.size;
        self.check_leading()?;

        let progress = {
            let mut progress = self.progress.lock();
            progress.sent_bytes += bytes;
            progress.total_bytes = progress.total_bytes.max(progress.sent_bytes);
            *progress
        };
        self.client.request(Request::Pieces(Pieces { token: self.token, size, progress, pieces })).await
    }

    /// A block that no other copy can supply is sent as it is, visibly damaged. Refusing to send it could leave the whole
    /// volume without a quorum.
    async fn read_repaired(&self, runs: Vec<Range<u64>>) -> Result<Vec<Piece>, String> {
        let peers = &self.client.peers;
        let read = || {
            let runs = runs.clone();
            peers.machine.run(move |machine| {
                let pieces = machine.read_pieces(&runs)?;
                let damaged: Vec<u64> = pieces.iter().flat_map(|piece| piece.extent.damaged()).collect();
                Ok((pieces, damaged))
            })
        };

        let (pieces, damaged) = read().await.map_err(|error| error.to_string())?;
        if damaged.is_empty() {
            return Ok(pieces);
        }

        for block in damaged {
            if self.can_repair.load(Ordering::Relaxed)
                && matches!(peers.repair(block, None).await, Ok(Repair::Unavailable))
            {
                self.can_repair.store(false, Ordering::Relaxed);
            }
        }
        read().await.map(|(pieces, _)| pieces).map_err(|error| error.to_string())
    }
}
