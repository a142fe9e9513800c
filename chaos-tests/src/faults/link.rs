//! Link faults: packet loss, packet duplication or a bandwidth limit.

use super::Fault;
use crate::lab::{HostResource, Lab, run, try_run};
use crate::record::FaultImpact;
use anyhow::Result;
use std::collections::BTreeSet;

pub enum LinkFaultKind {
    /// Percentage of packets from the host that are dropped.
    Loss(u32),
    /// Percentage of packets to the host that are duplicated.
    Duplicate(u32),
    /// Bandwidth towards the host, in kbit/s.
    Rate(u32),
}

pub struct LinkFault {
    pub(super) host: String,
    pub(super) kind: LinkFaultKind,
}

impl Fault for LinkFault {
    fn describe(&self) -> String {
        match self.kind {
            LinkFaultKind::Loss(percent) => format!("{percent} % of the packets from {} lost", self.host),
            LinkFaultKind::Duplicate(percent) => format!("{percent} % of the packets to {} duplicated", self.host),
            LinkFaultKind::Rate(kbit) => format!("link to {} limited to {kbit} kbit/s", self.host),
        }
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact {
            slow: !matches!(self.kind, LinkFaultKind::Duplicate(_)),
            ..FaultImpact::from_hosts(&[&self.host])
        }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.host], &[HostResource::Link])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        match self.kind {
            LinkFaultKind::Loss(percent) => lab.rules.drop_packets(&self.host, percent),
            LinkFaultKind::Duplicate(percent) => lab.rules.duplicate_packets(&self.host, percent),
            LinkFaultKind::Rate(kbit) => {
                let link = lab.rules.link(&self.host);
                let rate = format!("{kbit}kbit");
                let queue = ["tbf", "rate", &rate, "burst", "16k", "latency", "2s"];
                run("tc", &[&["qdisc", "replace", "dev", &link, "root"][..], &queue].concat()).map(drop)
            }
        }
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        match self.kind {
            LinkFaultKind::Loss(_) => lab.rules.clear(&self.host, "loss"),
            LinkFaultKind::Duplicate(_) => lab.rules.clear(&self.host, "double"),
            LinkFaultKind::Rate(_) => try_run("tc", &["qdisc", "del", "dev", &lab.rules.link(&self.host), "root"]),
        }
        Ok(())
    }
}
