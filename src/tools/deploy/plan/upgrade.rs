//! What a change of release needs: the upgrade window, the upgrade check, and a cluster level that allows a rollback.

use super::{Facts, Observed, Planner};
use crate::observe::{ClusterView, HostFacts, Service};
use crate::problem::Problem;
use raftsman_api::release::{OLDEST_LEVEL, OLDEST_RELEASE, is_before, is_too_old};
use raftsman_cli::check::hosts_too_old;
use raftsman_config::{HostEntry, Role};
use raftsman_util::version::RELEASE;

/// What becomes of `raftsman check --upgrade` before a plan that moves a host to a later release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpgradeCheck {
    /// These hosts run neither their service nor pods.
    Run { stopped_hosts: Vec<String> },
    /// It cannot run, for this reason, which stops the deployment as a finding does.
    Impossible(&'static str),
    /// The cluster is outside the upgrade window, and was stopped because that is how it upgrades.
    AfterFullStop,
}

/// Refuses a cluster in which anything still runs a release outside the window. Unlike the API, the hosts show this also
/// without a quorum, and for pods whose agent has stopped.
pub(super) fn check_window(cluster: &str, facts: &Facts) -> Option<Problem> {
    let old = facts.iter().filter(|(_, host)| !is_stopped(host) && current_version(host).is_some_and(is_too_old));
    let names: Vec<&str> = old.map(|(name, _)| name.as_str()).collect();
    if names.is_empty() {
        return None;
    }

    let remedy = format!(
        "Use `raftsman deploy` of {OLDEST_RELEASE} for the first way. For the second, run `systemctl disable raftsman` and \
         reboot on every host, then run this command again."
    );
    Some(Problem::new(cluster, hosts_too_old(&names).to_string(), remedy))
}

/// `None` for a new cluster, a rollback, and any change within one release.
pub(super) fn needed_check(observed: &Observed) -> Option<UpgradeCheck> {
    let target = observed.binaries.values().map(|binary| binary.version.as_str()).next()?;
    let is_outdated = |host: &&HostFacts| current_version(host).is_some_and(|version| is_before(version, target));
    let outdated: Vec<&HostFacts> = observed.facts.values().filter(is_outdated).collect();
    if outdated.is_empty() {
        return None;
    }

    // The rules describe only what this release changes.
    if is_before(target, RELEASE) {
        return None;
    }
    if is_before(RELEASE, target) {
        return Some(UpgradeCheck::Impossible(
            "--binary is of a later release, which only its own `raftsman deploy` can check",
        ));
    }

    let is_outside_window = outdated.iter().any(|host| current_version(host).is_some_and(is_too_old));

    Some(match observed.view {
        Some(_) => {
            let stopped = observed.facts.iter().filter(|(_, host)| is_stopped(host));
            UpgradeCheck::Run { stopped_hosts: stopped.map(|(name, _)| name.clone()).collect() }
        }
        None if is_outside_window && outdated.iter().copied().all(is_stopped) => UpgradeCheck::AfterFullStop,
        None => {
            UpgradeCheck::Impossible("the API is unavailable until the masters are started with their current binary")
        }
    })
}

impl Planner<'_> {
    /// A master does not start with a binary below the cluster level.
    pub(super) fn check_level(&mut self, view: &ClusterView) {
        // A member that never started has reported no level, which says nothing about the cluster's.
        let cluster_level = view.members.iter().filter_map(|member| member.level).min();
        if cluster_level.is_none_or(|level| level <= OLDEST_LEVEL) {
            return;
        }

        for HostEntry { name, .. } in self.hosts(Role::Master) {
            let binary = self.observed.binaries.get(name);

            if binary.is_some_and(|binary| is_before(&binary.version, RELEASE)) {
                let remedy = "Use a newer one. To go back, restore a backup from before the upgrade.";
                self.fail(name, "the binary to install is too old for the cluster level", remedy);
            }
        }
    }
}

fn is_stopped(host: &HostFacts) -> bool {
    host.service == Service::Stopped && !host.has_running_pods
}

/// The version that a configured host runs, or would start with.
pub(super) fn current_version(host: &HostFacts) -> Option<&str> {
    host.config.as_ref()?;

    host.running_version.as_deref().or(host.installed.as_ref().map(|installed| installed.version.as_str()))
}
