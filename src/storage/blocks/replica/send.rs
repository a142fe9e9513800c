//! The sending end of a transfer. It reads the live image while writes go on.
//!
//! The first pass sends the chunks of which the receiver lacks a change. Each further pass sends the blocks that changed
//! during the previous one. Both ends keep to their nodes' background rates, except that a further pass may go twice as
//! fast as the writer: each is then at most half as long as the last, so they end however fast the writer is.

use super::network::Client;
use super::repair::Repair;
use crate::device::{BLOCK_SIZE, pieces};
use crate::group::Group;
use crate::machine::Changes;
use crate::protocol::{Cursor, Offer, Piece, Pieces, Progress, Request, Started};
use crate::types::{LogId, Vote, term_of};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use raftsman_raft::rt::{self, Instant};
use serde::de::DeserializeOwned;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Chunks whose versions are read at a time.
const SCAN_CHUNKS: u64 = 4096;

const MAX_IN_FLIGHT: usize = 4;

enum Pass<'a> {
    /// It brings every change up to this index.
    Chunks {
        index: u64,
    },
    Blocks {
        changes: &'a Changes,
        unthrottled_bytes: AtomicU64,
    },
}

impl Pass<'_> {
    /// Whether these bytes must be sent at once to outrun the writer. If so, they are counted.
    ///
    /// A pass that is no longer than the log never waits: one turn behind other volumes could outlast the log.
    fn claim_unthrottled(&self, bytes: u64, log_bytes: u64) -> bool {
        let Self::Blocks { changes, unthrottled_bytes } = self else { return false };
        let claim = |sent: u64| Some(sent + bytes).filter(|total| *total <= log_bytes + 2 * changes.written_bytes());

        unthrottled_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, claim).is_ok()
    }
}

struct Sender<'a> {
    client: &'a Client,
    vote: Vote,
    receiver: Started,
    progress: Mutex<Progress>,
    cursor: Mutex<Cursor>,
    /// Cleared when the other copies turn out to be unreachable, so that not every damaged block waits for them.
    can_repair: AtomicBool,
}

impl Client {
    /// Brings the follower to the entry `needed` or further, and returns its vote.
    pub(super) async fn transfer(&self, vote: Vote, needed: LogId) -> Result<Vote, String> {
        let machine = &self.peers.machine;
        let applied = machine.view().group.applied_index();
        let offer = Offer { vote, needed, applied, chunk_blocks: machine.chunk_blocks() };
        let receiver = match self.request::<Result<Started, Vote>>(Request::BeginTransfer(offer)).await? {
            Ok(started) => started,
            Err(higher) => return Ok(higher),
        };

        let sender = Sender {
            client: self,
            vote,
            receiver,
            progress: Mutex::default(),
            cursor: Mutex::default(),
            can_repair: AtomicBool::new(true),
        };
        let group = if receiver.applied < Some(needed) { Some(sender.send_changes().await?) } else { None };

        // A leader's log has every committed entry, so this covers whatever its own image is ahead by, too.
        let last = self.peers.log.last().filter(|last| term_of(last) == vote.leader_id.term);
        let last = last.ok_or("the leader has no entry of its term yet")?;
        sender.check_leading()?;

        self.request(Request::EndTransfer { token: receiver.token, last, group }).await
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
    async fn send_changes(&self) -> Result<Group, String> {
        let machine = &self.client.peers.machine;
        let (changes, start) = machine.run(|machine| machine.track()).await.map_err(|error| error.to_string())?;
        self.send_chunks(&start).await?;

        let mut previous_bytes = u64::MAX;
        loop {
            let tracker = changes.clone();
            let changed = machine.run(move |machine| machine.take_changes(&tracker)).await;
            let changed = changed.map_err(|error| error.to_string())?;

            let bytes = changed.bytes();
            self.expect(bytes);
            let pass = Pass::Blocks { changes: &changes, unthrottled_bytes: AtomicU64::new(0) };
            self.send_runs(changed.runs(), &pass).await?;
            *self.cursor.lock() = Cursor { chunks: u64::MAX, index: changed.group.applied_index() };

            // After a long pass the log would only just reach the receiver, and move on before the transfer has ended.
            let is_last = bytes <= machine.log_budget.bytes / 16 || bytes >= previous_bytes;
            if is_last && machine.view().purge_floor <= changed.group.applied {
                return Ok(changed.group);
            }
            previous_bytes = bytes;
        }
    }

    fn expect(&self, bytes: u64) {
        self.progress.lock().total_bytes += bytes;
    }

    async fn send_chunks(&self, start: &Group) -> Result<(), String> {
        let machine = &self.client.peers.machine;
        let chunk_blocks = machine.chunk_blocks();
        let blocks = start.size / BLOCK_SIZE;
        let receiver = self.receiver;

        let scans = || pieces(0..blocks.div_ceil(chunk_blocks), SCAN_CHUNKS);
        let changed = |chunks: Range<u64>| async move {
            let changed = machine.run(move |machine| machine.changed_chunks(chunks, &receiver)).await;
            changed.map_err(|error| error.to_string())
        };

        for chunks in scans() {
            let count = changed(chunks).await?.len() as u64;
            self.expect(count * chunk_blocks * BLOCK_SIZE);
        }

        for chunks in scans() {
            let runs = changed(chunks).await?.into_iter();
            let runs = runs.map(move |chunk| chunk * chunk_blocks..blocks.min((chunk + 1) * chunk_blocks));
            self.send_runs(runs, &Pass::Chunks { index: start.applied_index() }).await?;
        }
        Ok(())
    }

    /// Sends about one chunk per request.
    async fn send_runs(
        &self,
        mut runs: impl Iterator<Item = Range<u64>> + Send,
        pass: &Pass<'_>,
    ) -> Result<(), String> {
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

        // In order, so that the cursor never passes a chunk that is still on its way.
        let mut sent = futures::stream::iter(batches).map(|batch| self.send_batch(batch, pass)).buffered(MAX_IN_FLIGHT);
        while let Some(end) = sent.try_next().await? {
            if let Pass::Chunks { index } = *pass {
                *self.cursor.lock() = Cursor { chunks: end / chunk_blocks, index };
            }
        }
        Ok(())
    }

    /// Returns the block after the last one sent.
    async fn send_batch(&self, runs: Vec<Range<u64>>, pass: &Pass<'_>) -> Result<u64, String> {
        let peers = &self.client.peers;
        let bytes: u64 = runs.iter().map(|run| (run.end - run.start) * BLOCK_SIZE).sum();
        let end = runs.last().map_or(0, |run| run.end);

        let pieces = self.read_repaired(runs).await?;
        let size = peers.machine.view().group.size;
        self.check_leading()?;

        let progress = {
            let mut progress = self.progress.lock();
            progress.sent_bytes += bytes;
            progress.total_bytes = progress.total_bytes.max(progress.sent_bytes);
            *progress
        };
        let cursor = *self.cursor.lock();
        let is_throttled = !pass.claim_unthrottled(bytes, peers.machine.log_budget.bytes);
        let pieces = Pieces { token: self.receiver.token, size, progress, cursor, is_throttled, pieces };
        let cost = pieces.cost();

        // The pause comes afterwards, so that no blocks wait in memory and no request waits for its timeout.
        let own_pause = if is_throttled { peers.environment.throttle.book(cost) } else { Duration::ZERO };
        let own_turn = Instant::now() + own_pause;
        let pause: Duration = self.client.request(Request::Pieces(pieces)).await?;
        peers.machine.counters.lock().rebuild_sent_bytes += cost;

        let now = Instant::now();
        let turn = own_turn.max(now + pause);
        if turn > now {
            rt::sleep_until(turn).await;
        }
        Ok(end)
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
