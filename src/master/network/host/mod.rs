//! Does for a host that is only a master what an agent does for a node: keeps packets for pods and Services off the
//! default route, and publishes the host's addresses, so that nodes close them to tenants.

mod plan;
#[cfg(test)]
mod tests;

use raftsman_api::backend::SETTINGS_RESOURCE;
use raftsman_api::federation::CLUSTER_NETWORKS;
use raftsman_config::{HostConfig, Role};
use raftsman_master_base::tables;
use raftsman_network::interface::NetworkError;
use raftsman_network::{MASTER_ADDRESSES, MasterNetwork};
use raftsman_state::Txn;
use raftsman_state::store::{Members, Store};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Collects changes into one pass.
const MIN_SYNC_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(30);

pub struct HostNetwork<'a> {
    pub config: &'a HostConfig,
    pub store: &'a dyn Store,
    pub member: u64,
    pub members: watch::Receiver<Arc<Members>>,
}

impl HostNetwork<'_> {
    pub async fn run(&self) -> Infallible {
        let publishing = retry("publish this host's addresses", || self.publish_addresses());

        // A master on a loopback address shares its machine's routes with other hosts.
        if self.config.has_role(Role::Node) || self.config.address.is_loopback() {
            publishing.await;
        }

        tokio::select! {
            never = publishing => never,
            never = retry("keep pod and Service ranges off the default route", || self.maintain_blackholes()) => never,
        }
    }

    async fn maintain_blackholes(&self) -> Result<Infallible, NetworkError> {
        let network = MasterNetwork::open(None).await?;
        let mut members = self.members.clone();

        loop {
            // Nodes are not watched: one that needs the default route cannot register from a closed range.
            let resources = [SETTINGS_RESOURCE, CLUSTER_NETWORKS, plan::SERVICE_CIDRS];
            let changed = tables::changed(self.store, &resources, &self.store.view());

            let hosts = self.required_hosts(&members.borrow_and_update());
            let ranges = plan::blackholes(&self.store.view(), &self.config.network, hosts);
            network.set_blackholes(&ranges).await?;

            sleep(MIN_SYNC_INTERVAL).await;
            tokio::select! {
                () = changed => {}
                () = network.routes_changed() => {}
                Ok(()) = members.changed() => {}
            }
        }
    }

    /// The masters and this host's name servers. For a master in a pod, these are in the outer cluster's ranges.
    fn required_hosts(&self, members: &Members) -> Vec<IpAddr> {
        let mut hosts: Vec<IpAddr> = self.config.masters.iter().map(|master| master.address).collect();

        let peers = members.all.iter().filter_map(|member| member.address.parse::<SocketAddr>().ok());
        hosts.extend(peers.map(|peer| peer.ip()));

        let resolv_conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let servers = resolv_conf.lines().filter_map(|line| line.strip_prefix("nameserver"));
        hosts.extend(servers.filter_map(|server| server.trim().parse::<IpAddr>().ok()));

        hosts
    }

    async fn publish_addresses(&self) -> Result<Infallible, NetworkError> {
        let network = MasterNetwork::open(None).await?;
        let has_agent = self.config.has_role(Role::Node);
        let mut members = self.members.clone();
        let mut leadership = self.store.leadership();

        loop {
            let changed = tables::changed(self.store, &[MASTER_ADDRESSES], &self.store.view());
            let ids: Vec<u64> = members.borrow_and_update().all.iter().map(|member| member.id).collect();

            // Nodes know these two already.
            let mut addresses = if has_agent { BTreeSet::new() } else { network.addresses().await? };
            addresses.retain(|ip| *ip != self.config.address && Some(*ip) != self.config.vip);

            let mut ops = Vec::new();
            if ids.contains(&self.member) {
                ops.extend(plan::publish(&self.store.view(), self.member, &addresses));
            }
            if leadership.borrow_and_update().leading.is_some() {
                ops.extend(plan::remove_former_members(&self.store.view(), &ids));
            }

            let is_current = ops.is_empty();
            if !is_current && let Err(error) = self.store.propose(Txn { ops, ..Txn::default() }).await {
                tracing::debug!(%error, "failed to store the masters' addresses; retrying");
            }

            sleep(MIN_SYNC_INTERVAL).await;
            if is_current {
                tokio::select! {
                    () = changed => {}
                    () = network.addresses_changed(), if !has_agent => {}
                    Ok(()) = members.changed() => {}
                    Ok(()) = leadership.changed() => {}
                }
            }
        }
    }
}

/// Logs an error only when it changes, because a master without `CAP_NET_ADMIN` keeps failing.
async fn retry<F: Future<Output = Result<Infallible, NetworkError>>>(action: &str, task: impl Fn() -> F) -> Infallible {
    let mut last_error = String::new();

    loop {
        let Err(error) = task().await;
        if error.to_string() != last_error {
            tracing::warn!(%error, "failed to {action}; retrying");
            last_error = error.to_string();
        }

        sleep(RETRY_DELAY).await;
    }
}
