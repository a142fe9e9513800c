//! A member's external dependencies: runtime, transport and storage.

use crate::config::StoreConfig;
use crate::disk::{EngineFactory, Rocks};
use crate::files::{RealTree, Tree};
use crate::member::RaftThread;
use crate::peers::Transport;
use crate::peers::grpc::PeerClients;
use crate::raft::config::Timing;
use crate::rt::{Runner, TaskThread};
use raftsman_state::store::StoreError;
use std::sync::Arc;

pub(crate) struct Environment {
    pub(crate) runner: Runner,
    pub(crate) transport: Arc<dyn Transport>,
    /// The data directory.
    pub(crate) tree: Arc<dyn Tree>,
    pub(crate) engines: Arc<dyn EngineFactory>,
    /// The size of one log segment.
    pub(crate) segment_bytes: u64,
}

impl Environment {
    /// The local disk and threads, with gRPC to the other members.
    pub(crate) fn real(config: &StoreConfig) -> Result<Self, StoreError> {
        let tree = RealTree::open(&config.data_dir).map_err(StoreError::storage)?;
        let thread = RaftThread::start(config.set_thread_priority).map_err(StoreError::storage)?;

        let timing = Timing::from_profile(config.profile);
        let clients =
            PeerClients::new(&config.cluster_id, config.member, config.tls.clone(), timing, thread.handle().clone())?;

        Ok(Self {
            runner: Runner::Threads(Box::new(thread)),
            transport: Arc::new(clients),
            tree: Arc::new(tree),
            engines: Arc::new(Rocks::new(&config.data_dir)),
            segment_bytes: config.segment_bytes,
        })
    }
}
