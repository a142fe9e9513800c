//! The task of one sink: waits for new records, delivers batches with retries, and saves the cursors.

use super::LostHosts;
use super::batch::Batch;
use super::cursors::Checkpoint;
use super::error::SinkError;
use super::http::blocking;
use super::opensearch::OpenSearch;
use super::otlp::Otlp;
use super::sink::{LogSink, Receipt};
use super::status::SinkStatus;
use super::syslog::Syslog;
use super::tracker::{BATCH_BYTES, Tracker};
use crate::model::{LogReader, StreamId};
use parking_lot::Mutex;
use raftsman_config::LogSinkKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{Notify, broadcast, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// The least time between batches that are not full.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Notifications are collected for this long, because counting the pending lines visits every waiting stream.
const NOTIFICATION_DELAY: Duration = Duration::from_millis(50);

/// Entries delivered within this time before a crash are sent again.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The longest `Retry-After` that is honored.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// How long a shutdown waits for the request in flight.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Failures are logged to a stream that is itself shipped, so logging each one could sustain itself.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Part of an error comes from the destination.
const MAX_ERROR_CHARS: usize = 300;

pub(super) struct Settings {
    pub config: raftsman_config::LogSink,
    pub cluster_id: String,
    pub cursor_file: PathBuf,
    pub reader: Arc<dyn LogReader>,
    pub status: Arc<Mutex<SinkStatus>>,
    pub lost_hosts: watch::Receiver<LostHosts>,
    pub health_changed: Arc<Notify>,
    pub stop: CancellationToken,
}

struct Worker {
    settings: Settings,
    sink: Arc<dyn LogSink>,
    /// Shared only with the blocking task that this worker awaits.
    tracker: Arc<Mutex<Tracker>>,
    changes: broadcast::Receiver<StreamId>,
    /// Lowered when the destination finds a request too large.
    max_request_bytes: usize,
    last_warning: Option<Instant>,
}

pub(super) async fn run(settings: Settings) {
    let status = settings.status.clone();
    let result = match Worker::start(settings).await {
        Ok(worker) => worker.run().await,
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        let name = status.lock().name.clone();
        tracing::error!(sink = %name, %error, "log shipping stopped");
        status.lock().error = Some(error.to_string());
    }
}

fn new_sink(config: &raftsman_config::LogSink, cluster_id: &str) -> Result<Arc<dyn LogSink>, SinkError> {
    Ok(match config.kind {
        LogSinkKind::OpenSearch => Arc::new(OpenSearch::new(config, cluster_id)),
        LogSinkKind::Otlp => Arc::new(Otlp::new(config, cluster_id)?),
        LogSinkKind::Syslog => Arc::new(Syslog::new(config, cluster_id)?),
    })
}

impl Worker {
    async fn start(mut settings: Settings) -> Result<Self, SinkError> {
        let sink = new_sink(&settings.config, &settings.cluster_id)?;
        let path = settings.cursor_file.clone();
        let Checkpoint { shipped, dropped, rejected, last_loss, cursors } =
            blocking(move || Ok(Checkpoint::load(&path))).await?;

        let name = settings.config.name.clone();
        *settings.status.lock() = SinkStatus { name, shipped, dropped, rejected, last_loss, pending: 0, error: None };

        let changes = settings.reader.subscribe();
        let cursors = cursors.into_iter().collect();
        let mut tracker = Tracker::new(settings.config.clone(), sink.clone(), settings.reader.clone(), cursors)?;
        tracker.set_lost_hosts(settings.lost_hosts.borrow_and_update().clone());
        let tracker = Arc::new(Mutex::new(tracker));

        Ok(Self { settings, sink, tracker, changes, max_request_bytes: usize::MAX, last_warning: None })
    }

    async fn run(mut self) -> Result<(), SinkError> {
        let mut next_batch = Instant::now();
        let mut next_save: Option<Instant> = None;

        while !self.settings.stop.is_cancelled() {
            self.catch_up();
            let now = Instant::now();
            if next_save.is_some_and(|at| at <= now) {
                self.save().await;
                next_save = None;
            }

            let due = self.tracker.lock().due(now).map(|at| at.max(next_batch));
            if due.is_none_or(|at| at > now) {
                self.publish(0);
                self.wait(due.into_iter().chain(next_save).min()).await;
                continue;
            }

            let tracker = self.tracker.clone();
            let batch = blocking(move || Ok(tracker.lock().next_batch(now))).await?;
            next_batch = if batch.bytes() < BATCH_BYTES { now + BATCH_INTERVAL } else { now };
            if !self.deliver(batch).await {
                // The cursors are ahead of what was delivered.
                return Ok(());
            }

            next_save = next_save.or(Some(now + SAVE_INTERVAL));
        }

        self.save().await;
        Ok(())
    }

    /// Applies the notifications that have arrived.
    fn catch_up(&mut self) {
        let mut tracker = self.tracker.lock();
        // Bounded, because the store may notify faster than this loop runs.
        for _ in 0..self.changes.len() {
            match self.changes.try_recv() {
                Ok(id) => tracker.refresh(&id),
                Err(TryRecvError::Lagged(_)) => tracker.rescan(),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        if self.settings.lost_hosts.has_changed().unwrap_or(false) {
            tracker.set_lost_hosts(self.settings.lost_hosts.borrow_and_update().clone());
        }
    }

    /// Waits for a notification, the deadline or the shutdown. Cancel-safe.
    async fn wait(&mut self, deadline: Option<Instant>) {
        tokio::select! {
            () = self.settings.stop.cancelled() => return,
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return,
            Ok(()) = self.settings.lost_hosts.changed() => self.settings.lost_hosts.mark_changed(),
            change = self.changes.recv() => match change {
                Ok(id) => self.tracker.lock().refresh(&id),
                Err(RecvError::Lagged(_)) => self.tracker.lock().rescan(),
                // The store is gone.
                Err(RecvError::Closed) => self.settings.stop.cancelled().await,
            },
        }
        sleep(NOTIFICATION_DELAY).await;
    }

    /// Sends until every entry is accepted or rejected. Returns `false` if the shutdown came first.
    async fn deliver(&mut self, batch: Batch) -> bool {
        // A stack: the next request is last.
        let mut requests = vec![batch];
        let mut failures = 0;

        while let Some(batch) = requests.pop() {
            let count = batch.count();
            if count == 0 {
                continue;
            }
            if count > 1 && batch.bytes() > self.max_request_bytes {
                requests.extend([batch.select(|at| at >= count / 2), batch.select(|at| at < count / 2)]);
                continue;
            }

            let in_flight = count + requests.iter().map(Batch::count).sum::<usize>();
            let Some(result) = self.send(&batch, in_flight).await else { return false };

            let mut least_delay = Duration::ZERO;
            match result {
                Err(error @ SinkError::Status { status: 413, .. }) if count == 1 => {
                    self.record(1, &Receipt { retry: Vec::new(), rejected: 1, reason: Some(error.to_string()) });
                    continue;
                }
                Err(SinkError::Status { status: 413, .. }) => {
                    self.max_request_bytes = batch.bytes() / 2;
                    requests.push(batch);
                    continue;
                }
                Err(error) => {
                    if let SinkError::Status { retry_after: Some(delay), .. } = &error {
                        least_delay = MAX_RETRY_AFTER.min(*delay);
                    }
                    self.report_failure(&error.to_string());
                    requests.push(batch);
                }
                Ok(mut receipt) => {
                    if failures > 1 && !receipt.retry.is_empty() {
                        receipt.reason.get_or_insert_with(|| "the sink keeps deferring entries".to_owned());
                    }
                    self.record(count, &receipt);

                    if receipt.retry.is_empty() {
                        failures = 0;
                        continue;
                    }
                    requests.push(batch.select(|at| receipt.retry.binary_search(&at).is_ok()));
                }
            }

            let deadline = Instant::now() + retry_delay(failures).max(least_delay);
            failures += 1;

            // The store keeps changing during an outage, and what it removes must be counted.
            let in_flight = requests.iter().map(Batch::count).sum();
            while Instant::now() < deadline {
                self.catch_up();
                self.publish(in_flight);
                self.wait(Some(deadline)).await;
                if self.settings.stop.is_cancelled() {
                    return false;
                }
            }
        }

        true
    }

    /// `None` if the shutdown interrupted the request.
    async fn send(&mut self, batch: &Batch, in_flight: usize) -> Option<Result<Receipt, SinkError>> {
        let sink = self.sink.clone();
        let mut request = sink.send(batch);
        // A request can hang for longer than a stream is retained.
        while !self.settings.stop.is_cancelled() {
            self.publish(in_flight);
            tokio::select! {
                result = &mut request => return Some(result),
                () = self.wait(None) => self.catch_up(),
            }
        }
        timeout(SHUTDOWN_TIMEOUT, request).await.ok()
    }

    fn record(&mut self, count: usize, receipt: &Receipt) {
        {
            let mut status = self.settings.status.lock();
            status.shipped += count.saturating_sub(receipt.retry.len() + receipt.rejected) as u64;
            if receipt.rejected > 0 {
                status.rejected += receipt.rejected as u64;
                status.last_loss = Some(SystemTime::now());
            }

            if receipt.reason.is_none() && status.error.take().is_some() {
                self.settings.health_changed.notify_one();
            }
        }

        if let Some(reason) = &receipt.reason {
            self.report_failure(reason);
        }
    }

    fn report_failure(&mut self, error: &str) {
        let error: String = error.chars().filter(|c| !c.is_control()).take(MAX_ERROR_CHARS).collect();
        self.warn("failed to ship logs", &error);
        if self.settings.status.lock().error.replace(error).is_none() {
            self.settings.health_changed.notify_one();
        }
    }

    fn warn(&mut self, message: &str, error: &str) {
        if self.last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.last_warning = Some(Instant::now());
            tracing::warn!(sink = %self.settings.config.name, %error, "{message}");
        }
    }

    /// Updates the counts that the tracker keeps.
    fn publish(&self, in_flight: usize) {
        let mut tracker = self.tracker.lock();
        let mut status = self.settings.status.lock();
        let dropped = tracker.take_dropped();
        if dropped > 0 {
            status.dropped += dropped;
            status.last_loss = Some(SystemTime::now());
        }
        status.pending = tracker.pending().saturating_add(in_flight as u64);
    }

    async fn save(&mut self) {
        self.publish(0);
        let SinkStatus { shipped, dropped, rejected, last_loss, .. } = *self.settings.status.lock();
        let checkpoint = Checkpoint { shipped, dropped, rejected, last_loss, cursors: self.tracker.lock().cursors() };
        let path = self.settings.cursor_file.clone();
        let write = move || checkpoint.save(&path).map_err(|source| SinkError::SaveCursors { path, source });
        if let Err(error) = blocking(write).await {
            self.warn("failed to save log cursors; a restart will ship some logs again", &error.to_string());
        }
    }
}

/// Exponential backoff with jitter.
fn retry_delay(failures: u32) -> Duration {
    let limit = MIN_RETRY_DELAY.saturating_mul(1 << failures.min(16)).min(MAX_RETRY_DELAY);
    limit.mul_f64(rand::random_range(0.5..=1.0))
}
