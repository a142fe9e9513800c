//! The hosts of a local cluster, and how their number changes.

use super::{LocalCluster, PlanError};
use raftsman_config::Role;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

/// Maximum number of masters.
pub const MAX_MASTERS: u8 = 7;
/// Maximum number of nodes.
pub const MAX_NODES: u8 = 99;

fn name_prefix(role: Role) -> char {
    if role == Role::Master { 'm' } else { 'n' }
}

/// An even number of masters tolerates no more failures than one master fewer.
pub(super) fn check_odd(masters: u8) -> Result<(), PlanError> {
    if masters % 2 == 1 {
        return Ok(());
    }
    let fewer = masters - 1;
    let survives = masters / 2 - 1;
    let rule =
        format!("an even number survives the loss of {survives}, as {fewer} would: use {fewer} or {}", masters + 1);
    Err(PlanError::InvalidCount { what: "masters", given: masters, rule })
}

/// A host of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalHost {
    /// m1, m2, …, n1, n2, ….
    pub name: String,
    pub role: Role,
    pub address: Ipv4Addr,
    /// A master's member id; absent until it has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The host joined or will join the running cluster, and so generates its own configuration and keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joins: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tiebreaker: bool,
    /// The master is a node too.
    #[serde(default, rename = "alsoNode", skip_serializing_if = "std::ops::Not::not")]
    pub also_node: bool,
}

impl LocalCluster {
    /// Like [`LocalCluster::grow`], but for a final size, which must have an odd number of masters.
    ///
    /// # Errors
    /// As for `grow`, or the number of masters would grow to an even one.
    pub fn resize(&mut self, masters: u8, nodes: u8) -> Result<(), PlanError> {
        if self.hosts_with_role(Role::Master).count() < usize::from(masters) && masters <= MAX_MASTERS {
            check_odd(masters)?;
        }
        self.grow(masters, nodes)
    }

    /// Adds hosts up to the given counts; existing hosts are unchanged. New masters are marked as pending joins.
    ///
    /// # Errors
    /// A count is below the current one or above the maximum.
    pub fn grow(&mut self, masters: u8, nodes: u8) -> Result<(), PlanError> {
        let master_count = self.hosts_with_role(Role::Master).count() as u8;
        if masters > MAX_MASTERS {
            return Err(PlanError::InvalidCount {
                what: "masters",
                given: masters,
                rule: format!("1 to {MAX_MASTERS}"),
            });
        }
        if masters < master_count {
            let rule = format!(
                "cluster {:?} has {master_count}, and `up` does not remove hosts: use `raftsman host remove HOST`",
                self.name
            );
            return Err(PlanError::InvalidCount { what: "masters", given: masters, rule });
        }

        let node_count = self.hosts_with_role(Role::Node).count() as u8;
        if nodes > MAX_NODES {
            return Err(PlanError::InvalidCount { what: "nodes", given: nodes, rule: format!("0 to {MAX_NODES}") });
        }
        if nodes < node_count {
            let rule = format!(
                "cluster {:?} has {node_count}, and `up` does not remove hosts: use `raftsman host remove HOST`",
                self.name
            );
            return Err(PlanError::InvalidCount { what: "nodes", given: nodes, rule });
        }

        for _ in master_count..masters {
            self.add(Role::Master, self.first_free_number(Role::Master), None);
        }
        for _ in node_count..nodes {
            self.add(Role::Node, self.first_free_number(Role::Node), None);
        }

        Ok(())
    }

    /// The lowest host number that is unused for this role.
    fn first_free_number(&self, role: Role) -> u8 {
        let taken = |n: &u8| self.host(&format!("{}{n}", name_prefix(role))).is_some();
        (1..u8::MAX).find(|n| !taken(n)).unwrap_or(u8::MAX)
    }

    pub(super) fn add(&mut self, role: Role, n: u8, id: Option<u64>) {
        let base = if role == Role::Master { 10 } else { 20 };
        let [a, b, c, _] = self.subnet.network().octets();
        let address = Ipv4Addr::new(a, b, c, base + n);
        let joins = role == Role::Master && id.is_none();
        let name = format!("{}{n}", name_prefix(role));
        let host = LocalHost { name, role, address, id, joins, tiebreaker: false, also_node: false };
        let ordinary_masters = self.hosts_with_role(Role::Master).filter(|host| !host.tiebreaker).count();
        let index = if role == Role::Master { ordinary_masters } else { self.hosts.len() };
        self.hosts.insert(index, host);
    }

    /// Makes the last master of a new cluster a tiebreaker.
    ///
    /// # Errors
    /// It is the only master.
    pub fn designate_tiebreaker(&mut self) -> Result<(), PlanError> {
        match self.hosts.iter_mut().filter(|host| host.role == Role::Master).skip(1).last() {
            Some(host) => host.tiebreaker = true,
            None => {
                let rule = "--tiebreaker needs at least 3".to_owned();
                return Err(PlanError::InvalidCount { what: "masters", given: 1, rule });
            }
        }
        Ok(())
    }

    /// Records that a master has joined with this member ID.
    pub fn mark_joined(&mut self, name: &str, id: u64) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.name == name) {
            host.id = Some(id);
            host.joins = true;
        }
    }

    /// Marks a host as a new, empty master that has yet to join.
    pub fn mark_pending(&mut self, name: &str) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.name == name) {
            host.id = None;
            host.also_node = false;
            host.joins = true;
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.hosts.retain(|host| host.name != name);
    }

    /// Masters that have not joined yet.
    pub fn pending_masters(&self) -> Vec<String> {
        self.hosts_with_role(Role::Master).filter(|host| host.id.is_none()).map(|host| host.name.clone()).collect()
    }

    /// The cluster without the masters that have not joined yet.
    pub fn without_pending(&self) -> Self {
        let is_present = |host: &&LocalHost| host.role == Role::Node || host.id.is_some();
        Self { hosts: self.hosts.iter().filter(is_present).cloned().collect(), ..self.clone() }
    }

    pub fn hosts_with_role(&self, role: Role) -> impl Iterator<Item = &LocalHost> {
        self.hosts.iter().filter(move |host| host.role == role)
    }

    pub fn host(&self, name: &str) -> Option<&LocalHost> {
        self.hosts.iter().find(|host| host.name == name)
    }
}
