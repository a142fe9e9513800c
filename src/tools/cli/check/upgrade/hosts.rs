//! The releases that a cluster's hosts run, and whether they are inside the upgrade window. Pure.

use raftsman_api::release::{OLDEST_LEVEL, OutsideWindow, is_before, is_too_old};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::member::MemberRow;
use raftsman_util::version::RELEASE;
use serde_json::Value;

#[derive(Debug, Default)]
pub(super) struct Hosts {
    pub cluster_level: u32,
    /// A master that does not respond has no version.
    pub masters: Vec<MemberRow>,
    pub nodes: Vec<Value>,
    /// Hosts that are known to run nothing. A Node stays Ready for a while after its host has stopped.
    pub stopped: Vec<String>,
}

impl Hosts {
    pub fn check_window(&self) -> Result<(), OutsideWindow> {
        let old_masters = self.masters.iter().filter(|master| master.version.as_deref().is_some_and(is_too_old));
        let old_nodes = self.old_nodes().filter(|node| !is_silent(node));

        let mut names: Vec<&str> = old_masters.map(|master| master.name.as_str()).collect();
        names.extend(old_nodes.map(meta::name));
        names.sort_unstable();
        names.dedup();
        if !names.is_empty() {
            return Err(hosts_too_old(&names));
        }

        // Masters of this release have a lower level only for a while, after they have opened old data.
        match self.earlier_masters().min_by_key(|master| master.level) {
            Some(master) if self.cluster_level < OLDEST_LEVEL => {
                Err(OutsideWindow::LevelTooLow { host: master.name.clone(), level: self.cluster_level })
            }
            _ => Ok(()),
        }
    }

    /// Whether a master has yet to be upgraded to this release.
    pub fn has_earlier_master(&self) -> bool {
        self.earlier_masters().next().is_some()
    }

    /// Whether any host has yet to be upgraded to this release.
    pub fn has_earlier_host(&self) -> bool {
        self.has_earlier_master() || self.nodes.iter().any(runs_earlier_release)
    }

    /// The Nodes that last reported a release outside the window, and are not known to be stopped.
    pub fn old_nodes(&self) -> impl Iterator<Item = &Value> {
        let is_stopped = |node: &Value| self.stopped.iter().any(|name| name == meta::name(node));

        self.nodes.iter().filter(move |node| is_too_old(agent_version(node)) && !is_stopped(node))
    }

    pub fn earlier_masters(&self) -> impl Iterator<Item = &MemberRow> {
        self.masters.iter().filter(|master| master.version.as_deref().is_some_and(|it| is_before(it, RELEASE)))
    }
}

/// The refusal of a cluster in which these hosts run a release outside the window.
pub fn hosts_too_old(names: &[&str]) -> OutsideWindow {
    let prefix = if names.len() > 1 { "each of " } else { "" };

    OutsideWindow::HostTooOld { host: format!("{prefix}{}", names.join(", ")) }
}

pub(super) fn runs_earlier_release(node: &Value) -> bool {
    is_before(agent_version(node), RELEASE)
}

/// Whether the masters have lost contact with the node's agent.
pub(super) fn is_silent(node: &Value) -> bool {
    meta::condition(node, "Ready").is_some_and(|ready| ready.text("status") == "Unknown")
}

/// `kubeletVersion` is that of the Kubernetes API.
fn agent_version(node: &Value) -> &str {
    node.text("status.nodeInfo.containerRuntimeVersion")
}
