//! Runs the heartbeat relay on a dedicated thread, so that API load cannot delay heartbeats.

use crate::LeaderMemory;
use crate::heartbeats::Relay;
use raftsman_master_base::Peers;
use raftsman_pki::HostCredentials;
use raftsman_state::store::{Members, Store};
use std::io;
use std::sync::Arc;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

/// The heartbeat relay and its runtime.
pub struct HeartbeatRelay {
    pub relay: Relay,
    runtime: Option<Runtime>,
}

impl HeartbeatRelay {
    /// Starts the relay thread.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(
        credentials: &HostCredentials,
        memory: Arc<LeaderMemory>,
        store: Arc<dyn Store>,
        members: watch::Receiver<Arc<Members>>,
    ) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("heartbeat-relay")
            .on_thread_start(raftsman_store::raise_priority)
            .enable_all()
            .build()?;

        let relay = {
            // The relay has its own channels to the other masters; a channel runs on the runtime that first uses it.
            let _guard = runtime.enter();
            Relay::start(memory, Arc::new(Peers::new(credentials, members)), store)
        };

        Ok(Self { relay, runtime: Some(runtime) })
    }
}

impl Drop for HeartbeatRelay {
    fn drop(&mut self) {
        // Do not block: this may be dropped in an async context.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
