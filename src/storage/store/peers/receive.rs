//! Receives a snapshot from the leader, resuming interrupted transfers.
//!
//! Files are collected in one directory that survives broken streams and restarts. The receiver reports the length and
//! SHA-256 of what it has of each file, and the sender resumes after the prefix that matches its own. So the snapshot
//! and the leader may differ from the previous attempt: tables that a newer snapshot shares with an older one are not
//! sent again.

use crate::codec::decode;
use crate::disk::{DataDir, SnapshotDir, is_plain_file_name};
use crate::files::{File, Files};
use crate::peers::send::SnapshotHeader;
use crate::raft::types::Snapshot;
use crate::rt::{self, Instant};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use raftsman_proto::v1::{SnapshotChunk, SnapshotFile};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// Read size for checksumming.
const READ_BYTES: usize = 1 << 20;

/// How long a partial transfer is kept: longer than the time between two attempts, or between the offer and the first
/// chunk.
const PARTIAL_TTL: Duration = Duration::from_secs(60);

/// A complete snapshot on disk, not yet verified.
pub(crate) struct ReceivedSnapshot {
    pub(crate) header: SnapshotHeader,
    pub(crate) snapshot: Snapshot,
    /// The sender's keys, which decrypt it.
    pub(crate) keys: Bytes,
}

/// Receives one snapshot at a time; a newer stream cancels the previous one.
pub(crate) struct SnapshotReceiver {
    directory: Arc<DataDir>,
    lock: Mutex<()>,
    generation: watch::Sender<u64>,
    /// When the last attempt that may have left files behind started.
    last_attempt: parking_lot::Mutex<Option<Instant>>,
}

impl SnapshotReceiver {
    pub(crate) fn new(directory: Arc<DataDir>) -> Self {
        // An earlier process may have left files behind.
        let last_attempt = parking_lot::Mutex::new(Some(Instant::now()));
        Self { directory, lock: Mutex::new(()), generation: watch::Sender::new(0), last_attempt }
    }

    /// Reports what has been received of the offered files, and removes all other files.
    pub(crate) async fn received(&self, offered: Vec<SnapshotFile>) -> io::Result<Vec<SnapshotFile>> {
        self.start_attempt();
        let _guard = self.lock.lock().await;

        let directory = self.directory.clone();
        rt::blocking(move || {
            let files = directory.incoming()?;
            let sizes: BTreeMap<&str, u64> = offered.iter().map(|file| (file.name.as_str(), file.size)).collect();

            let mut received = Vec::new();
            for name in files.list()? {
                let size = files.open(&name)?.size()?;
                if sizes.get(name.as_str()).is_some_and(|full_size| size <= *full_size) {
                    let sum = digest(&*files.open(&name)?, size)?.finalize().to_vec().into();
                    received.push(SnapshotFile { name, size, sum });
                } else {
                    files.remove(&name)?;
                }
            }

            Ok(received)
        })
        .await?
    }

    /// Removes the leftovers of an interrupted transfer once they have expired. For a member that needs no snapshot.
    pub(crate) async fn remove_stale(&self) -> io::Result<()> {
        let old = |last_attempt: Option<Instant>| last_attempt.is_some_and(|since| since.elapsed() >= PARTIAL_TTL);
        let (true, Ok(_guard)) = (old(*self.last_attempt.lock()), self.lock.try_lock()) else { return Ok(()) };
        *self.last_attempt.lock() = None;
        let directory = self.directory.clone();
        rt::blocking(move || directory.remove_incoming()).await?
    }

    /// Starts a new attempt, which cancels the previous one and may itself leave files behind.
    fn start_attempt(&self) {
        *self.last_attempt.lock() = Some(Instant::now());
        self.generation.send_modify(|generation| *generation += 1);
    }

    /// The keys that decrypt this member's snapshots.
    pub(crate) fn keys(&self) -> io::Result<Bytes> {
        self.directory.encryptor().export_keys()
    }

    /// Verifies the integrity of a received or local snapshot.
    pub(crate) async fn verify(&self, snapshot: &SnapshotDir) -> io::Result<()> {
        let directory = self.directory.clone();
        let snapshot = snapshot.clone();
        rt::blocking(move || directory.verify(&snapshot)).await?
    }

    /// Re-encrypts a received snapshot with this member's key, using the keys that came with it.
    pub(crate) async fn adopt(&self, snapshot: &SnapshotDir, keys: Bytes) -> io::Result<()> {
        let directory = self.directory.clone();
        let snapshot = snapshot.clone();
        rt::blocking(move || directory.reencrypt_snapshot(&snapshot, &keys)).await?
    }

    /// Receives a stream of chunks. A stream that ends early only leaves partial files.
    pub(crate) async fn receive(
        &self,
        mut chunks: impl Stream<Item = SnapshotChunk> + Send + Unpin,
    ) -> io::Result<ReceivedSnapshot> {
        self.start_attempt();
        let mut generation = self.generation.subscribe();
        generation.mark_unchanged();
        let _guard = self.lock.lock().await;

        let mut current: Option<Transfer> = None;
        let mut keys = Bytes::new();
        loop {
            let chunk = tokio::select! {
                biased;
                _ = generation.changed() => return Err(invalid("superseded by a newer transfer")),
                chunk = chunks.next() => chunk.ok_or_else(|| invalid("the stream ended early"))?,
            };

            let last = chunk.last;
            if current.is_none() {
                keys = chunk.keys.clone();
            }

            let before = current.take();
            let directory = self.directory.clone();
            let transfer = rt::blocking(move || match before {
                None => Transfer::begin(&directory, &chunk),
                Some(mut current) => current.write_chunk(&chunk).map(|()| current),
            });
            let transfer = transfer.await??;

            if last {
                let directory = self.directory.clone();
                let (header, snapshot) = rt::blocking(move || transfer.finish(&directory)).await??;
                return Ok(ReceivedSnapshot { header, snapshot, keys });
            }
            current = Some(transfer);
        }
    }
}

/// A snapshot being received. Its methods block.
struct Transfer {
    files: Arc<dyn Files>,
    description: SnapshotHeader,
    open: Option<PartialFile>,
    complete: usize,
}

/// The file that is being received.
struct PartialFile {
    /// Its index in the description.
    position: usize,
    file: Arc<dyn File>,
    /// The bytes received so far, and their checksum.
    offset: u64,
    sum: Sha256,
}

impl Transfer {
    /// The first chunk lists the files and the offset from which each is sent.
    fn begin(directory: &DataDir, first: &SnapshotChunk) -> io::Result<Self> {
        let description: SnapshotHeader = decode(&first.description)?;
        if let Some(file) =
            description.files.iter().find(|file| !is_plain_file_name(&file.name) || file.offset > file.size)
        {
            return Err(invalid(&format!("invalid file {:?}", file.name)));
        }

        let files = directory.incoming()?;
        let existing = files.list()?;
        for name in &existing {
            if !description.files.iter().any(|file| file.name == *name && file.offset > 0) {
                files.remove(name)?;
            }
        }

        Ok(Self { files, description, open: None, complete: 0 })
    }

    fn write_chunk(&mut self, chunk: &SnapshotChunk) -> io::Result<()> {
        if chunk.last {
            return self.skip_received(self.description.files.len());
        }
        if crc32fast::hash(&chunk.data) != chunk.sum {
            return Err(invalid("checksum mismatch in a chunk"));
        }

        if self.open.is_none() {
            let next = self.description.files.iter().skip(self.complete).position(|file| file.name == chunk.file);
            let position =
                self.complete + next.ok_or_else(|| invalid(&format!("file {:?} was not announced", chunk.file)))?;
            self.skip_received(position)?;

            let announced = &self.description.files[position];
            let file = if announced.offset == 0 {
                self.files.create(&announced.name)
            } else {
                self.files.open(&announced.name)
            }?;
            let sum = digest(&*file, announced.offset)?;
            self.open = Some(PartialFile { position, file, offset: announced.offset, sum });
        }

        let Some(PartialFile { position, file, offset, sum }) = &mut self.open else { return Err(invalid("no file")) };
        let announced = &self.description.files[*position];
        if announced.name != chunk.file || *offset != chunk.offset {
            return Err(invalid("a chunk is missing"));
        }

        file.write_at(&chunk.data, *offset)?;
        sum.update(&chunk.data);
        *offset += chunk.data.len() as u64;
        if *offset > announced.size {
            return Err(invalid(&format!("{} is longer than announced", announced.name)));
        }

        if *offset == announced.size {
            file.sync_data()?;
            if sum.clone().finalize().as_slice() != &chunk.whole[..] {
                self.files.remove(&announced.name)?;
                return Err(invalid(&format!("checksum mismatch in {}", announced.name)));
            }
            self.complete = *position + 1;
            self.open = None;
        }

        Ok(())
    }

    /// Skips the files before `upto`, which are already complete; the sender has compared their checksums.
    fn skip_received(&mut self, upto: usize) -> io::Result<()> {
        for file in self.description.files.get(self.complete..upto).unwrap_or_default() {
            let existing = self.files.open(&file.name)?;
            if file.offset != file.size || existing.size()? != file.size {
                return Err(invalid(&format!("{} is missing", file.name)));
            }
            existing.sync_data()?;
        }
        self.complete = upto;
        Ok(())
    }

    /// Makes the complete snapshot durable.
    fn finish(self, directory: &DataDir) -> io::Result<(SnapshotHeader, Snapshot)> {
        self.files.sync_dir()?;
        drop(self.files);
        let snapshot: SnapshotDir = directory.finish_incoming()?;
        let meta = self.description.meta.clone();
        Ok((self.description, Snapshot { meta, snapshot }))
    }
}

/// Returns the unfinished SHA-256 of the first `length` bytes of a file.
pub(super) fn digest(file: &dyn File, length: u64) -> io::Result<Sha256> {
    let mut sum = Sha256::new();
    let mut offset = 0;
    while offset < length {
        let mut buffer = vec![0; READ_BYTES.min(usize::try_from(length - offset).unwrap_or(READ_BYTES))];
        file.read_at(&mut buffer, offset)?;
        sum.update(&buffer);
        offset += buffer.len() as u64;
    }
    Ok(sum)
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("snapshot from the leader: {reason}"))
}
