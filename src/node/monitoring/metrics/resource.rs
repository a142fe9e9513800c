//! `/metrics/resource`: the CPU and memory usage that metrics-server reads. Its samples carry timestamps.
//!
//! Mirrors Kubernetes' `pkg/kubelet/metrics/collectors/resource_metrics.go`.

use super::cgroup::Cgroup;
use super::exposition::Value::Integer;
use super::exposition::{Exposition, Labels, Metric, Value};
use super::pods::{PodSnapshot, running_by_name};
use raftsman_runtime::interface::ResourceCounters;
use std::sync::Arc;
use std::time::SystemTime;

/// An estimate, for the initial capacity of the output.
const BYTES_PER_CONTAINER: usize = 1024;

const NODE: &[Metric<ResourceCounters>] = &[
    Metric {
        name: "node_cpu_usage_seconds_total",
        help: "CPU time used by the node.",
        value: |node| Some(Value::nanos(node.cpu)),
    },
    Metric {
        name: "node_memory_working_set_bytes",
        help: "Working set of the node.",
        value: |node| Some(Integer(node.memory.working_set)),
    },
    Metric {
        name: "node_swap_usage_bytes",
        help: "Swap used by the node.",
        value: |node| Some(Integer(node.memory.swap)),
    },
];

const POD: &[Metric<ResourceCounters>] = &[
    Metric {
        name: "pod_cpu_usage_seconds_total",
        help: "CPU time used by the pod.",
        value: |pod| Some(Value::nanos(pod.cpu)),
    },
    Metric {
        name: "pod_memory_working_set_bytes",
        help: "Working set of the pod.",
        value: |pod| Some(Integer(pod.memory.working_set)),
    },
    Metric { name: "pod_swap_usage_bytes", help: "Swap used by the pod.", value: |pod| Some(Integer(pod.memory.swap)) },
];

const CONTAINER: &[Metric<(ResourceCounters, SystemTime)>] = &[
    Metric {
        name: "container_cpu_usage_seconds_total",
        help: "CPU time used by the container.",
        value: |(container, _)| Some(Value::nanos(container.cpu)),
    },
    Metric {
        name: "container_memory_working_set_bytes",
        help: "Working set of the container.",
        value: |(container, _)| Some(Integer(container.memory.working_set)),
    },
    Metric {
        name: "container_swap_usage_bytes",
        help: "Swap used by the container.",
        value: |(container, _)| Some(Integer(container.memory.swap)),
    },
    Metric {
        name: "container_start_time_seconds",
        help: "When the container started, in seconds since the Unix epoch.",
        value: |(_, started_at)| Some(Value::time(*started_at)),
    },
];

const SCRAPE: &[Metric<bool>] = &[Metric {
    name: "resource_scrape_error",
    help: "1 if the node's counters could not be read, otherwise 0.",
    value: |failed| Some(Integer(u64::from(*failed))),
}];

/// Renders the response. Reads cgroup counters, so it blocks.
pub(super) fn render(host: &Cgroup, pods: &[Arc<PodSnapshot>], now: SystemTime) -> String {
    let node_rows: Vec<_> = host.resources().map(|counters| (Labels::default(), counters)).into_iter().collect();

    let mut pod_rows = Vec::new();
    let mut container_rows = Vec::new();
    for pod in running_by_name(pods) {
        let namespace = ("namespace", pod.namespace());
        let name = ("pod", pod.name());
        if let Some(counters) = pod.cgroup.as_ref().and_then(|cgroup| cgroup.resources()) {
            pod_rows.push((Labels::new(&[namespace, name]), counters));
        }

        for container in &pod.containers {
            let Some(counters) = container.cgroup.resources() else { continue };
            let labels = Labels::new(&[("container", container.name.as_str()), namespace, name]);
            container_rows.push((labels, (counters, container.cgroup.started_at)));
        }
    }

    let mut exposition = Exposition::new(Vec::new(), (container_rows.len() + 2) * BYTES_PER_CONTAINER, Some(now));
    exposition.write(NODE, &node_rows);
    exposition.write(POD, &pod_rows);
    exposition.write(CONTAINER, &container_rows);
    exposition.write(SCRAPE, &[(Labels::default(), node_rows.is_empty())]);
    exposition.finish()
}
