//! The active routing table, with its connection pools and counters.

use crate::plan::cache::NamespacedName;
use crate::plan::route::Route;
use crate::plan::table::{Backend, ListenerProtocol, Table};
use crate::serve::metrics::{Metrics, RouteStats};
use crate::serve::policy::AuthServer;
use crate::serve::slots::{Share, Slots};
use crate::serve::upstream::Pool;
use std::collections::HashMap;
use std::sync::Arc;

/// All that a request needs of the table once it is routed. Long requests would otherwise keep old tables in memory.
#[derive(Debug)]
pub struct ActiveRoute {
    pub route: Arc<Route>,
    pub stats: Arc<RouteStats>,
    pub is_tenant: bool,
    pub is_over_limit: bool,
    /// With the indexes of their backends.
    pools: Vec<(usize, Arc<Pool>)>,
}

impl ActiveRoute {
    fn new(route: &Arc<Route>, table: &Table, pools: &[Arc<Pool>], metrics: &Metrics) -> Arc<Self> {
        let auth_backend = route.policies.as_ref().and_then(|policies| match policies.external_auth.as_ref()?.server {
            AuthServer::Backend(index) => Some(index),
            _ => None,
        });
        let backends = route.backends.iter().filter_map(|weighted| weighted.backend);
        let backends = backends.chain(route.mirrors.iter().map(|mirror| mirror.backend)).chain(auth_backend);

        Arc::new(Self {
            route: Arc::clone(route),
            stats: metrics.route(&route.name),
            is_tenant: table.tenants.contains(route.namespace()),
            is_over_limit: table.over_limit.contains(route.namespace()),
            pools: backends.filter_map(|index| Some((index, Arc::clone(pools.get(index)?)))).collect(),
        })
    }

    pub fn pool(&self, backend: usize) -> Option<&Arc<Pool>> {
        self.pools.iter().find(|(index, _)| *index == backend).map(|(_, pool)| pool)
    }
}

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
    routes: Vec<Arc<ActiveRoute>>,
    /// Counts requests that match no route.
    unmatched: Arc<ActiveRoute>,
    /// Counts the idle connections to tenants' backends.
    idle_slots: Slots,
}

fn idle_share(table: &Table, slots: &Slots, namespace: &str) -> Option<Share> {
    let namespace = table.tenants.get(namespace)?.clone();

    Some(Share { slots: slots.clone(), namespace, capacity: table.budget.idle_backends })
}

impl RoutingState {
    /// Reuses the pools and counters of the previous state.
    pub fn new(table: Table, previous: Option<&Self>, metrics: &Metrics, workers: usize) -> Self {
        let existing: HashMap<_, _> =
            previous.iter().flat_map(|previous| &previous.pools).map(|pool| (pool.backend(), pool)).collect();
        let idle_slots = previous.map(|previous| previous.idle_slots.clone()).unwrap_or_default();
        let pool = |backend: &Backend| {
            let share = idle_share(&table, &idle_slots, &backend.service.namespace);

            match existing.get(backend) {
                Some(pool) if pool.has_idle_share() == share.is_some() => Arc::clone(pool),
                _ => Arc::new(Pool::new(backend.clone(), workers).with_idle_share(share)),
            }
        };
        let pools: Vec<_> = table.backends.iter().map(pool).collect();
        let mut services: HashMap<NamespacedName, Vec<usize>> = HashMap::new();
        for (index, backend) in table.backends.iter().enumerate() {
            services.entry(backend.service.clone()).or_default().push(index);
        }
        let routes = table.routes.iter().map(|route| ActiveRoute::new(route, &table, &pools, metrics)).collect();
        let unmatched = ActiveRoute::new(&Arc::default(), &table, &pools, metrics);
        let restricts_access = table.routes.iter().any(|route| route.restricts_access());
        let udp_listeners = table.listeners.values().filter(|protocol| **protocol == ListenerProtocol::Udp).count();
        Self { table, restricts_access, udp_listeners, pools, services, routes, unmatched, idle_slots }
    }

    /// `None` unless the namespace is a tenant.
    pub fn idle_share(&self, namespace: &str) -> Option<Share> {
        idle_share(&self.table, &self.idle_slots, namespace)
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

    pub fn route(&self, index: Option<usize>) -> &Arc<ActiveRoute> {
        index.and_then(|index| self.routes.get(index)).unwrap_or(&self.unmatched)
    }
}
