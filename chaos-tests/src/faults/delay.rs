//! Network latency: delays all traffic to and from a host with a relay between its link and the bridge.

use super::Fault;
use super::relay::Relay;
use crate::lab::{HostResource, Lab, run, try_run};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::time::Duration;

pub struct Delay {
    host: String,
    latency: Duration,
    relay: Option<Relay>,
}

impl Delay {
    pub(super) fn new(host: String, latency: Duration) -> Self {
        Self { host, latency, relay: None }
    }

    /// The relay's end of the veth pair, and its peer on the bridge.
    fn veth_pair(&self, lab: &Lab) -> (String, String) {
        let link = lab.rules.link(&self.host);
        (format!("{link}a"), format!("{link}b"))
    }

    fn set_offloads(&self, lab: &Lab, state: &str) -> Result<()> {
        // Frames on a packet socket must be complete: checksum computed, and no larger than the MTU.
        let inside = lab.rules.link(&self.host);
        let features = ["tx", state, "tso", state, "gso", state];
        let host = [&["netns", "exec", &inside, "ethtool", "-K", "eth0"][..], &features].concat();
        run("ip", &host).map(drop)
    }
}

impl Fault for Delay {
    fn describe(&self) -> String {
        format!("traffic to and from {} delayed by {} ms", self.host, self.latency.as_millis())
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact { slow: true, ..FaultImpact::from_hosts(&[&self.host]) }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.host], &[HostResource::Link])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        let (link, bridge) = (lab.rules.link(&self.host), format!("{}-br", lab.cluster.name));
        let (near, far) = self.veth_pair(lab);
        self.set_offloads(lab, "off").context("offloads")?;
        run("ip", &["link", "add", &near, "type", "veth", "peer", "name", &far])?;
        run("ethtool", &["-K", &far, "tx", "off", "tso", "off", "gso", "off"])?;
        run("ip", &["link", "set", &far, "master", &bridge, "up"])?;
        run("ip", &["link", "set", &near, "arp", "off", "promisc", "on", "up"])?;
        run("ip", &["link", "set", &link, "nomaster", "arp", "off", "promisc", "on"])?;
        self.relay = Some(Relay::between(&link, &near, self.latency / 2)?);
        Ok(())
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        let (link, bridge) = (lab.rules.link(&self.host), format!("{}-br", lab.cluster.name));
        self.relay = None;
        try_run("ip", &["link", "del", &self.veth_pair(lab).0]);
        // A host that was lost in the meantime has a new link, which is already on the bridge.
        try_run("ethtool", &["-K", &link, "tx", "on"]);
        run("ip", &["link", "set", &link, "arp", "on", "promisc", "off", "master", &bridge])?;
        self.set_offloads(lab, "on").context("offloads")
    }
}
