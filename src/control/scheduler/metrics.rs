//! Scheduler metrics under kube-scheduler's names.
//!
//! Mirrors Kubernetes' `pkg/scheduler/metrics/metrics.go`.

use crate::queue::QueueLengths;
use raftsman_util::metrics::{Counter, Family, Gauge, Histogram, Registry};
use std::sync::Arc;
use std::time::Duration;

const ATTEMPT_BUCKETS: [f64; 12] =
    [0.000_01, 0.000_05, 0.000_25, 0.001, 0.004, 0.016, 0.064, 0.256, 1.0, 4.0, 16.0, 64.0];
const POD_BUCKETS: [f64; 10] = [0.001, 0.01, 0.1, 1.0, 5.0, 15.0, 60.0, 300.0, 1_200.0, 3_600.0];
const COUNT_BUCKETS: [f64; 5] = [1.0, 2.0, 4.0, 8.0, 16.0];

/// The result of an attempt to schedule a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptResult {
    Scheduled,
    Unschedulable,
    Error,
}

/// Profile and result.
type AttemptLabels = (Arc<str>, &'static str);

/// Outlasts a [`crate::SchedulerDriver`], so that counters continue in the next leadership.
#[derive(Debug)]
pub struct SchedulerMetrics {
    registry: Registry,
    attempts: Family<AttemptLabels, Counter>,
    attempt_duration: Family<AttemptLabels, Histogram>,
    algorithm_duration: Histogram,
    pod_duration: Family<[u32; 1], Histogram>,
    pod_attempts: Histogram,
    pending: Family<[&'static str; 1], Gauge>,
    victims: Histogram,
}

impl Default for SchedulerMetrics {
    fn default() -> Self {
        let mut registry = Registry::default();

        let help = "Attempts to schedule a pod, by result.";
        let attempts = registry.counter_family("scheduler_schedule_attempts_total", help, ["profile", "result"]);
        let help = "Duration of an attempt to schedule a pod, without the write of its binding.";
        let attempt_duration = registry.histogram_family(
            "scheduler_scheduling_attempt_duration_seconds",
            help,
            ["profile", "result"],
            &ATTEMPT_BUCKETS,
        );

        let help = "Duration of filtering and scoring nodes for a pod.";
        let algorithm_duration =
            registry.histogram("scheduler_scheduling_algorithm_duration_seconds", help, &ATTEMPT_BUCKETS);

        let help = "Time from the first attempt to schedule a pod until its node is chosen.";
        let pod_duration = registry.histogram_family(
            "scheduler_pod_scheduling_sli_duration_seconds",
            help,
            ["attempts"],
            &POD_BUCKETS,
        );
        let help = "Attempts that a pod needed until its node was chosen.";
        let pod_attempts = registry.histogram("scheduler_pod_scheduling_attempts", help, &COUNT_BUCKETS);

        let pending = registry.gauge_family("scheduler_pending_pods", "Pending pods, by queue.", ["queue"]);
        let victims =
            registry.histogram("scheduler_preemption_victims", "Pods evicted by a preemption.", &COUNT_BUCKETS);

        Self { registry, attempts, attempt_duration, algorithm_duration, pod_duration, pod_attempts, pending, victims }
    }
}

impl SchedulerMetrics {
    /// Renders the metrics in the Prometheus text format.
    pub fn render(&self) -> String {
        self.registry.encode()
    }

    pub(crate) fn record_attempt(&self, profile: Arc<str>, result: AttemptResult, duration: Duration) {
        let result = match result {
            AttemptResult::Scheduled => "scheduled",
            AttemptResult::Unschedulable => "unschedulable",
            AttemptResult::Error => "error",
        };
        self.attempts.get((profile.clone(), result)).inc();
        self.attempt_duration.get((profile, result)).observe_duration(duration);
    }

    pub(crate) fn record_algorithm(&self, duration: Duration) {
        self.algorithm_duration.observe_duration(duration);
    }

    pub(crate) fn record_scheduled_pod(&self, attempts: u32, since_first_attempt: Duration) {
        self.pod_attempts.observe(f64::from(attempts));
        self.pod_duration.get([attempts]).observe_duration(since_first_attempt);
    }

    pub(crate) fn record_preemption(&self, victims: usize) {
        self.victims.observe(victims as f64);
    }

    pub(crate) fn set_pending(&self, lengths: QueueLengths) {
        let QueueLengths { active, backoff, unschedulable, gated } = lengths;
        let queues = [("active", active), ("backoff", backoff), ("unschedulable", unschedulable), ("gated", gated)];
        for (queue, length) in queues {
            self.pending.get([queue]).set(i64::try_from(length).unwrap_or(i64::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SchedulerDriver;
    use raftsman_reconciler::testing::Cluster;
    use raftsman_reconciler::{WorkKey, objects};
    use serde_json::{Value, json};

    fn pod(name: &str, cpu: &str, gates: &[Value]) -> Value {
        let containers = json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x"},
            "spec": {"containers": containers, "schedulingGates": gates}, "status": {"phase": "Pending"},
        })
    }

    #[test]
    fn reports_attempts_and_pending_pods_until_the_driver_is_dropped() {
        let mut cluster = Cluster::default();
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "spec": {},
            "status": {"allocatable": {"cpu": "1", "memory": "8Gi", "pods": "110"}},
        }));
        cluster.put(pod("fits", "1", &[]));
        cluster.put(pod("too-large", "2", &[]));
        cluster.put(pod("gated", "1", &[json!({"name": "example.com/gate"})]));

        let metrics = Arc::new(SchedulerMetrics::default());
        let driver = SchedulerDriver::default().with_metrics(metrics.clone());
        cluster.step(&driver, &WorkKey::new(&objects::PODS, "", ""));

        let text = metrics.render();
        for line in [
            r#"scheduler_schedule_attempts_total{profile="default-scheduler",result="scheduled"} 1"#,
            r#"scheduler_schedule_attempts_total{profile="default-scheduler",result="unschedulable"} 1"#,
            r#"scheduler_pod_scheduling_sli_duration_seconds_count{attempts="1"} 1"#,
            "scheduler_scheduling_algorithm_duration_seconds_count 2",
            r#"scheduler_pending_pods{queue="unschedulable"} 1"#,
            r#"scheduler_pending_pods{queue="gated"} 1"#,
        ] {
            assert!(text.lines().any(|rendered| rendered == line), "{line}\n{text}");
        }

        drop(driver);
        assert!(metrics.render().contains("scheduler_pending_pods{queue=\"gated\"} 0\n"));
    }
}
