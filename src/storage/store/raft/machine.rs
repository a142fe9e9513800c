//! The Raft state machine: applies committed entries to the in-memory state, publishes it, and queues it for the disk.

use crate::codec::decode;
use crate::disk::{AppliedEntry, Disk, Loaded, Progress, SnapshotDir};
use crate::metrics::Metrics;
use crate::raft::Watermark;
use crate::raft::types::{LogId, Membership, Snapshot, SnapshotMeta, TypeConfig, term_of};
use crate::rt::{self, Instant};
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::{Mutex, RwLock};
use raftsman_state::store::StoreError;
use raftsman_state::{Op, State, Txn, View, level, sharing};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Applying yields to other tasks on the Raft thread after this long, so that a large batch does not delay heartbeats.
const YIELD_INTERVAL: Duration = Duration::from_millis(2);

/// The state machine's state as published to readers.
pub(crate) struct Published {
    view: RwLock<View>,
    /// The newest revision whose view is published.
    pub(crate) revision: watch::Sender<u64>,
    /// The newest log index whose effects are published.
    pub(crate) applied: Watermark,
    membership: RwLock<Arc<Membership>>,
}

impl Published {
    pub(crate) fn new(loaded: &Loaded) -> Self {
        let view = loaded.state.view();
        Self {
            revision: watch::Sender::new(view.revision()),
            applied: Watermark::new(loaded.progress.applied.map(|id| id.index())),
            view: RwLock::new(view),
            membership: RwLock::new(loaded.progress.membership.clone()),
        }
    }

    pub(crate) fn view(&self) -> View {
        self.view.read().clone()
    }

    /// The committed membership.
    pub(crate) fn membership(&self) -> Arc<Membership> {
        self.membership.read().clone()
    }

    fn publish(&self, view: View, applied: Option<u64>, membership: &Arc<Membership>) {
        if !Arc::ptr_eq(&self.membership.read(), membership) {
            self.membership.write().clone_from(membership);
        }
        let revision = view.revision();
        let old = std::mem::replace(&mut *self.view.write(), view);
        self.revision.send_if_modified(|now| std::mem::replace(now, revision) != revision);
        self.applied.advance(applied);
        drop(old);
    }
}

pub(crate) struct StateMachine {
    state: State,
    applied: Option<LogId>,
    membership: Arc<Membership>,
    published: Arc<Published>,
    disk: Disk,
    current: Arc<Mutex<Option<Snapshot>>>,
    metrics: Arc<Metrics>,
    level: u32,
    on_too_old: Box<dyn Fn(StoreError) + Send + Sync>,
}

impl StateMachine {
    pub(crate) fn new(loaded: Loaded, published: Arc<Published>, disk: Disk, metrics: Arc<Metrics>) -> Self {
        let Loaded { state, progress } = loaded;
        Self {
            state,
            applied: progress.applied,
            membership: progress.membership,
            published,
            disk,
            current: Arc::new(Mutex::new(None)),
            metrics,
            level: level::LEVEL,
            on_too_old: Box::new(|_| {}),
        }
    }

    /// Sets this binary's level, and a callback for when the cluster's level exceeds it.
    pub(crate) fn with_level(self, level: u32, on_too_old: impl Fn(StoreError) + Send + Sync + 'static) -> Self {
        Self { level, on_too_old: Box::new(on_too_old), ..self }
    }

    /// Fails if the view requires a newer binary: this one would apply the next entries differently.
    fn check_level(&self, view: &View) -> io::Result<()> {
        let required = level::cluster_level(view);
        let supported = self.level;
        if required <= supported {
            return Ok(());
        }
        let error = StoreError::TooOld { required, supported };
        (self.on_too_old)(error.clone());
        Err(io::Error::new(io::ErrorKind::Unsupported, error.to_string()))
    }

    /// A shared handle to the current snapshot.
    pub(crate) fn snapshot(&self) -> Arc<Mutex<Option<Snapshot>>> {
        self.current.clone()
    }

    /// Makes the state as it was loaded the current snapshot. Nothing is pending yet, so this only links files.
    pub(crate) async fn snapshot_loaded_state(&mut self) -> io::Result<()> {
        self.get_snapshot_builder().await.build().await.map(drop)
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// The members as of the newest entry that was applied.
    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress::from_state(&self.state, self.applied, &self.membership)
    }

    fn publish(&self) {
        self.published.publish(self.state.view(), self.applied.map(|id| id.index()), &self.membership);
    }

    /// Applies `ops` and starts a new epoch with another membership, bypassing the log. For offline use only.
    pub(crate) fn begin_epoch(
        &mut self,
        revision: u64,
        epoch: u64,
        mut ops: Vec<Op>,
        membership: Membership,
    ) -> AppliedEntry {
        self.membership = Arc::new(membership);
        ops.push(Op::BeginEpoch { revision, epoch });
        let txn = Txn { ops, ..Txn::default() };
        AppliedEntry { applied: self.state.apply(self.state.view().term(), &txn), origin: None }
    }

    /// Applies one entry, which must be the next.
    pub(crate) fn execute(
        &mut self,
        entry: openraft::Entry<
            crate::raft::types::of::CommittedLeaderIdOf<TypeConfig>,
            crate::raft::types::of::PayloadOf<TypeConfig>,
        >,
    ) -> io::Result<AppliedEntry> {
        let next = self.applied.map_or(0, |applied| applied.index() + 1);
        if entry.log_id.index() != next {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("log entry {} applied out of order, expected {next}", entry.log_id.index()),
            ));
        }

        self.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Ok(AppliedEntry::default()),
            EntryPayload::Membership(membership) => {
                self.membership = Arc::new(Membership::new(Some(entry.log_id), membership));
                Ok(AppliedEntry::default())
            }
            EntryPayload::Normal(command) => {
                let txn: Txn = sharing(&command.0, || decode(&command.0)).map_err(|error| {
                    let index = entry.log_id.index();
                    io::Error::new(
                        error.kind(),
                        format!("log entry {index} has a format that this version does not support: {error}"),
                    )
                })?;

                let applied = self.state.apply(term_of(&entry.log_id), &txn);
                if applied.changes.iter().any(|change| change.key().resource.as_str() == level::CLUSTER) {
                    self.check_level(&self.state.view())?;
                }
                Ok(AppliedEntry { applied, origin: txn.origin })
            }
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        Ok((self.applied, (*self.membership).clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        let mut responses = Vec::new();
        let started = Instant::now();
        let mut last_yield = started;

        while let Some((entry, responder)) = entries.try_next().await? {
            if last_yield.elapsed() > YIELD_INTERVAL {
                tokio::task::yield_now().await;
                last_yield = Instant::now();
            }

            let applied = self.execute(entry)?;
            if let Some(responder) = responder {
                responses.push((responder, applied.applied.outcome.clone()));
            }
            batch.push(applied);
        }

        self.publish();
        for (responder, outcome) in responses {
            responder.send(outcome);
        }

        self.metrics.apply.observe_duration(started.elapsed());
        self.metrics.applied.inc_by(batch.len() as u64);
        self.disk.enqueue(batch, self.progress()).await
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        SnapshotBuilder { disk: self.disk.clone(), current: self.current.clone(), metrics: self.metrics.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotDir) -> Result<(), io::Error> {
        let (loaded, current) = self.disk.install(snapshot).await?;
        if loaded.progress.applied != meta.last_log_id {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot is not at the log id it claims"));
        }
        self.check_level(&loaded.state.view())?;

        self.applied = loaded.progress.applied;
        self.membership = loaded.progress.membership;
        let replaced = std::mem::replace(&mut self.state, loaded.state);
        set_current(&self.current, Snapshot { meta: current.meta, snapshot: current.directory });
        self.publish();

        // Freeing a large map takes longer than an election timeout.
        rt::spawn(rt::blocking(move || drop(replaced)));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.current.lock().clone())
    }
}

/// Sets the current snapshot unless the existing one is newer: one may be installed while another is being built.
fn set_current(current: &Mutex<Option<Snapshot>>, snapshot: Snapshot) {
    let mut current = current.lock();
    if current.as_ref().is_none_or(|existing| existing.meta.last_log_id <= snapshot.meta.last_log_id) {
        *current = Some(snapshot);
    }
}

/// Builds snapshots concurrently with the state machine.
pub(crate) struct SnapshotBuilder {
    disk: Disk,
    current: Arc<Mutex<Option<Snapshot>>>,
    metrics: Arc<Metrics>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotDir;

    /// Raft stops at an error, but ignores a snapshot that is older than its own. The log has all that a postponed one lacks.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        match self.build().await {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                tracing::debug!(%error, "postponing a snapshot until the disk has room");
                let empty = self.disk.empty_snapshot();
                Ok(Snapshot { meta: empty.meta, snapshot: empty.directory })
            }
            built => built,
        }
    }
}

impl SnapshotBuilder {
    async fn build(&self) -> io::Result<Snapshot> {
        let started = Instant::now();
        let current = self.disk.snapshot().await?;
        self.metrics.snapshot.observe_duration(started.elapsed());
        let snapshot = Snapshot { meta: current.meta, snapshot: current.directory };
        set_current(&self.current, snapshot.clone());
        Ok(snapshot)
    }
}
