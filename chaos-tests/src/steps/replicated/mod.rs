//! Replicated volumes on real clusters. Each step has a cluster of its own, whose hosts have disks that can lose power.
//!
//! `RAFTSMAN_VOLUME_FAULTS`, `RAFTSMAN_VOLUME_FAILOVERS` and `RAFTSMAN_VOLUME_SEED` set the length of a run and its faults.

pub(crate) mod block_model;
pub(crate) mod block_writer;
mod databases;
mod faults;
mod four_nodes;
mod greed;
mod operations;
mod schedule;
mod testbed;
pub(crate) mod workload;

use crate::steps::{Step, deploy};

pub(super) fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("volumes: seeded faults cost no block", faults::against_block_writer),
        ("volumes: PostgreSQL fails over", databases::postgres),
        ("volumes: MariaDB fails over", databases::mariadb),
        ("volumes: disk faults of raftsman chaos", operations::pod_faults),
        ("volumes: recovery from one survivor", operations::recover),
        ("volumes: adoption after a restore", operations::adopt),
        ("volumes: moves, rebuilds and limits on four nodes", four_nodes::moves_and_limits),
        ("volumes: a greedy user exhausts neither memory nor disk", greed::exhausts_nothing),
        ("volumes: deploy spares a second copy, and --destroy keeps all", deploy::with_replicated_volume),
    ]
}
