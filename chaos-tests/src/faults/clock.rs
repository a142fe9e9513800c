//! Shifts a host's wall clock, and shifts it back on healing.

use super::{Fault, NoTarget};
use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use std::collections::BTreeSet;

pub struct ClockJump {
    pub(super) host: String,
    pub(super) seconds: i64,
}

impl Fault for ClockJump {
    fn describe(&self) -> String {
        format!("clock of {} {:+} s", self.host, self.seconds)
    }

    fn impact(&self) -> FaultImpact {
        // A host with the wrong time may reject certificates and tokens, and have its own rejected.
        FaultImpact::from_process(&self.host)
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.host], &[HostResource::Clock])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        let clocks = lab.clocks.as_ref().context("hosts were not started with fake clocks")?;
        if !lab.has_fake_clock(&self.host) {
            return Err(NoTarget(format!("{} was not started with a fake clock", self.host)).into());
        }
        clocks.set(&self.host, self.seconds)
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        lab.clocks.as_ref().map_or(Ok(()), |clocks| clocks.set(&self.host, 0))
    }
}
