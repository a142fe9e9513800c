//! API Priority and Fairness (`flowcontrol.apiserver.k8s.io`): keeps one client from starving the rest.
//!
//! A request belongs to the first FlowSchema that matches it and occupies seats of that schema's priority level while
//! it executes. When no seats are free it waits in one of the level's queues, which are served fairly. The
//! configuration is recompiled when a FlowSchema or PriorityLevelConfiguration changes.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_filter.go`.

mod backoff;
mod class;
mod config;
mod counts;
mod demand;
mod dispatcher;
mod level;
mod matching;
mod metrics;
mod plan;
mod shares;
mod shuffle_sharding;
#[cfg(test)]
mod simulation;
mod tables;
#[cfg(test)]
mod tests;
mod work;

pub(crate) use class::{FlowClass, Seat, StreamingSeat, too_many_requests};
pub(crate) use matching::{RequestDigest, RequestTarget};
pub(crate) use work::WorkEstimate;

use crate::derived::Derived;
use config::Config;
use parking_lot::Mutex;
use plan::Plan;
use raftsman_state::View;
use std::sync::Arc;
use std::time::Duration;

/// How often priority levels' concurrency limits are adjusted to their demand.
pub(crate) const ADJUSTMENT_INTERVAL: Duration = Duration::from_secs(10);

/// Assigns the server's seats to requests.
pub(crate) struct FlowController {
    seats: u32,
    config: Derived<Config>,
    cached: Mutex<CachedPlan>,
}

#[derive(Default)]
struct CachedPlan {
    /// The revision of the newest view so far.
    revision: u64,
    /// What the plan was built from.
    config: Option<Arc<Config>>,
    /// The compiled configuration.
    plan: Arc<Plan>,
}

impl FlowController {
    /// `seats` is the total for all priority levels.
    pub(crate) fn new(seats: usize) -> Self {
        Self {
            seats: u32::try_from(seats).unwrap_or(u32::MAX),
            config: Derived::new(&config::RESOURCES, Config::default()),
            cached: Mutex::default(),
        }
    }

    fn plan(&self, view: &View) -> Arc<Plan> {
        let config = self.config.at(view);
        let mut cached = self.cached.lock();

        // Levels hold requests, so there is only one plan. An older view belongs to a request that started earlier.
        let is_newer = view.revision() > cached.revision;
        if cached.config.as_ref().is_none_or(|planned| is_newer && !Arc::ptr_eq(planned, &config)) {
            cached.plan = Arc::new(Plan::build(&config, self.seats, &cached.plan));
            cached.config = Some(config);
        }
        cached.revision = cached.revision.max(view.revision());

        cached.plan.clone()
    }

    /// The flow schema and priority level of a request.
    pub(crate) fn classify(&self, view: &View, request: &RequestDigest<'_>) -> Arc<FlowClass> {
        self.plan(view).classify(request).cloned().unwrap_or_default()
    }

    /// Lets priority levels lend each other the seats that they have not needed recently. Call every
    /// [`ADJUSTMENT_INTERVAL`].
    pub(crate) fn adjust(&self) {
        let plan = self.cached.lock().plan.clone();
        plan.adjust();
    }

    /// Metrics in the Prometheus text format.
    pub(crate) fn metrics(&self, view: &View) -> String {
        metrics::render(&self.plan(view))
    }

    /// The debug table at `/debug/api_priority_and_fairness/NAME`; `None` for an unknown name.
    pub(crate) fn debug_table(&self, view: &View, name: &str) -> Option<String> {
        tables::table(&self.plan(view), name)
    }
}
