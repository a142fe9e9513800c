//! Collects the log of this process.

use super::BATCH_DELAY;
use crate::host::{HostLogs, blocking};
use crate::model::{Channel, Record, Source, StreamInfo, UnixNanos};
use crate::store::MAX_TEXT_BYTES;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Lines that can wait. More are dropped, so that logging never blocks on the store.
const QUEUE_LENGTH: usize = 1024;

type Line = (UnixNanos, Vec<u8>);

/// Takes one log event per write, and cuts it off at 16 KiB.
#[derive(Clone)]
pub struct ProcessLogWriter {
    lines: mpsc::Sender<Line>,
    has_dropped: Arc<AtomicBool>,
}

impl io::Write for ProcessLogWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = event.strip_suffix(b"\n").unwrap_or(event);
        match self.lines.try_reserve() {
            Ok(permit) => permit.send((super::now(), text[..text.len().min(MAX_TEXT_BYTES)].to_vec())),
            Err(_) => self.has_dropped.store(true, Ordering::Relaxed),
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The lines of a [`ProcessLogWriter`]. They wait here until the store is open.
pub struct ProcessLog {
    lines: mpsc::Receiver<Line>,
    has_dropped: Arc<AtomicBool>,
}

impl ProcessLog {
    pub fn channel() -> (ProcessLogWriter, Self) {
        let (sender, lines) = mpsc::channel(QUEUE_LENGTH);
        let has_dropped = Arc::<AtomicBool>::default();
        (ProcessLogWriter { lines: sender, has_dropped: Arc::clone(&has_dropped) }, Self { lines, has_dropped })
    }

    /// Runs until `stop` is cancelled and the waiting lines are stored.
    pub(crate) async fn run(mut self, logs: HostLogs, stop: CancellationToken) {
        let info = StreamInfo { id: logs.new_stream_id("host"), source: Source::Host };
        loop {
            let mut lines = Vec::new();
            tokio::select! {
                biased;
                _ = self.lines.recv_many(&mut lines, QUEUE_LENGTH) => {}
                () = stop.cancelled() => {}
            }
            if lines.is_empty() {
                return;
            }

            if self.has_dropped.swap(false, Ordering::Relaxed) {
                logs.store.counters.gaps.inc();
            }

            let store = Arc::clone(&logs.store);
            let info = info.clone();
            blocking(move || {
                let records = lines.iter().map(|(time, text)| Record {
                    offset: 0,
                    time: *time,
                    channel: Channel::Stderr,
                    partial: false,
                    text,
                });
                // The store counts a failure. Logging it would cause the next one.
                let _ = store.append(&info, records);
            })
            .await;

            stop.run_until_cancelled(tokio::time::sleep(BATCH_DELAY)).await;
        }
    }
}
