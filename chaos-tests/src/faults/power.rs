//! Power loss: everything on the hosts is killed, and their disks lose unsynced writes.

use super::{Fault, ensure_on_disk};
use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use std::collections::BTreeSet;

pub struct PowerCut {
    hosts: Vec<String>,
    injected: bool,
}

impl PowerCut {
    pub(crate) fn new(hosts: Vec<String>) -> Self {
        Self { hosts, injected: false }
    }
}

impl Fault for PowerCut {
    fn describe(&self) -> String {
        format!("power cut of {}, unsynced writes lost", self.hosts.join(", "))
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact::from_hosts(&self.hosts.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&self.hosts, &HostResource::ALL)
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        self.hosts.iter().try_for_each(|host| ensure_on_disk(lab, host))?;
        self.injected = true;
        // Shut down all disks first, at the same moment, so that nothing more is persisted.
        for host in &self.hosts {
            lab.disks.shut_down(host).with_context(|| format!("power cut of {host}"))?;
        }
        self.hosts.iter().try_for_each(|host| lab.host("kill", host))
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        if !self.injected {
            return Ok(());
        }
        for host in &self.hosts {
            lab.disks.unmount(host).with_context(|| format!("unmount the disk of {host}"))?;
            lab.disks.mount(host).with_context(|| format!("mount the disk of {host} again"))?;
        }
        self.hosts.iter().try_for_each(|host| lab.start(host))
    }
}
