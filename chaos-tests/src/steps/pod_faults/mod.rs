//! The effect and the end of each fault that `raftsman chaos` injects into a pod.
//!
//! All faults hit one pod in turn, so one that leaves something behind fails a later one.

mod cleanup;
mod effects;
mod refusals;
mod target;

use super::Step;
use super::sequence::Sequence;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::Result;
use target::{Target, with_target};

type Action = fn(&Target<'_>) -> Result<()>;

const ACTIONS: &[(&str, Action)] = &[
    ("refusals", refusals::by_request),
    ("network", effects::on_network),
    ("processes", effects::on_processes),
    ("volumes", effects::on_volumes),
    ("renewals", cleanup::without_renewals),
    ("agent", cleanup::after_agent_death),
    ("explore", cleanup::after_interrupted_search),
    ("disabled", refusals::by_node_setting),
    // Resets the node, so it comes last.
    ("removal", cleanup::of_disks),
];

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![("pod faults: each takes effect, ends, and leaves nothing behind", inject_in_turn)]
}

fn inject_in_turn(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let sequence = Sequence::select(ACTIONS)?;

    with_target(c, |target| {
        sequence.run(|action| {
            target.follow_restart()?;
            action(target)
        })
    })
}
