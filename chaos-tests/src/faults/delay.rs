//! Network latency: delays all traffic to and from a host with a relay between its link and the bridge.

use super::Fault;
use super::relay::Relay;
use crate::lab::{HostResource, Lab, NetworkRules, run, try_run};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::time::Duration;

/// Delays the traffic of one host of a local cluster.
pub(crate) struct DelayedLink {
    /// The name of the host's link, and of its network namespace.
    link: String,
    bridge: String,
    relay: Option<Relay>,
}

impl DelayedLink {
    pub(crate) fn new(cluster: &str, host: &str) -> Self {
        Self { link: NetworkRules::new(cluster).link(host), bridge: format!("{cluster}-br"), relay: None }
    }

    /// Adds up to `latency` to each round trip.
    pub(crate) fn start(&mut self, latency: Duration) -> Result<()> {
        let near = self.relay_end();
        let far = self.bridge_end();

        self.set_offloads("off").context("offloads")?;
        run("ip", &["link", "add", &near, "type", "veth", "peer", "name", &far])?;
        run("ethtool", &["-K", &far, "tx", "off", "tso", "off", "gso", "off"])?;
        run("ip", &["link", "set", &far, "master", &self.bridge, "up"])?;
        run("ip", &["link", "set", &near, "arp", "off", "promisc", "on", "up"])?;
        run("ip", &["link", "set", &self.link, "nomaster", "arp", "off", "promisc", "on"])?;
        self.relay = Some(Relay::between(&self.link, &near, latency / 2)?);
        Ok(())
    }

    /// Undoes as much of [`Self::start`] as succeeded.
    pub(crate) fn stop(&mut self) -> Result<()> {
        self.relay = None;
        try_run("ip", &["link", "del", &self.relay_end()]);
        // A host that was lost in the meantime has a new link, which is already on the bridge.
        try_run("ethtool", &["-K", &self.link, "tx", "on"]);
        run("ip", &["link", "set", &self.link, "arp", "on", "promisc", "off", "master", &self.bridge])?;
        self.set_offloads("on").context("offloads")
    }

    /// The relay's end of the veth pair.
    fn relay_end(&self) -> String {
        format!("{}a", self.link)
    }

    /// Its peer on the bridge.
    fn bridge_end(&self) -> String {
        format!("{}b", self.link)
    }

    fn set_offloads(&self, state: &str) -> Result<()> {
        // Frames on a packet socket must be complete: checksum computed, and no larger than the MTU.
        let features = ["tx", state, "tso", state, "gso", state];
        let host = [&["netns", "exec", &self.link, "ethtool", "-K", "eth0"][..], &features].concat();
        run("ip", &host).map(drop)
    }
}

pub struct Delay {
    host: String,
    latency: Duration,
    link: Option<DelayedLink>,
}

impl Delay {
    pub(super) fn new(host: String, latency: Duration) -> Self {
        Self { host, latency, link: None }
    }

    fn link(&mut self, lab: &Lab) -> &mut DelayedLink {
        self.link.get_or_insert_with(|| DelayedLink::new(&lab.cluster.name, &self.host))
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
        let latency = self.latency;
        self.link(lab).start(latency)
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        self.link(lab).stop()
    }
}
