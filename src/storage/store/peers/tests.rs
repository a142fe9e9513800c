//! Tests of snapshot transfers between two data directories, with interruptions.

use crate::disk::{DataDir, Rocks, SnapshotDir};
use crate::files::RealTree;
use crate::peers::receive::SnapshotReceiver;
use crate::peers::send;
use crate::raft::types::{Snapshot, SnapshotMeta, Vote};
use bytes::Bytes;
use futures::{StreamExt, stream};
use raftsman_proto::v1::SnapshotChunk;
use std::path::Path;
use std::sync::Arc;

struct Pair {
    _directories: (tempfile::TempDir, tempfile::TempDir),
    from: DataDir,
    incoming: SnapshotReceiver,
}

const UNBOUNDED: u64 = u64::MAX;

fn pair() -> Pair {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    let open =
        |path: &Path| DataDir::open(Arc::new(RealTree::open(path).unwrap()), Arc::new(Rocks::new(path))).unwrap();
    let incoming = SnapshotReceiver::new(Arc::new(open(to.path())));
    Pair { from: open(from.path()), incoming, _directories: (from, to) }
}

/// Creates a snapshot with these files (name, size, seed); the bytes depend on seed and offset.
fn snapshot(directory: &DataDir, files: &[(&str, usize, u8)]) -> Snapshot {
    let created = directory.new_snapshot();
    let output = created.open().unwrap();
    for (name, size, seed) in files {
        let bytes: Vec<u8> = (0..*size).map(|at| (at / 1000) as u8 ^ (at % 251) as u8 ^ seed).collect();
        output.create(name).unwrap().write_at(&bytes, 0).unwrap();
    }
    Snapshot { meta: SnapshotMeta::default(), snapshot: created }
}

fn content(directory: &SnapshotDir) -> Vec<(String, Vec<u8>)> {
    let files = directory.open().unwrap();
    let read = |(name, size): (String, u64)| {
        let mut bytes = vec![0; size as usize];
        files.open(&name).unwrap().read_at(&mut bytes, 0).unwrap();
        (name, bytes)
    };
    directory.files().unwrap().into_iter().map(read).collect()
}

impl Pair {
    /// Returns the chunks of one attempt.
    async fn chunks(&self, snapshot: &Snapshot, rate: u64) -> Vec<SnapshotChunk> {
        let offered = send::offer(&snapshot.snapshot).unwrap();
        let held = self.incoming.received(offered.clone()).await.unwrap();
        let files = send::resume(&snapshot.snapshot, &offered, &held).unwrap();
        send::snapshot(&Vote::new(1, 1), snapshot, files, Bytes::new(), rate).unwrap().0.collect().await
    }

    async fn receive(&self, chunks: Vec<SnapshotChunk>) -> std::io::Result<Snapshot> {
        self.incoming.receive(stream::iter(chunks)).await.map(|received| received.snapshot)
    }
}

fn bytes(chunks: &[SnapshotChunk]) -> usize {
    chunks.iter().map(|chunk| chunk.data.len()).sum()
}

const FILES: &[(&str, usize, u8)] =
    &[("000001.sst", 1_400_000, 1), ("000002.sst", 0, 2), ("CURRENT", 16, 3), ("z.sst", 900_000, 4)];

#[tokio::test]
async fn resumes_after_interruption_at_any_chunk() {
    let total = {
        let pair = pair();
        let sent = snapshot(&pair.from, FILES);
        pair.chunks(&sent, UNBOUNDED).await.len()
    };

    for cut in 0..total {
        let pair = pair();
        let sent = snapshot(&pair.from, FILES);

        let mut first = pair.chunks(&sent, UNBOUNDED).await;
        first.truncate(cut);
        let had = bytes(&first);
        assert!(pair.receive(first).await.is_err(), "cut before chunk {cut}");

        let second = pair.chunks(&sent, UNBOUNDED).await;
        assert_eq!(bytes(&second), 2_300_016 - had, "cut before chunk {cut}");
        let arrived = pair.receive(second).await.unwrap();
        assert_eq!(content(&arrived.snapshot), content(&sent.snapshot), "cut before chunk {cut}");
    }
}

#[tokio::test]
async fn newer_snapshot_reuses_shared_files() {
    let pair = pair();
    let old = snapshot(&pair.from, FILES);
    let mut first = pair.chunks(&old, UNBOUNDED).await;
    first.pop();
    assert!(pair.receive(first).await.is_err());
    // One table is unchanged, one file has the same name but other contents, and one is gone.
    let newer = snapshot(&pair.from, &[("000001.sst", 1_400_000, 1), ("CURRENT", 16, 9), ("new.sst", 5000, 4)]);
    let second = pair.chunks(&newer, UNBOUNDED).await;
    assert_eq!(bytes(&second), 5016);
    let arrived = pair.receive(second).await.unwrap();
    assert_eq!(content(&arrived.snapshot), content(&newer.snapshot));
}

#[tokio::test]
async fn corruption_in_transit_or_on_disk_is_detected_and_resent() {
    let pair = pair();
    let sent = snapshot(&pair.from, FILES);

    let mut first = pair.chunks(&sent, UNBOUNDED).await;
    let mut data = first[2].data.to_vec();
    data[77] ^= 1;
    first[2].data = data.into();
    assert!(pair.receive(first).await.unwrap_err().to_string().contains("chunk"));

    // Corrupt the received part on disk before the next attempt.
    let mut second = pair.chunks(&sent, UNBOUNDED).await;
    second.truncate(3);
    assert!(pair.receive(second).await.is_err());
    let path = pair._directories.1.path().join("incoming/000001.sst");
    let mut corrupt = std::fs::read(&path).unwrap();
    corrupt[9] ^= 1;
    std::fs::write(&path, corrupt).unwrap();

    let third = pair.chunks(&sent, UNBOUNDED).await;
    let arrived = pair.receive(third).await.unwrap();
    assert_eq!(content(&arrived.snapshot), content(&sent.snapshot));
}

#[tokio::test]
async fn newer_stream_cancels_previous_one() {
    let pair = pair();
    let sent = snapshot(&pair.from, FILES);
    let chunks = pair.chunks(&sent, UNBOUNDED).await;

    // This stream stalls midway without ending.
    let stalled = stream::iter(chunks.clone().into_iter().take(2)).chain(stream::pending());
    let (old, new) = tokio::join!(pair.incoming.receive(Box::pin(stalled)), async {
        tokio::task::yield_now().await;
        let chunks = pair.chunks(&sent, UNBOUNDED).await;
        pair.receive(chunks).await
    });

    assert!(old.err().unwrap().to_string().contains("superseded"));
    assert_eq!(content(&new.unwrap().snapshot), content(&sent.snapshot));
}

#[tokio::test(start_paused = true)]
async fn transfer_is_rate_limited() {
    let pair = pair();
    let sent = snapshot(&pair.from, &[("a.sst", 4 << 20, 1)]);
    let start = tokio::time::Instant::now();
    pair.chunks(&sent, 1 << 20).await;
    // The last chunk need not be waited for.
    let took = start.elapsed();
    assert!(took >= std::time::Duration::from_millis(3400) && took < std::time::Duration::from_secs(5), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn removes_partial_transfer_after_ttl() {
    let pair = pair();
    let sent = snapshot(&pair.from, FILES);
    let leftovers = pair._directories.1.path().join("incoming");

    // Left behind by an earlier process.
    std::fs::create_dir(&leftovers).unwrap();
    std::fs::write(leftovers.join("000009.sst"), "x").unwrap();

    for _ in 0..2 {
        pair.incoming.remove_stale().await.unwrap();
        assert!(leftovers.exists(), "the transfer may still be resumed");
        tokio::time::advance(std::time::Duration::from_secs(61)).await;
        pair.incoming.remove_stale().await.unwrap();
        assert!(!leftovers.exists());

        let mut chunks = pair.chunks(&sent, UNBOUNDED).await;
        chunks.pop();
        assert!(pair.receive(chunks).await.is_err());
    }

    // The files of a slow but active stream are kept.
    let chunks = pair.chunks(&sent, UNBOUNDED).await;
    let stalled = stream::iter(chunks.into_iter().take(1)).chain(stream::pending());
    tokio::select! {
        biased;
        result = pair.incoming.receive(Box::pin(stalled)) => panic!("{:?}", result.err()),
        () = async {
            tokio::time::sleep(std::time::Duration::from_secs(61)).await;
            pair.incoming.remove_stale().await.unwrap();
            assert!(leftovers.exists());
        } => {}
    }
}
