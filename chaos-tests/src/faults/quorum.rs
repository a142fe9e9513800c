//! Loss of quorum: a majority of the masters, or all of them, are down at the same time.

use super::Fault;
use super::members::WAIT;
use crate::lab::{Lab, Part};
use crate::record::Touch;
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

    fn touch(&self) -> Touch {
        Touch::of(&self.masters.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn parts(&self) -> BTreeSet<(String, Part)> {
        Part::of(&self.masters, &Part::ALL)
    }

    fn patience(&self) -> Option<Duration> {
        Some(WAIT)
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        self.masters.iter().try_for_each(|master| lab.host("kill", master))
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        self.masters.iter().try_for_each(|master| lab.start(master))
    }
}
