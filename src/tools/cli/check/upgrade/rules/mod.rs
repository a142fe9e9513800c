//! The rules of the upgrade check: one file for each change that users must prepare for. All are pure.

mod app_armor;
mod backup_directory;
mod block_volumes;
mod crd_nulls;
mod early_failover;
mod failed_reads;
mod federation_members;
mod gateway_addresses;
mod gateway_hosts;
mod gateway_rejections;
mod gateway_role;
mod huge_pages;
mod image_user;
mod kubelet_defaults;
mod nfs_locks;
mod old_supervisors;
mod operators;
mod outside_the_api;
mod policy_nulls;
mod preemption_policy;
mod probe_commands;
mod request_metrics;
mod scale_to_zero;
mod silent_hosts;
mod static_pods;
mod sub_path_variables;
mod topology_labels;
mod validation;
mod working_directory;

use super::report::{Entry, Verdict};
use super::snapshot::{Snapshot, Source};
use std::collections::BTreeSet;

const ALL: &[Rule] = &[
    app_armor::RULE,
    backup_directory::RULE,
    block_volumes::RULE,
    crd_nulls::RULE,
    early_failover::RULE,
    failed_reads::RULE,
    federation_members::RULE,
    gateway_addresses::RULE,
    gateway_hosts::RULE,
    gateway_rejections::RULE,
    gateway_role::RULE,
    huge_pages::RULE,
    image_user::RULE,
    kubelet_defaults::RULE,
    nfs_locks::RULE,
    old_supervisors::RULE,
    operators::RULE,
    outside_the_api::RULE,
    policy_nulls::RULE,
    preemption_policy::RULE,
    probe_commands::RULE,
    request_metrics::RULE,
    scale_to_zero::RULE,
    silent_hosts::RULE,
    static_pods::RULE,
    sub_path_variables::RULE,
    topology_labels::RULE,
    validation::RULE,
    working_directory::RULE,
];

struct Rule {
    /// The lists that `judge` needs. The snapshot always has the hosts.
    reads: &'static [&'static [Source]],
    judge: fn(&Snapshot) -> Vec<Entry>,
}

/// The lists that the rules need, each once.
pub(super) fn sources() -> BTreeSet<Source> {
    ALL.iter().flat_map(|rule| rule.reads).copied().flatten().copied().collect()
}

pub(super) fn apply(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries: Vec<Entry> = ALL.iter().flat_map(|rule| (rule.judge)(snapshot)).collect();

    // Once every host is upgraded, nothing is about to change. What is certain to fail is still worth knowing.
    if !snapshot.hosts.has_earlier_host() {
        entries.retain(|entry| entry.problem.verdict == Verdict::Finding);
    }

    entries
}
