//! Egress for the hosts: the machine forwards and masquerades their traffic, like a NAT router. It does not
//! forward pod and Service addresses, which follow a host's default route while that host lacks a better one.
//!
//! Docker and ufw make iptables drop forwarded packets, even between hosts if bridges are filtered, so rules that
//! accept the cluster's bridge are added there. Other firewalls are left unchanged and reported.

mod forwarding;
mod rules;
#[cfg(test)]
mod tests;

use crate::command::cluster_dir;
use crate::plan::LocalCluster;
use anyhow::Context;
use forwarding::IpForwarding;
use raftsman_network::firewall::{ChainPolicy, Firewall, FirewallException};
use raftsman_network::interface::IpFamily;
use raftsman_network::nft::{Family, NftError, NftSocket, Op};

/// The machine's forwarding, NAT and firewall settings for local clusters.
#[derive(Debug, Clone)]
pub struct Egress {
    forwarding: IpForwarding,
}

impl Default for Egress {
    fn default() -> Self {
        Self { forwarding: IpForwarding::new("/run/raftsman.forward".into()) }
    }
}

impl Egress {
    /// Enables egress for a cluster's hosts.
    pub fn open(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        let table = table(&cluster.name);
        for (family, ops) in rules::tables(cluster, &federation_peers(cluster)) {
            commit(family, &table, &ops).with_context(|| format!("set up nf_tables table {table}"))?;
        }

        self.forwarding.acquire(&cluster.name)?;

        let exceptions = [FirewallException::In(cluster.bridge_name()), FirewallException::Out(cluster.bridge_name())];
        Firewall::open()?.allow(&table, &exceptions)?;
        Ok(())
    }

    /// A warning if the machine's firewall may drop the cluster's packets.
    pub fn firewall_warning(&self, cluster: &LocalCluster) -> anyhow::Result<Option<String>> {
        let mut firewall = Firewall::open()?;
        let allowed = firewall.has_rules(&table(&cluster.name))?;
        let dropping = firewall.forward_chains(|table| table.starts_with("raftsman"))?.into_iter().filter(|chain| {
            chain.forward_policy == Some(ChainPolicy::Drop)
                && !(allowed && IpFamily::BOTH.iter().any(|family| chain.is_iptables_filter(*family)))
        });
        let dropping: Vec<String> = dropping.map(|chain| chain.to_string()).collect();

        Ok((!dropping.is_empty()).then(|| {
            format!(
                "this machine's firewall drops forwarded packets: {}. If pods cannot reach other networks, allow forwarding to and from {}",
                dropping.join(", "),
                cluster.bridge_name()
            )
        }))
    }

    /// Whether egress is enabled for the cluster.
    pub fn is_open(&self, name: &str) -> bool {
        has_table(Family::Ip, &table(name))
    }

    /// Disables egress. On a kernel without nf_tables there is no table to remove.
    pub fn close(&self, name: &str) -> anyhow::Result<()> {
        let table = table(name);
        if self.is_open(name) {
            Firewall::open()?.revoke(&table)?;
        }

        for family in [Family::Ip6, Family::Ip].into_iter().filter(|family| has_table(*family, &table)) {
            commit(family, &table, &[Op::DeleteTable]).with_context(|| format!("remove nf_tables table {table}"))?;
        }

        self.forwarding.release(name)
    }
}

/// The other clusters of a local federation, whose directories are beside the cluster's.
fn federation_peers(cluster: &LocalCluster) -> Vec<LocalCluster> {
    let siblings = cluster.dir.parent().map(cluster_dir::list_in).unwrap_or_default();
    siblings.into_iter().filter(|sibling| cluster.peer_subnets.contains(&sibling.subnet)).collect()
}

fn table(name: &str) -> String {
    format!("raftsman-{name}")
}

fn has_table(family: Family, table: &str) -> bool {
    NftSocket::open().is_ok_and(|mut socket| socket.has_table(family, table).unwrap_or(false))
}

fn commit(family: Family, table: &str, ops: &[Op]) -> Result<(), NftError> {
    NftSocket::open()?.commit(family, table, ops)
}
