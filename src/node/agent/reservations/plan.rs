//! Derives the limits on all pods from the node's reservations. No I/O.

use raftsman_apimachinery::quantity::Quantity;
use raftsman_config::{KubeletConfig, Role, Threshold};
use raftsman_node_host::MachineInfo;
use raftsman_runtime::interface::{NodeLimit, NodeUsage};
use std::collections::BTreeMap;

const MIB: u64 = 1 << 20;

/// What an idle master and agent need, with the page cache of their binary and store.
const BASE_MEMORY: u64 = 256 * MIB;
const MAX_DEFAULT_MEMORY: u64 = 4096 * MIB;
const MAX_DEFAULT_PIDS: u64 = 4096;

/// The `cpu.shares` of one CPU, and also those of the host's services.
const SHARES_PER_CPU: u64 = 1024;
const MIN_SHARES: u64 = 2;

/// Reserves memory and PIDs for the master of a host with both roles, unless the configuration names an amount.
///
/// As with a kubelet, a mere node reserves nothing: eviction is enough for the agent, whereas a master that stalls for want of
/// memory loses its leadership within a second.
pub fn add_default_reservations(kubelet: &mut KubeletConfig, roles: &[Role], memory: u64, pids: Option<u64>) {
    if !roles.contains(&Role::Master) {
        return;
    }

    // The store's quota grows with the machine's memory, so this does too.
    let memory = (BASE_MEMORY + memory / 16).min(memory / 4).min(MAX_DEFAULT_MEMORY);
    let memory = ("memory", format!("{}Mi", memory / MIB));
    let pids = pids.map(|pids| ("pid", (pids / 8).min(MAX_DEFAULT_PIDS).to_string()));

    for (resource, amount) in std::iter::once(memory).chain(pids) {
        if !kubelet.system_reserved.contains_key(resource) {
            kubelet.kube_reserved.entry(resource.to_owned()).or_insert(amount);
        }
    }
}

/// What the reservations leave for all pods. `None` if nothing of a resource is reserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reservations {
    memory: Option<u64>,
    /// Pods are evicted when less than this is left of `memory`.
    eviction_threshold: u64,
    /// The same, after a grace period. It does not lower the allocatable memory.
    soft_threshold: u64,
    pids: Option<u64>,
    cpu_shares: Option<u64>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub limits: Vec<NodeLimit>,
    /// The reason for each limit that has to wait.
    pub deferred: Vec<String>,
}

impl Reservations {
    pub fn new(kubelet: &KubeletConfig, machine: &MachineInfo, pid_capacity: Option<u64>) -> Self {
        let left =
            |capacity: u64, resource| Some(capacity.saturating_sub(reserved(kubelet, resource, Quantity::value)?));
        // Huge pages are not charged to the memory cgroup, and are of no use to the host.
        let memory = machine.memory.saturating_sub(machine.huge_pages.values().sum());
        let threshold = |thresholds: &BTreeMap<String, String>| {
            let threshold = thresholds.get("memory.available").and_then(|text| Threshold::parse(text));
            threshold.map_or(0, |threshold| threshold.resolve(machine.memory))
        };

        Self {
            memory: left(memory, "memory"),
            eviction_threshold: threshold(&kubelet.hard_thresholds()),
            soft_threshold: threshold(&kubelet.eviction_soft),
            pids: pid_capacity.and_then(|capacity| left(capacity, "pid")),
            cpu_shares: reserved(kubelet, "cpu", Quantity::milli_value).map(|millis| cpu_shares(machine.cpus, millis)),
        }
    }

    /// A limit is lowered only once the pods fit under it, by their use and by their requests. Otherwise a new reservation would
    /// kill or evict pods that were admitted before it.
    pub(super) fn plan(&self, usage: NodeUsage, requested_memory: u64) -> Plan {
        let mut plan = Plan { limits: vec![NodeLimit::CpuShares(self.cpu_shares)], deferred: Vec::new() };

        let soft_margin = self.soft_threshold.saturating_sub(self.eviction_threshold);
        let needed = usage.working_set.saturating_add(soft_margin).max(requested_memory);
        let allocatable = |limit: u64| limit.saturating_sub(self.eviction_threshold);
        match lowered(self.memory, usage.memory_limit).map(allocatable) {
            Some(allocatable) if needed > allocatable || allocatable == 0 => plan.deferred.push(format!(
                "pods need {} MiB of memory, and {} MiB are allocatable; move pods away or reserve less",
                needed.div_ceil(MIB),
                allocatable / MIB
            )),
            _ => plan.limits.push(NodeLimit::Memory(self.memory)),
        }

        match lowered(self.pids, usage.pids_limit) {
            Some(limit) if usage.pids >= limit => plan.deferred.push(format!(
                "pods use {} PIDs, and {limit} are allocatable; move pods away or reserve fewer",
                usage.pids
            )),
            _ => plan.limits.push(NodeLimit::Pids(self.pids)),
        }

        plan
    }
}

/// The wanted limit, if it is below the one in effect.
fn lowered(wanted: Option<u64>, current: Option<u64>) -> Option<u64> {
    wanted.filter(|wanted| current.is_none_or(|current| *wanted < current))
}

/// The sum of both reservations of a resource, unless it is zero.
fn reserved(kubelet: &KubeletConfig, resource: &str, unit: fn(Quantity) -> i64) -> Option<u64> {
    let texts = [&kubelet.system_reserved, &kubelet.kube_reserved].into_iter().filter_map(|all| all.get(resource));
    let amounts = texts.filter_map(|text| u64::try_from(unit(text.parse().ok()?)).ok());

    Some(amounts.fold(0, u64::saturating_add)).filter(|sum| *sum > 0)
}

/// The kubelet's shares for the allocatable CPUs. They leave the host about one CPU however many are reserved, so a larger
/// reservation divides them.
fn cpu_shares(cpus: u32, reserved_millis: u64) -> u64 {
    let allocatable_millis = (u64::from(cpus) * 1000).saturating_sub(reserved_millis);

    (allocatable_millis * SHARES_PER_CPU / reserved_millis.max(1000)).max(MIN_SHARES)
}
