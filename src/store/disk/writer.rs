//! The thread that owns the state's database.

use crate::alarm::Alarm;
use crate::disk::copies::Copies;
use crate::disk::db::StateDb;
use crate::disk::load::{self, Loaded};
use crate::disk::pending::Pending;
use crate::disk::record::{AppliedEntry, Progress};
use crate::disk::snapshots::Current;
use crate::disk::{Directory, SnapshotDir};
use crate::rt::{self, Runner, Worker};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// Batches of applied entries that may wait; applying waits when they are more.
const QUEUE: usize = 16384;

/// Bytes of objects in them; a larger batch waits alone.
const BYTES: u32 = 64 << 20;

/// Nobody waits for what comes here, so that it gathers for a while.
const PAUSE: Duration = Duration::from_millis(20);

enum Order {
    Applied(Batch),
    /// To be answered when everything before it is written.
    Written(oneshot::Sender<()>),
    Install {
        snapshot: SnapshotDir,
        done: oneshot::Sender<io::Result<(Loaded, Current)>>,
    },
    /// Seals records from a revision on that are not as they should be.
    Renew {
        from: u64,
        done: oneshot::Sender<io::Result<Option<u64>>>,
    },
}

/// What was applied at once, and how far the state is after it.
struct Batch {
    entries: Vec<AppliedEntry>,
    progress: Progress,
    _room: OwnedSemaphorePermit,
}

/// The way to the thread. Orders are carried out one after the other.
#[derive(Clone)]
pub(crate) struct Disk {
    orders: mpsc::Sender<Order>,
    alarm: Alarm,
    room: Arc<Semaphore>,
    pub(super) copies: Arc<Copies>,
}

/// Opens and loads the state, and starts the thread; it ends when every [`Disk`] is gone.
pub(crate) fn start(directory: Arc<Directory>, runner: &Runner, alarm: &Alarm) -> io::Result<(Disk, Loaded, Worker)> {
    let db = directory.open_state()?;
    let loaded = load::load(&db, directory.sealer())?;
    let (orders, queue) = mpsc::channel(QUEUE);
    let copies = Arc::new(Copies::new(directory.clone(), db.copier()));
    let pending = Pending::beside(&loaded.state, directory.sealer());
    let writer = Writer { directory, db: Some(db), pending, copies: copies.clone(), alarm: alarm.clone() };
    let thread = runner.thread("raft-state", writer.run(queue))?;
    let disk = Disk { orders, copies, room: Arc::new(Semaphore::new(BYTES as usize)), alarm: alarm.clone() };
    Ok((disk, loaded, thread))
}

impl Disk {
    /// Hands over what was applied. Waits while the thread is far behind.
    pub(crate) async fn applied(&self, entries: Vec<AppliedEntry>, progress: Progress) -> io::Result<()> {
        let changes = entries.iter().flat_map(|entry| &entry.applied.changes);
        let bytes: usize = changes.map(|change| change.object.json.len()).sum();
        let bytes = u32::try_from(bytes).unwrap_or(BYTES).min(BYTES);
        // Never closed.
        let _room = self.room.clone().acquire_many_owned(bytes).await.map_err(|_| self.stopped())?;
        self.orders.send(Order::Applied(Batch { entries, progress, _room })).await.map_err(|_| self.stopped())
    }

    /// A snapshot of everything handed over before, and perhaps of more; all of it is on disk too.
    pub(crate) async fn snapshot(&self) -> io::Result<Current> {
        self.written().await?;
        // Beside the thread: however long the disk takes for it, batches do not wait.
        let copies = self.copies.clone();
        let made = rt::blocking(move || copies.make()).await?;
        made.inspect_err(|error| self.alarm.raise("the state cannot be written for a snapshot", error))
    }

    /// Waits until everything handed over before is in the database.
    pub(crate) async fn written(&self) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.orders.send(Order::Written(done)).await.map_err(|_| self.stopped())?;
        written.await.map_err(|_| self.stopped())
    }

    /// Replaces the state by a snapshot.
    pub(crate) async fn install(&self, snapshot: SnapshotDir) -> io::Result<(Loaded, Current)> {
        let (done, answer) = oneshot::channel();
        self.orders.send(Order::Install { snapshot, done }).await.map_err(|_| self.stopped())?;
        answer.await.map_err(|_| self.stopped())?
    }

    /// Seals records from a revision on that are not as they should be, a part of them; gives the revision to go on from.
    pub(crate) async fn renew(&self, from: u64) -> io::Result<Option<u64>> {
        let (done, answer) = oneshot::channel();
        self.orders.send(Order::Renew { from, done }).await.map_err(|_| self.stopped())?;
        answer.await.map_err(|_| self.stopped())?
    }

    /// See [`Copies::compact`].
    pub(crate) async fn compact(&self) -> io::Result<u64> {
        let copies = self.copies.clone();
        rt::blocking(move || copies.compact()).await?
    }

    /// See [`Copies::defragment`].
    pub(crate) async fn defragment(&self) -> io::Result<()> {
        let copies = self.copies.clone();
        rt::blocking(move || copies.defragment()).await?
    }

    /// Snapshots that begin from now on have at least this number.
    pub(crate) fn next_snapshot(&self) -> u64 {
        self.copies.next_snapshot()
    }

    fn stopped(&self) -> io::Error {
        io::Error::other(self.alarm.reason().unwrap_or_else(|| "the state's writer has stopped".into()))
    }
}

struct Writer {
    directory: Arc<Directory>,
    /// Closed only while its directory is swapped.
    db: Option<StateDb>,
    pending: Pending,
    copies: Arc<Copies>,
    alarm: Alarm,
}

impl Writer {
    async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let mut taken = Vec::new();
        while orders.recv_many(&mut taken, QUEUE).await > 0 {
            for order in taken.drain(..) {
                match order {
                    Order::Applied(batch) => {
                        self.pending.add(&batch.entries, batch.progress);
                        // After a failed write this thread ends: senders see it at their next order.
                        if self.pending.is_much() && !self.write().await {
                            return;
                        }
                    }
                    Order::Written(done) => {
                        if !self.write().await {
                            return;
                        }
                        let _ = done.send(());
                    }
                    // What is pending belongs to the state that goes; should that stay, the log still has it.
                    Order::Install { snapshot, done } => {
                        let installed = self.install(&snapshot);
                        rt::step().await;
                        if let Err(error) = &installed {
                            self.alarm.raise("a snapshot cannot be put in the place of the state", error);
                        }
                        drop(done.send(installed));
                    }
                    Order::Renew { from, done } => {
                        // So that the database is at the level at which it may hold what is sealed.
                        if !self.write().await {
                            return;
                        }
                        let renewed = match &mut self.db {
                            Some(db) if self.pending.may_seal() => db.renew(self.directory.sealer(), from),
                            Some(_) => Ok(Some(from)),
                            None => Err(io::Error::other("the state's database is closed")),
                        };
                        rt::step().await;
                        if let Err(error) = &renewed {
                            self.alarm.raise("the state cannot be written again", error);
                        }
                        drop(done.send(renewed));
                    }
                }
            }
            rt::pause(PAUSE).await;
        }
        if self.write().await {
            self.close();
        }
    }

    /// Writes what is pending, and says whether that went well.
    async fn write(&mut self) -> bool {
        if !self.pending.is_due() {
            return true;
        }
        let written = match &mut self.db {
            Some(db) => db.write(&mut self.pending),
            None => Err(io::Error::other("the state's database is closed after a failed installation")),
        };
        rt::step().await;
        written.inspect_err(|error| self.alarm.raise("the state cannot be written", error)).is_ok()
    }

    fn close(&mut self) {
        let _copier = self.copies.copier();
        if let Some(mut db) = self.db.take()
            && let Err(error) = db.flush()
        {
            tracing::error!(%error, "the state was not flushed; it is applied again from the log");
        }
    }

    fn install(&mut self, snapshot: &SnapshotDir) -> io::Result<(Loaded, Current)> {
        let mut copier = self.copies.copier();
        self.db = None;
        self.directory.swap_state(snapshot)?;
        let db = self.directory.open_state()?;
        let loaded = load::load(&db, self.directory.sealer())?;
        self.pending = Pending::beside(&loaded.state, self.directory.sealer());
        *copier = db.copier();
        drop(copier);
        self.db = Some(db);
        Ok((loaded, self.copies.make()?))
    }
}
