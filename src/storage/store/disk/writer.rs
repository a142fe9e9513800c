//! The writer thread that owns the state database.

use crate::alarm::Alarm;
use crate::disk::checkpoint::Checkpointer;
use crate::disk::db::StateDb;
use crate::disk::load::{self, Loaded};
use crate::disk::pending::Pending;
use crate::disk::record::{AppliedEntry, Progress};
use crate::disk::snapshots::LocalSnapshot;
use crate::disk::{DataDir, SnapshotDir};
use crate::rt::{self, Runner, Worker};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// The number of batches that may be queued before applying blocks.
const QUEUE_CAPACITY: usize = 16384;

/// The object bytes that may be queued. A larger batch is queued alone.
const MAX_QUEUED_BYTES: u32 = 64 << 20;

/// These writes are not latency-sensitive, so the thread lets them accumulate.
const BATCH_DELAY: Duration = Duration::from_millis(20);

enum Command {
    Applied(Batch),
    /// Acknowledged once everything before it is written, or the disk is found full.
    Barrier(oneshot::Sender<io::Result<()>>),
    Install {
        snapshot: SnapshotDir,
        done: oneshot::Sender<io::Result<(Loaded, LocalSnapshot)>>,
    },
    /// Re-encrypts one batch of outdated records, starting at revision `from`.
    Reencrypt {
        from: u64,
        done: oneshot::Sender<io::Result<Option<u64>>>,
    },
}

/// Entries that were applied together, and the progress after them.
struct Batch {
    entries: Vec<AppliedEntry>,
    progress: Progress,
    _permit: OwnedSemaphorePermit,
}

/// A handle to the writer thread. Commands are executed in order.
#[derive(Clone)]
pub(crate) struct Disk {
    commands: mpsc::Sender<Command>,
    alarm: Alarm,
    queue_bytes: Arc<Semaphore>,
    pub(super) checkpointer: Arc<Checkpointer>,
}

/// The state database and what was loaded from it.
pub(crate) struct OpenState {
    db: StateDb,
    loaded: Loaded,
}

impl OpenState {
    /// Opens or creates the database, and loads it.
    pub(crate) fn open(directory: &DataDir) -> io::Result<Self> {
        let db = directory.open_state()?;
        let loaded = load::load(&db, directory.encryptor())?;
        Ok(Self { db, loaded })
    }
}

pub(crate) struct StartedDisk {
    pub(crate) disk: Disk,
    pub(crate) loaded: Loaded,
    /// The writer thread, which exits when every [`Disk`] is dropped.
    pub(crate) thread: Worker,
}

/// Starts the writer thread.
pub(crate) fn start(
    directory: Arc<DataDir>,
    state: OpenState,
    runner: &Runner,
    alarm: &Alarm,
) -> io::Result<StartedDisk> {
    let OpenState { db, loaded } = state;

    let (commands, queue) = mpsc::channel(QUEUE_CAPACITY);
    let checkpointer = Arc::new(Checkpointer::new(directory.clone(), db.maintenance()));
    let pending = Pending::new(&loaded.state, directory.encryptor());
    let writer = Writer {
        directory,
        db: Some(db),
        pending,
        checkpointer: checkpointer.clone(),
        alarm: alarm.clone(),
        is_disk_full: false,
    };
    let thread = runner.spawn_thread("raft-state", writer.run(queue))?;

    let disk = Disk {
        commands,
        checkpointer,
        queue_bytes: Arc::new(Semaphore::new(MAX_QUEUED_BYTES as usize)),
        alarm: alarm.clone(),
    };

    Ok(StartedDisk { disk, loaded, thread })
}

impl Disk {
    /// Queues applied entries for writing. Waits while the queue is full.
    pub(crate) async fn enqueue(&self, entries: Vec<AppliedEntry>, progress: Progress) -> io::Result<()> {
        let changes = entries.iter().flat_map(|entry| &entry.applied.changes);
        let bytes: usize = changes.map(|change| change.object.json_len()).sum();
        let bytes = u32::try_from(bytes).unwrap_or(MAX_QUEUED_BYTES).min(MAX_QUEUED_BYTES);
        // The semaphore is never closed.
        let _permit = self.queue_bytes.clone().acquire_many_owned(bytes).await.map_err(|_| self.stopped_error())?;
        self.commands
            .send(Command::Applied(Batch { entries, progress, _permit }))
            .await
            .map_err(|_| self.stopped_error())
    }

    /// Takes a durable snapshot that includes at least everything queued before. On a full disk it fails, and may be
    /// repeated.
    pub(crate) async fn snapshot(&self) -> io::Result<LocalSnapshot> {
        self.wait_written().await?;
        // Run off the writer thread, so that a slow checkpoint does not block batches.
        let checkpointer = self.checkpointer.clone();
        let result = rt::blocking(move || checkpointer.create_snapshot()).await?;
        result.inspect_err(|error| raise_unless_full(&self.alarm, "failed to write the state for a snapshot", error))
    }

    /// A snapshot that covers no entry and has no files.
    pub(crate) fn empty_snapshot(&self) -> LocalSnapshot {
        self.checkpointer.empty_snapshot()
    }

    /// Waits until everything queued before is in the database.
    pub(crate) async fn wait_written(&self) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.commands.send(Command::Barrier(done)).await.map_err(|_| self.stopped_error())?;
        written.await.map_err(|_| self.stopped_error())?
    }

    /// Replaces the state with a snapshot.
    pub(crate) async fn install(&self, snapshot: SnapshotDir) -> io::Result<(Loaded, LocalSnapshot)> {
        let (done, response) = oneshot::channel();
        self.commands.send(Command::Install { snapshot, done }).await.map_err(|_| self.stopped_error())?;
        response.await.map_err(|_| self.stopped_error())?
    }

    /// Re-encrypts one batch of outdated records, starting at revision `from`. Returns the revision to continue at.
    pub(crate) async fn reencrypt(&self, from: u64) -> io::Result<Option<u64>> {
        let (done, response) = oneshot::channel();
        self.commands.send(Command::Reencrypt { from, done }).await.map_err(|_| self.stopped_error())?;
        response.await.map_err(|_| self.stopped_error())?
    }

    /// See [`Checkpointer::compact`].
    pub(crate) async fn compact(&self) -> io::Result<u64> {
        let checkpointer = self.checkpointer.clone();
        rt::blocking(move || checkpointer.compact()).await?
    }

    /// See [`Checkpointer::defragment`].
    pub(crate) async fn defragment(&self) -> io::Result<()> {
        let checkpointer = self.checkpointer.clone();
        rt::blocking(move || checkpointer.defragment()).await?
    }

    /// Snapshots that start from now on have at least this number.
    pub(crate) fn next_snapshot_number(&self) -> u64 {
        self.checkpointer.next_snapshot_number()
    }

    fn stopped_error(&self) -> io::Error {
        io::Error::other(self.alarm.reason().unwrap_or_else(|| "the state writer has stopped".into()))
    }
}

struct Writer {
    directory: Arc<DataDir>,
    /// Closed only while its directory is swapped.
    db: Option<StateDb>,
    pending: Pending,
    checkpointer: Arc<Checkpointer>,
    alarm: Alarm,
    /// The last write found no room. Only a barrier tries again, because each attempt encodes all pending changes.
    is_disk_full: bool,
}

fn raise_unless_full(alarm: &Alarm, operation: &str, error: &io::Error) {
    if error.kind() != ErrorKind::StorageFull {
        alarm.raise(operation, error);
    }
}

impl Writer {
    async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut received = Vec::new();
        while commands.recv_many(&mut received, QUEUE_CAPACITY).await > 0 {
            for command in received.drain(..) {
                match command {
                    Command::Applied(batch) => {
                        self.pending.add(&batch.entries, batch.progress);
                        // The thread exits after a failed write; senders notice at their next command.
                        let is_due = self.pending.is_full() && !self.is_disk_full;
                        if is_due && self.write().await.is_err_and(|error| error.kind() != ErrorKind::StorageFull) {
                            return;
                        }
                    }
                    Command::Barrier(done) => {
                        let written = self.write().await;
                        if written.is_err() && !self.is_disk_full {
                            return;
                        }
                        let _ = done.send(written);
                    }
                    // Pending changes belong to the state being replaced. If that state survives, the log still has
                    // them.
                    Command::Install { snapshot, done } => {
                        let installed = self.install(&snapshot);
                        rt::step().await;
                        if let Err(error) = &installed {
                            self.alarm.raise("failed to install a snapshot", error);
                        }
                        drop(done.send(installed));
                    }
                    Command::Reencrypt { from, done } => {
                        // Write first, so that the database has everything that was applied.
                        if let Err(error) = self.write().await {
                            return self.alarm.raise("failed to re-encrypt the state", &error);
                        }

                        let result = match &mut self.db {
                            Some(db) => db.reencrypt(self.directory.encryptor(), from),
                            None => Err(io::Error::other("the state database is closed")),
                        };
                        rt::step().await;
                        if let Err(error) = &result {
                            self.alarm.raise("failed to re-encrypt the state", error);
                        }

                        drop(done.send(result));
                    }
                }
            }

            rt::thread_sleep(BATCH_DELAY).await;
        }

        if self.write().await.is_ok() {
            self.close();
        }
    }

    /// Writes the pending changes. On a full disk they stay pending; any other failure raises the alarm.
    async fn write(&mut self) -> io::Result<()> {
        if !self.pending.is_dirty() {
            return Ok(());
        }
        let written = match &mut self.db {
            Some(db) => db.write(&mut self.pending),
            None => Err(io::Error::other("the state database is closed after a failed snapshot installation")),
        };
        rt::step().await;

        self.is_disk_full = written.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull);
        written.inspect_err(|error| raise_unless_full(&self.alarm, "failed to write the state", error))
    }

    fn close(&mut self) {
        let _maintenance = self.checkpointer.maintenance();
        if let Some(mut db) = self.db.take()
            && let Err(error) = db.flush()
        {
            tracing::error!(%error, "failed to flush the state; it will be replayed from the log");
        }
    }

    fn install(&mut self, snapshot: &SnapshotDir) -> io::Result<(Loaded, LocalSnapshot)> {
        let mut maintenance = self.checkpointer.maintenance();
        self.db = None;
        self.directory.swap_state(snapshot)?;
        let OpenState { db, loaded } = OpenState::open(&self.directory)?;
        self.pending = Pending::new(&loaded.state, self.directory.encryptor());
        *maintenance = db.maintenance();
        drop(maintenance);
        self.db = Some(db);
        Ok((loaded, self.checkpointer.create_snapshot()?))
    }
}
