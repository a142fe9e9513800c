//! `/metrics/probes`: results and durations of each container's probes.

use super::operations::DEFAULT_BUCKETS;
use super::pods::PodSnapshot;
use crate::probe::{ProbeEvent, ProbeKind, ProbeResult};
use parking_lot::Mutex;
use raftsman_util::metrics::{Histogram, Registry};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The probes of one pod, by container and kind.
#[derive(Default)]
pub(super) struct ProbeCounters(Mutex<BTreeMap<(String, ProbeKind), ProbeSeries>>);

#[derive(Clone)]
struct ProbeSeries {
    results: BTreeMap<&'static str, u64>,
    duration: Histogram,
}

impl ProbeCounters {
    pub fn record(&self, event: &ProbeEvent) {
        let result = match event.outcome {
            ProbeResult::Success | ProbeResult::Warning(_) => "successful",
            ProbeResult::Failure(_) => "failed",
            ProbeResult::Error(_) => "unknown",
        };
        let mut probes = self.0.lock();
        let series = probes
            .entry((event.container.clone(), event.kind))
            .or_insert_with(|| ProbeSeries { results: BTreeMap::new(), duration: Histogram::new(&DEFAULT_BUCKETS) });
        *series.results.entry(result).or_default() += 1;
        series.duration.observe_duration(event.duration);
    }
}

pub(super) fn render(pods: &[Arc<PodSnapshot>]) -> String {
    // Of two series with the same labels the last is kept, which must be that of the newer pod.
    let probes: Vec<_> = pods.iter().rev().map(|pod| (pod, pod.probes.0.lock().clone())).collect();

    let mut results = Vec::new();
    let mut durations = Vec::new();
    for (pod, probes) in &probes {
        for ((container, kind), series) in probes {
            let container = container.as_str();
            let namespace = pod.namespace();
            let name = pod.name();
            let kind = kind.title();
            for (result, count) in &series.results {
                results.push(([container, namespace, name, pod.uid.as_str(), kind, *result], *count));
            }
            durations.push(([container, namespace, name, kind], series.duration.snapshot()));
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
