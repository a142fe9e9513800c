//! Hosts with both roles. They are named and counted as masters.

use super::{LocalCluster, LocalHost};
use raftsman_config::Role;

impl LocalHost {
    pub fn roles(&self) -> Vec<Role> {
        std::iter::once(self.role).chain(self.also_node.then_some(Role::Node)).collect()
    }

    /// Whether the host runs pods.
    pub fn is_node(&self) -> bool {
        self.role == Role::Node || self.also_node
    }
}

impl LocalCluster {
    /// The hosts that run pods.
    pub fn nodes(&self) -> impl Iterator<Item = &LocalHost> {
        self.hosts.iter().filter(|host| host.is_node())
    }

    /// Gives the masters of a new cluster both roles, except for a tiebreaker.
    pub fn make_masters_nodes(&mut self) {
        for host in &mut self.hosts {
            host.also_node = host.role == Role::Master && !host.tiebreaker;
        }
    }
}
