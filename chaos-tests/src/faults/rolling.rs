//! Rolling restart of all hosts, as for an upgrade.

use super::Fault;
use super::members::CLAIM_TIMEOUT;
use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use anyhow::Result;
use std::collections::BTreeSet;
use std::time::Duration;

const HOSTS: [&str; 6] = ["m1", "m2", "m3", "n1", "n2", "n3"];

/// During a rolling restart, only requests to the master that is down may fail, and connections to a load balancer IP
/// that moves.
pub struct RollingRestart;

impl Fault for RollingRestart {
    fn describe(&self) -> String {
        "rolling restart of all hosts".to_owned()
    }

    fn impact(&self) -> FaultImpact {
        let hosts = HOSTS.map(str::to_owned).into();
        FaultImpact { hosts, ..FaultImpact::default() }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        // Its guarantees hold only while no other fault is active on any host.
        HostResource::on_hosts(&HOSTS, &HostResource::ALL)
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

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        lab.raftsman(&format!("host restart --all --name {}", lab.cluster.name)).map(drop)
    }

    fn heal(&mut self, _: &Lab) -> Result<()> {
        Ok(())
    }
}
