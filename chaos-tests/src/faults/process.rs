//! Signals a host's raftsman process; its pods keep running.

use super::{Fault, NoTarget};
use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use anyhow::Result;
use nix::sys::signal::Signal;
use std::collections::BTreeSet;

pub struct ProcessFault {
    host: String,
    signal: Signal,
    /// The process that was signaled.
    pid: Option<i32>,
}

impl ProcessFault {
    pub(super) fn boxed(host: String, signal: Signal) -> Box<dyn Fault> {
        Box::new(Self { host, signal, pid: None })
    }
}

impl Fault for ProcessFault {
    fn describe(&self) -> String {
        let name = self.signal.as_str();
        let process = if self.host.starts_with('m') { "master" } else { "agent" };
        format!("{name} to the {process} on {}", self.host)
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact::from_process(&self.host)
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.host], &[HostResource::Process])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        self.pid = lab.pid(&self.host);
        match lab.signal(&self.host, self.signal)? {
            true => Ok(()),
            false => Err(NoTarget(format!("{} is not running", self.host)).into()),
        }
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        if self.signal == Signal::SIGSTOP && lab.signal(&self.host, Signal::SIGCONT)? {
            return Ok(());
        }
        if self.signal == Signal::SIGTERM {
            // The process may still be shutting down.
            lab.stop(&self.host)?;
        } else if self.signal == Signal::SIGKILL {
            // The process may not have exited yet, and a start would mistake it for running.
            lab.wait_for_exit(&self.host, self.pid)?;
        }
        lab.start(&self.host)
    }
}
