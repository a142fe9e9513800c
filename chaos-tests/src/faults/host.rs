//! Host faults: a whole host is lost, or disconnected from the network.

use super::Fault;
use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use anyhow::Result;
use std::collections::BTreeSet;

/// Kills everything on the host and removes its network, but keeps its disk.
pub struct HostLoss {
    pub(super) host: String,
}

impl Fault for HostLoss {
    fn describe(&self) -> String {
        format!("host {} lost with everything on it", self.host)
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact::from_hosts(&[&self.host])
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.host], &HostResource::ALL)
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        lab.host("kill", &self.host)
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        lab.start(&self.host)
    }
}

/// Takes the host's link down; its processes keep running.
pub struct Unplug {
    pub(super) host: String,
}

impl Fault for Unplug {
    fn describe(&self) -> String {
        format!("host {} off the network", self.host)
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact::from_hosts(&[&self.host])
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.host], &[HostResource::Link])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        lab.host("cut", &self.host)
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        lab.host("heal", &self.host)
    }
}
