//! Membership faults: adding, removing and replacing hosts, and leadership transfer.

use super::Fault;
use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::time::Duration;

/// Longer than most other faults last.
pub(super) const CLAIM_TIMEOUT: Duration = Duration::from_secs(40);
/// Covers two attempts of `raftsman host replace`, each of which waits up to 180 s for a quorum.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(400);

/// Transfers leadership to a master.
pub struct TransferLeadership {
    pub(super) to: String,
}

impl Fault for TransferLeadership {
    fn describe(&self) -> String {
        format!("leadership transferred to {}", self.to)
    }

    fn impact(&self) -> FaultImpact {
        // A transfer loses nothing, and requests wait for it to finish.
        FaultImpact::default()
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        // A master that is down or unreachable cannot take over.
        HostResource::on_hosts(&[&self.to], &[HostResource::Process, HostResource::Link])
    }

    fn lasts_until_healed(&self) -> bool {
        false
    }

    fn is_cluster_request(&self) -> bool {
        true
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        lab.cluster.raftsman(&format!("members transfer {}", self.to))?.ok().map(drop)
    }

    fn heal(&mut self, _: &Lab) -> Result<()> {
        Ok(())
    }
}

/// Adds a host, and removes it on healing.
pub struct AddHost {
    node: bool,
    host: Option<String>,
}

impl AddHost {
    pub(super) fn master() -> Self {
        Self { node: false, host: None }
    }

    pub(super) fn node() -> Self {
        Self { node: true, host: None }
    }
}

fn hosts(lab: &Lab) -> Result<BTreeSet<String>> {
    let plan = raftsman_local::command::cluster_dir::read(&lab.cluster.dir())?.context("no cluster")?;
    Ok(plan.hosts.into_iter().map(|host| host.name).collect())
}

impl Fault for AddHost {
    fn describe(&self) -> String {
        format!("a {} joins, and leaves again", if self.node { "node" } else { "master" })
    }

    fn impact(&self) -> FaultImpact {
        // The host is removed without draining, so whatever runs on it is lost.
        FaultImpact { api: !self.node, pods: self.node, ..FaultImpact::default() }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        // No other fault targets the new host.
        BTreeSet::new()
    }

    fn is_cluster_request(&self) -> bool {
        true
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        let before = hosts(lab)?;
        let node_flag = if self.node { " --node" } else { "" };
        let added = lab.raftsman(&format!("host add --name {}{node_flag}", lab.cluster.name));
        self.host = hosts(lab)?.difference(&before).next().cloned();
        added.map(drop)
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        let Some(host) = &self.host else { return Ok(()) };
        lab.save_log(host);
        lab.raftsman(&format!("host remove --yes --name {} {host}", lab.cluster.name))?;
        self.host = None;
        Ok(())
    }
}

/// Permanently loses a master's machine and replaces it with an empty one.
pub struct ReplaceMaster {
    host: String,
    /// The old machine is gone and its replacement has not joined yet.
    lost: bool,
}

impl ReplaceMaster {
    pub(super) fn new(host: String) -> Self {
        Self { host, lost: false }
    }

    fn replace(&mut self, lab: &Lab) -> Result<()> {
        lab.save_log(&self.host);
        lab.raftsman(&format!("host replace --yes --name {} {}", lab.cluster.name, self.host))?;
        self.lost = false;
        Ok(())
    }
}

impl Fault for ReplaceMaster {
    fn describe(&self) -> String {
        format!("{} replaced by an empty host", self.host)
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact::from_hosts(&[&self.host])
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        // One replacement at a time: losing two of three masters is a disaster, which this fault does not model.
        let mut parts = HostResource::on_hosts(&[&self.host], &HostResource::ALL);
        parts.insert(("the cluster".to_owned(), HostResource::Replacement));
        parts
    }

    fn claim_timeout(&self) -> Option<Duration> {
        Some(CLAIM_TIMEOUT)
    }

    fn lasts_until_healed(&self) -> bool {
        false
    }

    fn is_cluster_request(&self) -> bool {
        true
    }

    fn heal_timeout(&self) -> Duration {
        REPLACE_TIMEOUT
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        lab.host("kill", &self.host)?;
        self.lost = true;
        self.replace(lab)
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        if self.lost { self.replace(lab) } else { Ok(()) }
    }
}
