//! Loss of quorum: a majority of the masters, or all of them, are down at the same time.

use super::Fault;
use super::members::CLAIM_TIMEOUT;
use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use anyhow::Result;
use std::collections::BTreeSet;
use std::time::Duration;

/// The hosts are powered off; their disks stay intact.
pub struct QuorumLoss {
    pub(super) masters: Vec<String>,
}

impl Fault for QuorumLoss {
    fn describe(&self) -> String {
        format!("quorum lost: {} down", self.masters.join(", "))
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact::from_hosts(&self.masters.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&self.masters, &HostResource::ALL)
    }

    fn claim_timeout(&self) -> Option<Duration> {
        Some(CLAIM_TIMEOUT)
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        self.masters.iter().try_for_each(|master| lab.host("kill", master))
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        self.masters.iter().try_for_each(|master| lab.start(master))
    }
}
