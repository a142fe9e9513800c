//! Ships from a real store to mock servers.

mod bulk;
mod joining;
mod mock;
mod protocols;
mod tls;

use super::{Shipper, SinkStatus};
use crate::model::{Channel, LogReader, Record, StreamInfo, UnixNanos};
use crate::store::Store;
use crate::store::tests::{info, open};
use raftsman_config::LogSink;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const SECOND: UnixNanos = 1_000_000_000;

/// 2026-01-01T00:00:00Z.
const NEW_YEAR: UnixNanos = 1_767_225_600 * SECOND;

fn record(time: UnixNanos, text: &[u8]) -> Record<'_> {
    Record { offset: 0, time, channel: Channel::Stdout, partial: false, text }
}

struct Host {
    directory: tempfile::TempDir,
    store: Arc<Store>,
}

impl Host {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { store: open(&directory.path().join("store")), directory }
    }

    fn write(&self, stream: &StreamInfo, lines: &[&str]) {
        self.store.append(stream, lines.iter().map(|line| record(NEW_YEAR, line.as_bytes()))).unwrap();
    }

    /// Copies a stream to `master`, as replication does.
    fn copy_to(&self, master: &Self, stream: &StreamInfo) {
        for block in self.store.blocks(&stream.id, 0) {
            let (frames, _) = self.store.read_frames(&stream.id, block.first_offset).unwrap().unwrap();
            master.store.append_copy(stream, &frames).unwrap();
        }
    }

    fn ship(&self, sink: &LogSink) -> Running {
        let sinks = std::slice::from_ref(sink);
        assert_eq!(LogSink::validate_all(sinks), Vec::<String>::new());
        let shipper = Arc::new(Shipper::new(sinks, "c-1", self.directory.path().join("cursors")));
        let stop = CancellationToken::new();
        let task = tokio::spawn({
            let shipper = shipper.clone();
            let store = self.store.clone();
            let stop = stop.clone();
            async move { shipper.run(store, stop).await }
        });
        Running { shipper, stop, task }
    }
}

struct Running {
    shipper: Arc<Shipper>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    async fn until(&self, condition: impl Fn(&SinkStatus) -> bool) -> SinkStatus {
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        loop {
            let status = self.shipper.status().remove(0);
            if condition(&status) {
                return status;
            }
            assert!(std::time::Instant::now() < deadline, "timed out at {status:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn until_shipped(&self, count: u64) -> SinkStatus {
        self.until(|status| status.shipped >= count && status.pending == 0).await
    }

    async fn shut_down(self) {
        self.stop.cancel();
        self.task.await.unwrap();
    }
}
