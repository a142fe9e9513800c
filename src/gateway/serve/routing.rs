//! The active routing table, with its connection pools and counters.

use crate::plan::cache::NamespacedName;
use crate::plan::route::Route;
use crate::plan::table::{Backend, ListenerProtocol, Table};
use crate::serve::metrics::{Metrics, RouteStats};
use crate::serve::upstream::Pool;
use std::collections::HashMap;
use std::sync::Arc;

/// A table whose backends and routes are resolved to pools and counters. Immutable; replaced as a whole.
#[derive(Debug)]
pub struct RoutingState {
    pub table: Table,
    /// Whether any route does.
    pub restricts_access: bool,
    pub udp_listeners: usize,
    /// Indexed like the table's backends.
    pools: Vec<Arc<Pool>>,
    /// Backend indexes by Service.
    services: HashMap<NamespacedName, Vec<usize>>,
    /// Indexed like the table's routes.
    stats: Vec<Arc<RouteStats>>,
    /// Counts requests that match no route.
    unmatched: Arc<RouteStats>,
}

impl RoutingState {
    /// Reuses the pools and counters of the previous state.
    pub fn new(table: Table, previous: Option<&Self>, metrics: &Metrics, workers: usize) -> Self {
        let existing: HashMap<_, _> =
            previous.iter().flat_map(|previous| &previous.pools).map(|pool| (pool.backend(), pool)).collect();
        let pool = |backend: &Backend| match existing.get(backend) {
            Some(pool) => Arc::clone(pool),
            None => Arc::new(Pool::new(backend.clone(), workers)),
        };
        let pools = table.backends.iter().map(pool).collect();
        let mut services: HashMap<NamespacedName, Vec<usize>> = HashMap::new();
        for (index, backend) in table.backends.iter().enumerate() {
            services.entry(backend.service.clone()).or_default().push(index);
        }
        let stats = table.routes.iter().map(|route| metrics.route(&route.name)).collect();
        let restricts_access = table.routes.iter().any(Route::restricts_access);
        let udp_listeners = table.listeners.values().filter(|protocol| **protocol == ListenerProtocol::Udp).count();
        Self { table, restricts_access, udp_listeners, pools, services, stats, unmatched: metrics.route("") }
    }

    pub fn pools(&self) -> &[Arc<Pool>] {
        &self.pools
    }

    pub fn service_pools(&self, service: &NamespacedName) -> impl Iterator<Item = &Arc<Pool>> {
        self.services.get(service).into_iter().flatten().filter_map(|index| self.pools.get(*index))
    }

    pub fn pool(&self, backend: usize) -> Option<&Arc<Pool>> {
        self.pools.get(backend)
    }

    /// Counters and name of a route.
    pub fn route(&self, index: Option<usize>) -> (&RouteStats, &str) {
        match index.and_then(|index| Some((self.stats.get(index)?, self.table.routes.get(index)?))) {
            Some((stats, route)) => (stats, &route.name),
            None => (&self.unmatched, "-"),
        }
    }
}
