//! API Priority and Fairness (`flowcontrol.apiserver.k8s.io`): keeps one client from starving the rest.
//!
//! A request belongs to the first FlowSchema that matches it and occupies seats of that schema's priority level while
//! it executes. When no seats are free it waits in one of the level's queues, which are served fairly. The
//! configuration is recompiled when a FlowSchema or PriorityLevelConfiguration changes.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_filter.go`.

mod backoff;
mod class;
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

use parking_lot::Mutex;
use plan::Plan;
use raftsman_api::flow_control::{FLOW_SCHEMAS, PRIORITY_LEVELS};
use raftsman_state::{Resource, Table, View};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// How often priority levels' concurrency limits are adjusted to their demand.
pub(crate) const ADJUSTMENT_INTERVAL: Duration = Duration::from_secs(10);

static CONFIG_RESOURCES: LazyLock<[Resource; 2]> =
    LazyLock::new(|| [FLOW_SCHEMAS, PRIORITY_LEVELS].map(Resource::from));

/// Assigns the server's seats to requests.
pub(crate) struct FlowController {
    seats: u32,
    cached: Mutex<CachedPlan>,
}

#[derive(Default)]
struct CachedPlan {
    /// The revision of the newest view so far. Views of the same revision are identical.
    revision: Option<u64>,
    /// The newest revision of each of [`CONFIG_RESOURCES`] when the plan was built.
    config_revisions: [u64; 2],
    /// The compiled configuration.
    plan: Arc<Plan>,
}

impl FlowController {
    /// `seats` is the total for all priority levels.
    pub(crate) fn new(seats: usize) -> Self {
        Self { seats: u32::try_from(seats).unwrap_or(u32::MAX), cached: Mutex::default() }
    }

    fn plan(&self, view: &View) -> Arc<Plan> {
        let mut cached = self.cached.lock();

        // An older view belongs to a request that started earlier.
        if cached.revision.is_none_or(|seen| view.revision() > seen) {
            let revisions =
                CONFIG_RESOURCES.each_ref().map(|resource| view.table(resource).map_or(0, Table::newest_revision));
            if cached.revision.is_none() || cached.config_revisions != revisions {
                cached.plan = Arc::new(Plan::build(view, self.seats, &cached.plan));
                cached.config_revisions = revisions;
            }
            cached.revision = Some(view.revision());
        }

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
