//! The order of groups and versions in discovery. Clients resolve a name without a group, such as `networkpolicies`, to
//! the first group that has it, so a CRD must not precede a built-in kind.

use super::{ApiService, find};
use crate::derived::ByName;
use crate::usage;
use raftsman_api::version::Priority;
use raftsman_apimachinery::value::At as _;
use serde_json::Value;
use std::cmp::Reverse;

/// The `groupPriorityMinimum` of a locally served group, as in upstream's `cmd/kube-apiserver/app/aggregator.go` and
/// `pkg/controlplane/apiserver/aggregator.go`.
pub fn local_group_priority(group: &str) -> i64 {
    match group {
        "" | "apiregistration.k8s.io" => 18000,
        "apps" => 17800,
        "events.k8s.io" => 17750,
        "authentication.k8s.io" => 17700,
        "authorization.k8s.io" => 17600,
        "autoscaling" => 17500,
        "batch" => 17400,
        "certificates.k8s.io" => 17300,
        "networking.k8s.io" => 17200,
        "policy" => 17100,
        "rbac.authorization.k8s.io" => 17000,
        "storage.k8s.io" => 16800,
        "admissionregistration.k8s.io" | "apiextensions.k8s.io" => 16700,
        "scheduling.k8s.io" => 16600,
        "coordination.k8s.io" => 16500,
        "node.k8s.io" => 16300,
        "discovery.k8s.io" | "resource.k8s.io" => 16200,
        "flowcontrol.apiserver.k8s.io" => 16100,
        // As metrics-server registers it.
        usage::GROUP => 100,
        _ => 1000,
    }
}

/// The `versionPriority` of a locally served version: that of a CRD.
const LOCAL_VERSION_PRIORITY: i64 = 100;

/// Sorts the groups of either form of discovery, and the versions of each. `name_path` is where a group has its name.
pub(super) fn sort_groups(groups: &mut [Value], name_path: &str, services: &ByName<ApiService>) {
    groups.sort_by_cached_key(|group| {
        let name = group.text(name_path);
        let priorities = group.list("versions").iter().map(|version| {
            find(services, name, version.text("version"))
                .map_or_else(|| local_group_priority(name), |service| service.group_priority)
        });

        (Reverse(priorities.max()), name.to_owned())
    });

    for group in groups {
        let name = group.text(name_path).to_owned();
        let Some(versions) = group.get_mut("versions").and_then(Value::as_array_mut) else { continue };

        versions.sort_by_cached_key(|version| {
            let service = find(services, &name, version.text("version"));
            let priority = service.map_or(LOCAL_VERSION_PRIORITY, |service| service.version_priority);

            (Reverse(priority), Priority::from_version(version.text("version")))
        });
    }
}
