//! The real disk, threads and transport, with the default limits.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use raftsman_blocks::testing::{LocalGroup, VOLUME};
use raftsman_blocks::{
    BLOCK_SIZE, BlockDevice, ByteStream, Connector, IoError, Lane, MAX_IO_BYTES, Node, Options, RealTree, ScrubReport,
    StreamTransport, Transport, Tree,
};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PIECE: u64 = MAX_IO_BYTES as u64;
const PIECES: u64 = 24;

fn piece(number: u64) -> Bytes {
    vec![number as u8 + 1; MAX_IO_BYTES].into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_survives_lost_copies_rot_and_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let size = PIECES * PIECE;
    let group = LocalGroup::create(directory.path(), size).await.unwrap();

    // More than the log holds, so that the stopped copy needs a transfer.
    group.stop(2).await;
    let first = group.attach(0).await.unwrap();
    let writes = futures::stream::iter(0..PIECES).map(|number| first.write(number * PIECE, piece(number)));
    writes.buffer_unordered(8).try_collect::<()>().await.unwrap();
    first.discard(0, BLOCK_SIZE).await.unwrap();

    let used = RealTree::open(&directory.path().join("n0")).unwrap().total_bytes(VOLUME).unwrap();
    assert!(used <= Options::default().disk_bytes(size), "{used} bytes");

    group.stop(0).await;
    assert_eq!(first.read(0, MAX_IO_BYTES).await, Err(IoError::Stopped));
    group.start(2).await.unwrap();
    let second = group.attach(2).await.unwrap();

    let data = std::fs::OpenOptions::new().write(true).open(directory.path().join("n2/test/image/data")).unwrap();
    data.write_all_at(b"rot", PIECE + 5).unwrap();
    for number in 1..PIECES {
        assert!(second.read(number * PIECE, MAX_IO_BYTES).await.unwrap() == piece(number), "piece {number}");
    }
    assert_eq!(second.read(0, 8192).await.unwrap(), [[0; 4096], [1; 4096]].concat());

    group.start(0).await.unwrap();
    let third = group.attach(0).await.unwrap();
    assert_eq!(second.write(0, piece(0)).await, Err(IoError::Fenced));
    third.detach().await.unwrap();

    assert_eq!(group.replica(1).unwrap().scrub().await.unwrap(), ScrubReport::default());
    group.shutdown().await;
}

#[tokio::test]
async fn malformed_frames_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let group = LocalGroup::create(directory.path(), PIECE).await.unwrap();
    let (mut client, server) = tokio::io::duplex(4096);

    let send = async {
        client.write_all(&[0, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 7, 99, 0]).await.unwrap();
        let mut response = vec![0; client.read_u32().await.unwrap() as usize];
        client.read_exact(&mut response).await.unwrap();
        assert!(String::from_utf8_lossy(&response).contains("speaks only version 1"));

        client.write_u32(u32::MAX).await.unwrap();
    };
    let (served, ()) = tokio::join!(raftsman_blocks::serve(group.host(0), server, &|_| true), send);

    assert_eq!(served.unwrap_err().kind(), std::io::ErrorKind::InvalidData);
    group.shutdown().await;
}

/// Takes a while to connect. Its first attempt is refused, its second stream is silent, and later ones echo.
#[derive(Default)]
struct RecoveringPeer {
    attempts: AtomicU64,
}

#[async_trait::async_trait]
impl Connector for RecoveringPeer {
    async fn connect(&self, _node: &Node) -> io::Result<Box<dyn ByteStream>> {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let (client, server) = tokio::io::duplex(4096);
        let (mut requests, mut responses) = tokio::io::split(server);

        match self.attempts.fetch_add(1, Ordering::Relaxed) {
            0 => return Err(io::Error::other("the certificate has expired")),
            1 => tokio::spawn(async move { tokio::io::copy(&mut requests, &mut tokio::io::sink()).await }),
            _ => tokio::spawn(async move { tokio::io::copy(&mut requests, &mut responses).await }),
        };
        Ok(Box::new(client))
    }
}

#[tokio::test(start_paused = true)]
async fn impatient_callers_get_a_silent_connection_replaced() {
    let transport = StreamTransport::new(RecoveringPeer::default());
    let peer = Node::default();
    let call = || transport.call(&peer, Lane::Lease, Bytes::from_static(b"ping"));
    assert_eq!(call().await.unwrap_err().to_string(), "the certificate has expired");

    let mut answered = Vec::new();
    for _ in 0..5 {
        answered.push(matches!(tokio::time::timeout(Duration::from_millis(1), call()).await, Ok(Ok(_))));
        tokio::time::sleep(Duration::from_secs(2)).await;
    }

    // They begin a connection, meet its silence twice, begin the next one, and use it.
    assert_eq!(answered, [false, false, false, false, true]);
}
