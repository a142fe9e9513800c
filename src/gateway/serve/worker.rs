//! Per-thread worker state, and the state shared by all workers.

use crate::plan::table::Table;
use crate::serve::access_log::AccessLogger;
use crate::serve::metrics::Metrics;
use crate::serve::routing::RoutingState;
use crate::serve::upstream::{Clock, Pool};
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Limits mirrored requests in flight, because a mirror may never respond.
const MAX_MIRRORED_REQUESTS: usize = 1024;

#[derive(Debug)]
pub struct SharedState {
    routing: RwLock<Arc<RoutingState>>,
    pub metrics: Metrics,
    pub log: AccessLogger,
    /// Time base for failure backoff and idle times.
    pub clock: Clock,
    /// Trust the forwarding headers of another proxy in front of this one.
    pub behind_proxy: bool,
    /// Number of workers.
    pub workers: usize,
    pub mirror_permits: Arc<Semaphore>,
    draining: CancellationToken,
    /// Mirrors `draining` for cheap polling.
    is_draining: AtomicBool,
}

impl SharedState {
    pub fn new(log: AccessLogger, behind_proxy: bool, workers: usize) -> Self {
        let metrics = Metrics::default();
        let routing = RwLock::new(Arc::new(RoutingState::new(Table::default(), None, &metrics, workers)));
        let (clock, draining, is_draining) = (Clock::default(), CancellationToken::new(), AtomicBool::new(false));
        let mirror_permits = Arc::new(Semaphore::new(MAX_MIRRORED_REQUESTS));
        Self { routing, metrics, log, clock, behind_proxy, workers, mirror_permits, draining, is_draining }
    }

    /// Makes connections close after their current request.
    pub fn drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
        self.draining.cancel();
    }

    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    /// Cancelled when draining begins.
    pub fn draining(&self) -> &CancellationToken {
        &self.draining
    }

    pub fn routing(&self) -> Arc<RoutingState> {
        Arc::clone(&self.routing.read())
    }

    /// Activates a new table after `fill` has set the endpoints of its pools. In-flight requests keep the old table.
    pub fn replace_table(&self, table: Table, fill: impl Fn(&Pool)) {
        let routing = RoutingState::new(table, Some(&self.routing()), &self.metrics, self.workers);
        routing.pools().iter().for_each(|pool| fill(pool));
        self.metrics
            .retain_routes(|name| name.is_empty() || routing.table.routes.iter().any(|route| route.name == name));
        *self.routing.write() = Arc::new(routing);
    }
}

#[derive(Debug)]
pub struct Worker {
    pub index: usize,
    pub shared: Arc<SharedState>,
    /// Upgraded connections, such as WebSockets.
    pub tunnels: TaskTracker,
}

impl Worker {
    pub fn new(index: usize, shared: &Arc<SharedState>) -> Self {
        Self { index, shared: Arc::clone(shared), tunnels: TaskTracker::new() }
    }

    pub fn log(&self) -> &AccessLogger {
        &self.shared.log
    }
}
