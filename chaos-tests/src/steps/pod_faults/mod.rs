//! The effect and the end of each fault that `raftsman chaos` injects into a pod. Each step has a cluster of its own.

mod cleanup;
mod effects;
mod refusals;
mod target;

use super::Step;
use target::with_target;

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("pod faults: bad requests, namespace admins and tenants are refused", |c, _| {
            with_target(c, refusals::by_request)
        }),
        ("pod faults: a node can be set to allow none", |c, _| with_target(c, refusals::by_node_setting)),
        ("pod faults: network delay, bandwidth, loss, partition and DNS", |c, _| with_target(c, effects::on_network)),
        ("pod faults: processes are paused, pressed and killed", |c, _| with_target(c, effects::on_processes)),
        ("pod faults: volumes lose power, slow down, fill up and fail", |c, _| with_target(c, effects::on_volumes)),
        ("pod faults: they end with the command, and with the masters", |c, _| {
            with_target(c, cleanup::without_renewals)
        }),
        ("pod faults: they end with the agent, or by the next one", |c, _| with_target(c, cleanup::after_agent_death)),
        ("pod faults: an interrupted explore ends its fault", |c, _| with_target(c, cleanup::after_interrupted_search)),
        ("pod faults: deletion and reset free the fault disks", |c, _| with_target(c, cleanup::of_disks)),
    ]
}
