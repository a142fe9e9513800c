//! Sends a snapshot in chunks: only what the receiver lacks, and rate-limited.

use crate::codec::encode_bytes;
use crate::disk::SnapshotDir;
use crate::files::File;
use crate::peers::BoxedStream;
use crate::peers::receive::digest;
use crate::raft::types::{Snapshot, SnapshotMeta, Vote};
use crate::rt::{self, Instant};
use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_proto::v1::{SnapshotChunk, SnapshotFile};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Snapshot bytes per message.
const CHUNK_BYTES: usize = 512 << 10;

/// The error that ended a chunk stream early.
pub(crate) type ReadError = Arc<Mutex<Option<io::Error>>>;

/// The contents of the first chunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// In the order in which they are sent.
    pub(crate) files: Vec<AnnouncedFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AnnouncedFile {
    pub(crate) name: String,
    pub(crate) size: u64,
    /// The receiver already has the bytes before this offset.
    pub(crate) offset: u64,
}

/// Lists a snapshot's files, to ask the receiver what it already has.
pub(crate) fn offer(snapshot: &SnapshotDir) -> io::Result<Vec<SnapshotFile>> {
    let named = |(name, size)| SnapshotFile { name, size, ..SnapshotFile::default() };
    Ok(snapshot.files()?.into_iter().map(named).collect())
}

/// Computes each file's resume offset: after the receiver's prefix, if that matches the local file.
pub(crate) fn resume(
    snapshot: &SnapshotDir,
    offered: &[SnapshotFile],
    received: &[SnapshotFile],
) -> io::Result<Vec<AnnouncedFile>> {
    let files = snapshot.open()?;

    offered
        .iter()
        .map(|file| {
            let remote = received
                .iter()
                .find(|received| received.name == file.name && received.size <= file.size && received.size > 0);
            let offset = match remote {
                Some(remote)
                    if digest(&*files.open(&file.name)?, remote.size)?.finalize().as_slice() == &remote.sum[..] =>
                {
                    remote.size
                }
                _ => 0,
            };
            Ok(AnnouncedFile { name: file.name.clone(), size: file.size, offset })
        })
        .collect()
}

/// Streams the header, the files and an end marker. Chunks are read on demand; on a read error the stream ends early
/// and stores the error. `keys` decrypt the snapshot; `rate` is in bytes per second.
pub(crate) fn snapshot(
    vote: &Vote,
    snapshot: &Snapshot,
    files: Vec<AnnouncedFile>,
    keys: Bytes,
    rate: u64,
) -> io::Result<(BoxedStream<SnapshotChunk>, ReadError)> {
    let description = SnapshotHeader { vote: *vote, meta: snapshot.meta.clone(), files };
    let first = SnapshotChunk { description: encode_bytes(&description)?, keys, ..SnapshotChunk::default() };

    let reader = ChunkReader {
        snapshot: snapshot.snapshot.clone(),
        files: description.files.into_iter(),
        open: None,
        start: Instant::now(),
        sent: 0,
        rate: rate.max(1),
    };

    let read_error = ReadError::default();
    let failure = read_error.clone();
    let chunks = futures::stream::unfold(SendState::First(first, reader), move |next| {
        let failure = failure.clone();
        async move {
            let mut reader = match next {
                SendState::First(chunk, reader) => return Some((chunk, SendState::Files(reader))),
                SendState::Files(reader) => reader,
                SendState::Done => return None,
            };

            rt::sleep(reader.throttle_delay()).await;
            let read = rt::blocking(move || reader.next_chunk().map(|chunk| (chunk, reader))).await;
            match read.and_then(|read| read) {
                Ok((Some(chunk), reader)) => Some((chunk, SendState::Files(reader))),
                Ok((None, _)) => Some((SnapshotChunk { last: true, ..SnapshotChunk::default() }, SendState::Done)),
                Err(error) => {
                    *failure.lock() = Some(error);
                    None
                }
            }
        }
    });

    Ok((Box::pin(chunks), read_error))
}

enum SendState {
    First(SnapshotChunk, ChunkReader),
    Files(ChunkReader),
    Done,
}

struct ChunkReader {
    snapshot: SnapshotDir,
    /// Files not started yet.
    files: std::vec::IntoIter<AnnouncedFile>,
    open: Option<OpenFile>,
    start: Instant,
    sent: u64,
    rate: u64,
}

struct OpenFile {
    name: String,
    file: Arc<dyn File>,
    offset: u64,
    size: u64,
    sum: Sha256,
}

impl ChunkReader {
    /// How long to wait to stay within the rate.
    fn throttle_delay(&self) -> Duration {
        let due = Duration::from_nanos(
            u64::try_from(u128::from(self.sent) * 1_000_000_000 / u128::from(self.rate)).unwrap_or(u64::MAX),
        );
        due.saturating_sub(self.start.elapsed())
    }

    /// Reads the next chunk. An empty file is sent as one empty chunk.
    fn next_chunk(&mut self) -> io::Result<Option<SnapshotChunk>> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => match self.open_next_file()? {
                Some(open) => open,
                None => return Ok(None),
            },
        };

        let mut data = vec![0; CHUNK_BYTES.min(usize::try_from(open.size - open.offset).unwrap_or(CHUNK_BYTES))];
        open.file.read_at(&mut data, open.offset)?;
        open.sum.update(&data);

        let file = open.name.clone();
        let offset = open.offset;
        open.offset += data.len() as u64;
        self.sent += data.len() as u64;
        let mut chunk = SnapshotChunk { file, offset, sum: crc32fast::hash(&data), ..SnapshotChunk::default() };
        chunk.data = data.into();

        if open.offset < open.size {
            self.open = Some(open);
        } else {
            chunk.whole = open.sum.finalize().to_vec().into();
        }
        Ok(Some(chunk))
    }

    /// Opens the next file that has anything to send.
    fn open_next_file(&mut self) -> io::Result<Option<OpenFile>> {
        let Some(next) = self.files.find(|file| file.offset < file.size || file.size == 0) else { return Ok(None) };
        let file = self.snapshot.open()?.open(&next.name)?;
        let sum = digest(&*file, next.offset)?;
        Ok(Some(OpenFile { name: next.name, file, offset: next.offset, size: next.size, sum }))
    }
}
