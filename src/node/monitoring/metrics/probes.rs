//! `/metrics/probes`: results and durations of each container's probes.

use super::operations::DEFAULT_BUCKETS;
use super::pods::PodSnapshot;
use parking_lot::Mutex;
use raftsman_util::metrics::{Histogram, Registry};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The result of a probe, as the metrics count it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeOutcome {
    Successful,
    Failed,
    /// The node could not run the probe.
    Unknown,
}

impl ProbeOutcome {
    fn label(self) -> &'static str {
        match self {
            Self::Successful => "successful",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// The probes of one pod, by container and type.
#[derive(Default)]
pub(super) struct ProbeCounters(Mutex<BTreeMap<(String, &'static str), ProbeSeries>>);

#[derive(Clone)]
struct ProbeSeries {
    results: BTreeMap<&'static str, u64>,
    duration: Histogram,
}

impl ProbeCounters {
    pub fn record(&self, container: &str, probe_type: &'static str, outcome: ProbeOutcome, duration: Duration) {
        let mut probes = self.0.lock();
        let series = probes
            .entry((container.to_owned(), probe_type))
            .or_insert_with(|| ProbeSeries { results: BTreeMap::new(), duration: Histogram::new(&DEFAULT_BUCKETS) });

        *series.results.entry(outcome.label()).or_default() += 1;
        series.duration.observe_duration(duration);
    }
}

pub(super) fn render(pods: &[Arc<PodSnapshot>]) -> String {
    // Of two series with the same labels the last is kept, which must be that of the newer pod.
    let probes: Vec<_> = pods.iter().rev().map(|pod| (pod, pod.probes.0.lock().clone())).collect();

    let mut results = Vec::new();
    let mut durations = Vec::new();
    for (pod, probes) in &probes {
        for ((container, probe_type), series) in probes {
            let container = container.as_str();
            let namespace = pod.namespace();
            let name = pod.name();
            for (result, count) in &series.results {
                results.push(([container, namespace, name, pod.uid.as_str(), *probe_type, *result], *count));
            }
            durations.push(([container, namespace, name, *probe_type], series.duration.snapshot()));
        }
    }

    let mut registry = Registry::default();
    registry.const_counters(
        "prober_probe_total",
        "Number of probes of a container, by result.",
        ["container", "namespace", "pod", "pod_uid", "probe_type", "result"],
        results,
    );
    registry.const_histograms(
        "prober_probe_duration_seconds",
        "Duration of a container's probes.",
        ["container", "namespace", "pod", "probe_type"],
        durations,
    );

    registry.encode()
}
