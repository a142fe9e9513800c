//! [`RaftStore`]: opens, runs and shuts down a master's store member.

mod critical_tasks;
mod open;
mod reclaim;
mod second_history;
mod startup;
mod store_impl;
#[cfg(test)]
mod tests;

use critical_tasks::CriticalTasks;
pub(crate) use open::OpenedStorage;

use crate::alarm::Alarm;
use crate::config::StoreConfig;
use crate::disk::Disk;
use crate::encryption::{EncryptionStatus, Encryptor, Reencryptor, reencrypt};
use crate::environment::Environment;
use crate::files::{DirectoryLock, Tree};
use crate::lineage;
use crate::member::{
    Admission, Core, Forwarding, Lease, ReadGate, Schedule, campaign_on_silence, compact_history, compact_log,
    hand_over_leadership, publish_preference, reconcile_members, send_heartbeats, serve_forwarding, serve_reads,
    watch_disk, watch_health,
};
use crate::peers::{PeerHandler, PeerPort, PeersService, grpc};
use crate::peers_file::sync_peers_file;
use crate::raft::config::{Timing, raft_config};
use crate::raft::types::Snapshot;
use crate::raft::{Published, StateMachine};
use crate::rt::{self, Runner, Worker};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftsman_pki::HostCredentials;
use raftsman_proto::v1::peers_server::PeersServer;
use raftsman_state::store::{ChangeError, ChangeOutcome, MemberChange, Members, StoreError};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Routes;

/// One member of the replicated store. See the crate documentation for usage.
pub struct RaftStore {
    core: Arc<Core>,
    cluster: MetadataValue<Ascii>,
    runner: Arc<Runner>,
    disk: Mutex<Option<Disk>>,
    tree: Arc<dyn Tree>,
    /// The current snapshot. Weak, because its directory must be removed when Raft stops.
    snapshot: Weak<Mutex<Option<Snapshot>>>,
    encryptor: Arc<Encryptor>,
    writers: Mutex<Vec<Worker>>,
    lock: Mutex<Option<DirectoryLock>>,
}

/// How long to wait for Raft to stop gracefully.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

impl RaftStore {
    /// Opens the data directory, loads the state and starts the member. Does not wait for a leader.
    ///
    /// # Errors
    ///
    /// The configuration is invalid, or the data directory is unreadable or belongs to another member.
    pub async fn open(config: StoreConfig) -> Result<Arc<Self>, StoreError> {
        config.validate()?;
        let lock = DirectoryLock::acquire(&config.data_dir).map_err(StoreError::storage)?;
        crate::backup::check_complete(&config.data_dir)?;
        let environment = Environment::real(&config)?;
        let store = Self::open_in(config, environment).await?;
        *store.lock.lock() = Some(lock);
        Ok(store)
    }

    /// Opens a member in the given environment. Boxed, like all futures that run Raft, so that callers do not compile
    /// it again.
    pub(crate) fn open_in(
        config: StoreConfig,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Arc<Self>, StoreError>> {
        Self::open_inner(config, environment).boxed()
    }

    async fn open_inner(config: StoreConfig, environment: Environment) -> Result<Arc<Self>, StoreError> {
        config.validate()?;
        let cluster = grpc::cluster_metadata(&config.cluster_id)?;
        let raft_config = raft_config(&config).map_err(StoreError::storage)?;

        let Environment { runner, transport, tree, engines, segment_bytes } = environment;
        let runner = Arc::new(runner);

        let root = tree.clone();
        let lineage = rt::blocking(move || lineage::read(&*root)).await.flatten().map_err(StoreError::storage)?;
        transport.set_lineage(lineage);

        let alarm = Alarm::new();
        let OpenedStorage { directory, log, log_thread, disk, loaded, disk_thread, metrics } =
            OpenedStorage::open(&config, tree.clone(), engines, runner.clone(), segment_bytes, alarm.clone()).await?;

        let encryptor = directory.encryptor().clone();
        let published = Arc::new(Published::new(&loaded));
        let lease = Arc::new(Lease::new(Timing::from_profile(config.profile), config.lease_reads));
        let forwarded = Admission::new(config.max_proposals, config.max_proposal_bytes);
        let peer_handler = PeerHandler::new(
            directory,
            log.clone(),
            forwarded,
            published.clone(),
            lease.clone(),
            metrics.clone(),
            lineage,
        );
        transport.set_window(peer_handler.window.clone());

        let (reads, readers) = ReadGate::new();
        let (forwarding, forwards) = Forwarding::new();
        let machine = StateMachine::new(loaded, published.clone(), disk.clone(), metrics.clone());
        let snapshot = Arc::downgrade(&machine.snapshot());
        let core =
            Core::new(config, transport, published, Arc::new(peer_handler), reads, alarm, forwarding, lease, metrics);
        let core = Arc::new(core);

        let weak_core = || Arc::downgrade(&core);
        let tasks = CriticalTasks { runner: &runner, core: &core };
        tasks.spawn("linearizable reads", serve_reads(weak_core(), readers));
        tasks.spawn("forwarding", serve_forwarding(weak_core(), forwards));

        let reencryptor = Reencryptor {
            core: weak_core(),
            disk: disk.clone(),
            log: log.clone(),
            encryptor: encryptor.clone(),
            snapshot: machine.snapshot(),
        };
        tasks.spawn("re-encryption", reencrypt(reencryptor));

        tasks.spawn("Raft", startup::run(core.clone(), Arc::new(raft_config), log, machine, tree.clone()));
        tasks.spawn("heartbeats", send_heartbeats(core.clone()));
        tasks.spawn("campaign timer", campaign_on_silence(core.clone()));
        tasks.spawn("storage alarm monitor", stop_on_alarm(weak_core(), core.alarm.clone()));

        spawn_maintenance(&tasks, tree.clone(), segment_bytes);

        Ok(Arc::new(Self {
            core,
            cluster,
            runner,
            disk: Mutex::new(Some(disk)),
            tree,
            snapshot,
            encryptor,
            writers: Mutex::new(vec![log_thread, disk_thread]),
            lock: Mutex::default(),
        }))
    }

    /// The gRPC service for the peer port, for a server with mutual TLS. It admits masters only.
    pub fn peers_service(&self) -> PeersServer<PeersService> {
        PeersService::new(self.core.peer_handler.clone(), self.cluster.clone(), self.core.config.member).into_server()
    }

    /// Serves Raft and `services` on the peer port. Call this right after opening, because members with empty disks
    /// wait for it. A connection that is accepted while `is_large_cluster` holds is pinged rarely, unless it is Raft's.
    ///
    /// # Errors
    ///
    /// The certificates are unusable, or threads cannot be spawned.
    pub fn serve_peers(
        &self,
        listener: TcpListener,
        tls: &HostCredentials,
        services: Routes,
        is_large_cluster: impl Fn() -> bool + Send + 'static,
    ) -> std::io::Result<PeerPort> {
        let Some(raft) = self.runner.handle() else {
            return Err(std::io::Error::other("a simulated member has no port"));
        };
        PeerPort::serve(listener, tls, services, self.peers_service(), raft, is_large_cluster)
    }

    /// Changes the membership. Must be called on the leader. Changes run one at a time, and only if the reachable
    /// voters still form a majority afterwards. A leader that is being removed transfers leadership first. A change
    /// continues if its caller is dropped, and the next leader completes an unfinished one.
    ///
    /// # Errors
    ///
    /// [`ChangeError`].
    pub fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<ChangeOutcome, ChangeError>> {
        self.core.change_members(change).boxed()
    }

    /// Records that another master has reported a cluster level of at least [`raftsman_state::level::OLDEST_PEER`].
    ///
    /// A member whose own data is below that level, as with an empty disk, exchanges nothing with masters of the oldest
    /// supported release until then.
    pub fn confirm_cluster_level(&self) {
        self.core.peer_handler.window.confirm();
    }

    /// Whether `member` may take part with the oldest supported release, and not only with this one.
    pub fn admits_oldest_release(&self, member: u64) -> bool {
        self.core.peer_handler.window.admits_oldest_release(member)
    }

    /// The latest membership known to this member.
    pub fn members(&self) -> watch::Receiver<Arc<Members>> {
        self.core.members.subscribe()
    }

    #[cfg(any(test, feature = "sim"))]
    /// The handler of peer requests, for an in-process transport.
    pub(crate) fn peer_handler(&self) -> Arc<PeerHandler> {
        self.core.peer_handler.clone()
    }

    /// The encryption status and key of this member's disk.
    pub fn encryption_status(&self) -> EncryptionStatus {
        let files = self.core.peer_handler.log().map_or(0, |log| log.log().old_files());
        self.encryptor.status(&self.core.published.view(), files)
    }

    /// Rotates the disk encryption key. Data is re-encrypted in the background, and then the old key is deleted.
    /// Blocks.
    ///
    /// # Errors
    ///
    /// Encryption is disabled, or the key cannot be stored.
    pub fn rotate_key(&self) -> std::io::Result<()> {
        self.encryptor.rotate()
    }

    /// Why this member stopped serving; `None` while it runs. The process should exit on [`StoreError::Storage`].
    pub fn ended(&self) -> watch::Receiver<Option<StoreError>> {
        self.core.ended.subscribe()
    }

    /// Transfers leadership if this member leads, stops, flushes, and releases the data directory.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        self.stop().boxed()
    }

    async fn stop(&self) {
        self.transfer_leadership().await;

        if let Some(raft) = self.core.raft.get() {
            self.core.end(StoreError::Closed);
            let raft = raft.clone();
            // Shut down on Raft's own runtime, where its tasks run.
            let stopping = self.runner.spawn(async move { raft.try_shutdown().await });
            match rt::timeout(SHUTDOWN_TIMEOUT, stopping).await {
                Ok(Ok(Err(error))) => tracing::warn!(%error, "Raft did not stop cleanly"),
                Ok(_) => {}
                // Raft may hang after a storage failure; stopping its runtime ends it anyway.
                Err(_) => tracing::warn!("Raft did not stop within {} s", SHUTDOWN_TIMEOUT.as_secs()),
            }
        }

        let (stop, writers) = self.release();
        if rt::blocking(stop).await.is_err() {
            tracing::error!("a store thread panicked during shutdown");
        }

        for writer in writers {
            if self.core.alarm.reason().is_none() {
                writer.wait().await;
            } else if rt::timeout(SHUTDOWN_TIMEOUT, writer.wait()).await.is_err() {
                tracing::warn!("the disk is unresponsive; abandoning pending writes");
            }
        }

        self.lock.lock().take();
    }

    /// Stops serving. Returns a closure that blocks until all tasks have ended, and the writer threads, which exit once
    /// they have flushed.
    fn release(&self) -> (impl FnOnce() + Send + 'static, Vec<Worker>) {
        self.core.end(StoreError::Closed);
        self.core.peer_handler.close();
        let disk = self.disk.lock().take();
        let writers: Vec<Worker> = self.writers.lock().drain(..).collect();
        let stop = self.runner.stop();
        let release = move || {
            stop();
            drop(disk);
        };
        (release, writers)
    }

    /// If this member leads, transfers leadership to the nearest voter and waits for it to take over.
    pub fn transfer_leadership(&self) -> BoxFuture<'_, ()> {
        self.transfer_leadership_inner().boxed()
    }

    async fn transfer_leadership_inner(&self) {
        // A stopped member has no leadership to transfer.
        if let (Some(raft), Ok(())) = (self.core.raft.get(), self.core.check_running()) {
            self.core.transfer_to_best_voter(raft).await;
        }
    }

    /// Simulates a crash for tests: stops without notifying peers. Blocks until the data directory is released.
    #[doc(hidden)]
    pub fn crash(&self) {
        let (stop, writers) = self.release();
        stop();
        for writer in writers {
            writer.join();
        }
        self.lock.lock().take();
    }
}

/// Spawns the periodic checks, and the tasks that keep the membership and its records current.
fn spawn_maintenance(tasks: &CriticalTasks<'_>, tree: Arc<dyn Tree>, segment_bytes: u64) {
    let CriticalTasks { runner, core } = *tasks;
    let weak_core = || Arc::downgrade(core);

    let schedule = Schedule::starting_now(core.peer_handler.contacts().clone());
    tasks.spawn("health monitor", watch_health(weak_core(), schedule.clone()));
    tasks.spawn("disk monitor", watch_disk(weak_core(), schedule.clone()));
    tasks.spawn("history compaction", compact_history(weak_core(), schedule.clone()));
    tasks.spawn("log compaction", compact_log(weak_core(), tree, segment_bytes, schedule));
    tasks.spawn("membership reconciler", reconcile_members(weak_core()));

    if core.config.tiebreaker {
        tasks.spawn("leadership handover", hand_over_leadership(weak_core()));
    }
    runner.spawn(publish_preference(weak_core()));
    if let Some(peers_file) = core.config.peers_file.clone() {
        tasks.spawn("peers file writer", sync_peers_file(weak_core(), peers_file));
    }
}

/// Stops the member when its storage fails.
async fn stop_on_alarm(core: Weak<Core>, alarm: Alarm) {
    let reason = alarm.raised().await;
    if let Some(core) = core.upgrade() {
        core.end(StoreError::storage(reason));
    }
}
