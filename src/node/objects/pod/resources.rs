//! Requests and limits: quality of service, cgroup limits, `oom_score_adj`.
//!
//! Mirrors Kubernetes' `pkg/kubelet/cm/helpers_linux.go`.

use super::{huge_pages, main_containers};
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_runtime::interface::{Limits, QosClass};

const CFS_PERIOD_MICROS: i64 = 100_000;
const MIN_QUOTA: i64 = 1_000;
/// Close to the kernel's maximum; enough for ten million CPUs.
const MAX_QUOTA: i64 = 1 << 40;
const MIN_SHARES: u64 = 2;
const MAX_SHARES: u64 = 262_144;

/// The CPU and memory requests and limits of a container or a pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResourceAmounts {
    /// `requests.cpu` in millicores.
    pub cpu_request: Option<i64>,
    /// `limits.cpu` in millicores.
    pub cpu_limit: Option<i64>,
    /// `requests.memory` in bytes.
    pub memory_request: Option<i64>,
    /// `limits.memory` in bytes.
    pub memory_limit: Option<i64>,
}

/// A missing request defaults to the limit.
fn parse_amounts(resources: Option<&ResourceRequirements>) -> ResourceAmounts {
    let limit = |name: &str| -> Option<Quantity> { resources?.limits.as_ref()?.get(name)?.0.parse().ok() };
    let request = |name: &str| -> Option<Quantity> { resources?.requests.as_ref()?.get(name)?.0.parse().ok() };

    let cpu_limit = limit("cpu").map(Quantity::milli_value).filter(|amount| *amount > 0);
    let memory_limit = limit("memory").map(Quantity::value).filter(|amount| *amount > 0);
    ResourceAmounts {
        cpu_request: request("cpu").map(Quantity::milli_value).or(cpu_limit),
        cpu_limit,
        memory_request: request("memory").map(Quantity::value).or(memory_limit),
        memory_limit,
    }
}

/// Pod-level resources (`spec.resources`, KEP-2837).
fn pod_level_amounts(pod: &Pod) -> Option<ResourceAmounts> {
    let amounts = parse_amounts(pod.spec.as_ref()?.resources.as_ref());
    (amounts != ResourceAmounts::default()).then_some(amounts)
}

/// Returns a container's requests and limits. A missing limit defaults to the pod-level limit.
pub fn container_amounts(pod: &Pod, container: &Container) -> ResourceAmounts {
    let own = parse_amounts(container.resources.as_ref());
    let pod_level = pod_level_amounts(pod).unwrap_or_default();
    ResourceAmounts {
        cpu_limit: own.cpu_limit.or(pod_level.cpu_limit),
        memory_limit: own.memory_limit.or(pod_level.memory_limit),
        ..own
    }
}

fn all_container_amounts(pod: &Pod) -> Vec<ResourceAmounts> {
    let spec = pod.spec.as_ref();
    let init = spec.and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
    let main = spec.into_iter().flat_map(main_containers);
    init.iter().chain(main).map(|container| parse_amounts(container.resources.as_ref())).collect()
}

/// Returns the pod's QoS class.
pub fn qos(pod: &Pod) -> QosClass {
    let amounts = pod_level_amounts(pod).map_or_else(|| all_container_amounts(pod), |pod_level| vec![pod_level]);
    let is_set = |amount: Option<i64>| amount.is_some_and(|amount| amount > 0);
    if !amounts.iter().any(|entry| {
        is_set(entry.cpu_request)
            || is_set(entry.cpu_limit)
            || is_set(entry.memory_request)
            || is_set(entry.memory_limit)
    }) {
        return QosClass::BestEffort;
    }

    let is_guaranteed = |entry: &ResourceAmounts| {
        entry.cpu_limit.is_some()
            && entry.memory_limit.is_some()
            && entry.cpu_request == entry.cpu_limit
            && entry.memory_request == entry.memory_limit
    };
    if amounts.iter().all(is_guaranteed) { QosClass::Guaranteed } else { QosClass::Burstable }
}

/// `status.qosClass`.
pub fn qos_name(class: QosClass) -> &'static str {
    match class {
        QosClass::Guaranteed => "Guaranteed",
        QosClass::Burstable => "Burstable",
        QosClass::BestEffort => "BestEffort",
    }
}

/// Converts millicores to cgroup v1 `cpu.shares`.
pub fn shares(milli: i64) -> u64 {
    let milli = u64::try_from(milli).unwrap_or(0);
    (milli.saturating_mul(1024) / 1000).clamp(MIN_SHARES, MAX_SHARES)
}

/// Converts millicores to a CFS quota in microseconds per 100 ms.
fn quota(milli: i64) -> i64 {
    (milli.saturating_mul(CFS_PERIOD_MICROS) / 1000).clamp(MIN_QUOTA, MAX_QUOTA)
}

/// Returns the container's cgroup limits. `memory` is the node's capacity in bytes.
pub fn limits(pod: &Pod, container: &Container, memory: u64) -> Limits {
    let amounts = container_amounts(pod, container);
    let request = protected_memory(pod, container).saturating_add(unclaimed_memory_share(pod));
    let priority_class = pod.spec.as_ref().and_then(|spec| spec.priority_class_name.as_deref());
    let class = if priority_class == Some("system-node-critical") { QosClass::Guaranteed } else { qos(pod) };

    Limits {
        cpu_shares: Some(shares(amounts.cpu_request.or(amounts.cpu_limit).unwrap_or(0))),
        cpu_quota: amounts.cpu_limit.map(quota),
        cpu_period: amounts.cpu_limit.map(|_| CFS_PERIOD_MICROS.unsigned_abs()),
        memory: amounts.memory_limit,
        pids: None,
        oom_score_adj: Some(oom_score_adj(class, request, memory)),
        memory_request: amounts.memory_request,
        huge_pages: huge_pages::container_limits(pod, container),
    }
}

/// The memory request that sets a container's OOM score. A sidecar is protected at least as well as the smallest regular
/// container, which depends on it.
fn protected_memory(pod: &Pod, container: &Container) -> i64 {
    let request = |container: &Container| parse_amounts(container.resources.as_ref()).memory_request.unwrap_or(0);
    let Some(spec) = &pod.spec else { return request(container) };
    let mut init = spec.init_containers.iter().flatten();
    if !init.any(|other| other.name == container.name && is_sidecar(other)) {
        return request(container);
    }
    request(container).max(main_containers(spec).map(request).min().unwrap_or(0))
}

fn is_sidecar(init_container: &Container) -> bool {
    init_container.restart_policy.as_deref() == Some("Always")
}

/// Computes the OOM score adjustment as the kubelet does.
pub fn oom_score_adj(class: QosClass, request: i64, capacity: u64) -> i32 {
    match class {
        QosClass::Guaranteed => -997,
        QosClass::BestEffort => 1000,
        QosClass::Burstable => {
            let capacity = i128::from(capacity.max(1));
            let adjusted = 1000 - 1000 * i128::from(request) / capacity;
            i32::try_from(adjusted.clamp(3, 999)).unwrap_or(999)
        }
    }
}

/// Each container's equal share of the pod-level memory request that no container requests itself.
fn unclaimed_memory_share(pod: &Pod) -> i64 {
    let Some(requested) = pod_level_amounts(pod).and_then(|pod_level| pod_level.memory_request) else { return 0 };
    let claimed = aggregate(pod, |amounts| amounts.memory_request, MissingAmount::Zero).unwrap_or(0);
    let containers = i64::try_from(all_container_amounts(pod).len()).unwrap_or(i64::MAX).max(1);
    requested.saturating_sub(claimed).max(0) / containers
}

/// What a container that lacks an amount contributes to the pod's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MissingAmount {
    Zero,
    /// The pod has no such amount either.
    Unlimited,
}

/// Returns the sum over regular and sidecar containers, or the peak during initialization if that is greater: an init
/// container runs beside the sidecars before it.
fn aggregate(pod: &Pod, amount: fn(&ResourceAmounts) -> Option<i64>, missing: MissingAmount) -> Option<i64> {
    let spec = pod.spec.as_ref();
    let init = spec.and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
    let main = spec.into_iter().flat_map(main_containers);
    let missing = (missing == MissingAmount::Zero).then_some(0);
    let amount = |container: &Container| amount(&parse_amounts(container.resources.as_ref())).or(missing);

    let mut running = 0_i64;
    let mut init_peak = 0_i64;
    for container in init {
        let with_sidecars = running.saturating_add(amount(container)?);
        init_peak = init_peak.max(with_sidecars);
        if is_sidecar(container) {
            running = with_sidecars;
        }
    }

    for container in main {
        running = running.saturating_add(amount(container)?);
    }

    Some(running.max(init_peak))
}

/// Returns the pod's requests and limits. Values not set at pod level are aggregated from the containers; limits only if
/// every container has one.
pub fn pod_amounts(pod: &Pod) -> ResourceAmounts {
    let own = pod_level_amounts(pod).unwrap_or_default();
    ResourceAmounts {
        cpu_request: own.cpu_request.or_else(|| aggregate(pod, |amounts| amounts.cpu_request, MissingAmount::Zero)),
        cpu_limit: own.cpu_limit.or_else(|| aggregate(pod, |amounts| amounts.cpu_limit, MissingAmount::Unlimited)),
        memory_request: own
            .memory_request
            .or_else(|| aggregate(pod, |amounts| amounts.memory_request, MissingAmount::Zero)),
        memory_limit: own
            .memory_limit
            .or_else(|| aggregate(pod, |amounts| amounts.memory_limit, MissingAmount::Unlimited)),
    }
}

/// The CPU and memory settings of a pod's cgroup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PodLimits {
    pub cpu_shares: Option<u64>,
    /// In microseconds per CFS period.
    pub cpu_quota: Option<i64>,
    /// In bytes.
    pub memory: Option<i64>,
}

/// Returns the settings of the pod's cgroup, which include `spec.overhead`.
pub fn pod_limits(pod: &Pod) -> PodLimits {
    let amounts = pod_amounts(pod);
    let overhead = pod.spec.as_ref().and_then(|spec| spec.overhead.as_ref());
    // A BestEffort pod keeps the minimum CPU shares.
    let overhead = overhead.filter(|_| qos(pod) != QosClass::BestEffort);
    let overhead = |name: &str| -> Option<Quantity> { overhead?.get(name)?.0.parse().ok() };
    let cpu = overhead("cpu").map_or(0, Quantity::milli_value);
    let memory = overhead("memory").map_or(0, Quantity::value);

    PodLimits {
        cpu_shares: amounts.cpu_request.map(|request| shares(request.saturating_add(cpu))),
        cpu_quota: amounts.cpu_limit.map(|limit| quota(limit.saturating_add(cpu))),
        memory: amounts.memory_limit.map(|limit| limit.saturating_add(memory)),
    }
}
