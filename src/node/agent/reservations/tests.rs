//! Tests for default reservations and the limits that enforce them.

use super::{Reservations, add_default_reservations};
use raftsman_config::{KubeletConfig, Role};
use raftsman_node_host::MachineInfo;
use raftsman_runtime::interface::NodeLimit::{CpuShares, Memory, Pids};
use raftsman_runtime::interface::NodeUsage;
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const BOTH_ROLES: [Role; 2] = [Role::Master, Role::Node];

/// On a machine with 8 CPUs, 4 GiB and 10,000 PIDs, which evicts at 100 MiB.
fn reservations(mut kubelet: Value) -> Reservations {
    kubelet["evictionHard"] = json!({ "memory.available": "100Mi" });
    let detected = MachineInfo::detect(std::path::Path::new("/"));
    let machine = MachineInfo { cpus: 8, memory: 4 * GIB, huge_pages: [].into(), ..detected };

    Reservations::new(&serde_json::from_value(kubelet).unwrap(), &machine, Some(10_000))
}

#[test]
fn pods_are_limited_to_what_both_reservations_leave() {
    let reserved = reservations(json!({
        "systemReserved": { "cpu": "250m", "memory": "512Mi", "pid": "1000" },
        "kubeReserved": { "cpu": "250m", "memory": "512Mi" },
    }));

    let plan = reserved.plan(NodeUsage::default(), 0);

    assert_eq!(plan.limits, [CpuShares(Some(7680)), Memory(Some(3 * GIB)), Pids(Some(9000))]);
    assert_eq!(plan.deferred, [""; 0]);
}

#[test]
fn host_gets_its_reserved_share_of_cpus() {
    let plan = reservations(json!({ "systemReserved": { "cpu": "4" } })).plan(NodeUsage::default(), 0);

    assert_eq!(plan.limits[0], CpuShares(Some(1024)));
}

#[test]
fn limits_go_with_their_reservations() {
    let usage = NodeUsage { memory_limit: Some(GIB), pids_limit: Some(100), ..NodeUsage::default() };

    let plan = reservations(json!({ "kubeReserved": { "memory": "0" } })).plan(usage, 0);

    assert_eq!(plan.limits, [CpuShares(None), Memory(None), Pids(None)]);
}

#[test]
fn limit_is_lowered_only_once_the_pods_fit() {
    let reserved = reservations(json!({ "systemReserved": { "memory": "1Gi", "pid": "1000" } }));
    let allocatable = 3 * GIB - 100 * MIB;
    let is_set = |working_set, requested, memory_limit| {
        let plan = reserved.plan(NodeUsage { working_set, memory_limit, ..NodeUsage::default() }, requested);
        let is_set = plan.limits.contains(&Memory(Some(3 * GIB)));
        assert_eq!(plan.deferred.is_empty(), is_set);
        is_set
    };

    assert!(is_set(allocatable, allocatable, None));
    assert!(!is_set(allocatable + 1, 0, None), "a pod would be evicted");
    assert!(!is_set(0, allocatable + 1, None), "a pod could be killed within its request");
    assert!(is_set(0, 4 * GIB, Some(2 * GIB)), "raising a limit harms no pod");

    let crowded = reserved.plan(NodeUsage { pids: 9000, ..NodeUsage::default() }, 0);
    assert_eq!(crowded.limits, [CpuShares(None), Memory(Some(3 * GIB))]);
}

#[test]
fn limit_waits_while_it_would_cause_a_soft_eviction() {
    let reserved = reservations(json!({
        "systemReserved": { "memory": "1Gi" },
        "evictionSoft": { "memory.available": "1Gi" },
    }));
    let is_set = |working_set, requested| {
        let plan = reserved.plan(NodeUsage { working_set, ..NodeUsage::default() }, requested);
        plan.limits.contains(&Memory(Some(3 * GIB)))
    };

    assert!(is_set(2 * GIB, 3 * GIB - 100 * MIB));
    assert!(!is_set(2 * GIB + 1, 0));
}

#[test]
fn host_with_both_roles_reserves_by_default() {
    let defaults = |kubelet: Value, roles: &[Role], memory| {
        let mut kubelet: KubeletConfig = serde_json::from_value(kubelet).unwrap();
        add_default_reservations(&mut kubelet, roles, memory, Some(16_000));
        json!(kubelet.kube_reserved)
    };

    for (memory, expected) in [(GIB, "256Mi"), (4 * GIB, "512Mi"), (16 * GIB, "1280Mi"), (256 * GIB, "4096Mi")] {
        assert_eq!(defaults(json!({}), &BOTH_ROLES, memory), json!({ "memory": expected, "pid": "2000" }));
    }
    assert_eq!(defaults(json!({}), &[Role::Node], GIB), json!({}));

    let chosen = json!({ "systemReserved": { "memory": "0" }, "kubeReserved": { "pid": "5" } });
    assert_eq!(defaults(chosen, &BOTH_ROLES, GIB), json!({ "pid": "5" }));
}
