//! Work queue metrics under client-go's names. They are process-wide, so counters outlast a leadership.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/component-base/metrics/prometheus/workqueue/metrics.go`.

use raftsman_util::metrics::{Counter, Family, Gauge, Histogram, Registry};
use std::sync::LazyLock;
use std::time::Instant;

const DURATION_BUCKETS: [f64; 8] = [0.000_01, 0.000_1, 0.001, 0.01, 0.1, 1.0, 10.0, 100.0];

type ByName<M> = Family<[&'static str; 1], M>;

struct Families {
    registry: Registry,
    adds: ByName<Counter>,
    retries: ByName<Counter>,
    depth: ByName<Gauge>,
    queue_duration: ByName<Histogram>,
    work_duration: ByName<Histogram>,
}

static FAMILIES: LazyLock<Families> = LazyLock::new(|| {
    let mut registry = Registry::default();
    let adds = registry.counter_family("workqueue_adds_total", "Keys that became ready to be planned.", ["name"]);
    let retries = registry.counter_family("workqueue_retries_total", "Keys requeued after a failure.", ["name"]);
    let depth = registry.gauge_family("workqueue_depth", "Keys that are ready to be planned.", ["name"]);
    let help = "How long a ready key waits before it is planned.";
    let queue_duration =
        registry.histogram_family("workqueue_queue_duration_seconds", help, ["name"], &DURATION_BUCKETS);
    let help = "How long planning a key and executing its plan take.";
    let work_duration = registry.histogram_family("workqueue_work_duration_seconds", help, ["name"], &DURATION_BUCKETS);
    Families { registry, adds, retries, depth, queue_duration, work_duration }
});

/// The metrics of all work queues of this process, in the Prometheus text format.
pub fn work_queue_metrics() -> String {
    FAMILIES.registry.encode()
}

/// The series of one work queue. Dropping it removes the queue's keys from the depth.
#[derive(Debug)]
pub(crate) struct QueueMetrics {
    adds: Counter,
    retries: Counter,
    depth: Gauge,
    queue_duration: Histogram,
    work_duration: Histogram,
    /// This queue's share of `depth`.
    ready: i64,
}

impl QueueMetrics {
    pub(crate) fn new(controller: &'static str) -> Self {
        // Kubernetes names the queue of `deployment-controller` `deployment`.
        let name = [controller.strip_suffix("-controller").unwrap_or(controller)];
        Self {
            adds: FAMILIES.adds.get(name),
            retries: FAMILIES.retries.get(name),
            depth: FAMILIES.depth.get(name),
            queue_duration: FAMILIES.queue_duration.get(name),
            work_duration: FAMILIES.work_duration.get(name),
            ready: 0,
        }
    }

    /// Returns the time, for [`Self::on_pop`].
    pub(crate) fn on_ready(&mut self) -> Instant {
        self.adds.inc();
        self.depth.inc();
        self.ready += 1;
        Instant::now()
    }

    /// Returns the start time of the work, for [`Self::on_done`]. A key from a resync has no `ready_since`.
    pub(crate) fn on_pop(&mut self, ready_since: Option<Instant>) -> Instant {
        let now = Instant::now();
        if let Some(since) = ready_since {
            self.depth.dec();
            self.ready -= 1;
            self.queue_duration.observe_duration(now.saturating_duration_since(since));
        } else {
            self.adds.inc();
        }
        now
    }

    pub(crate) fn on_done(&self, started: Instant, failed: bool) {
        self.work_duration.observe_duration(started.elapsed());
        self.retries.inc_by(u64::from(failed));
    }
}

impl Drop for QueueMetrics {
    fn drop(&mut self) {
        self.depth.dec_by(self.ready);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WorkKey;
    use crate::queue::{Outcome, WorkQueue};
    use std::time::Duration;

    fn value(metric: &str) -> i64 {
        let text = work_queue_metrics();
        let prefix = format!("{metric}{{name=\"metered\"}} ");
        text.lines().find_map(|line| line.strip_prefix(prefix.as_str())).unwrap().parse().unwrap()
    }

    #[test]
    fn follows_a_queue_until_it_is_dropped() {
        let key = |name: &str| WorkKey::new(&"pods".into(), "default", name);
        let mut queue = WorkQueue::with_metrics("metered-controller");

        ["a", "b", "a"].into_iter().for_each(|name| queue.add(key(name)));
        assert_eq!([value("workqueue_adds_total"), value("workqueue_depth")], [2, 2]);

        queue.pop().unwrap();
        assert_eq!([value("workqueue_queue_duration_seconds_count"), value("workqueue_depth")], [1, 1]);

        queue.add(key("a"));
        queue.done(&key("a"), Outcome::Failed(None), Duration::ZERO);
        assert_eq!([value("workqueue_work_duration_seconds_count"), value("workqueue_retries_total")], [1, 1]);
        assert_eq!(value("workqueue_depth"), 2);

        drop(queue);
        assert_eq!([value("workqueue_adds_total"), value("workqueue_depth")], [3, 0]);
    }
}
