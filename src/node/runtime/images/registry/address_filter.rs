//! Keeps a tenant's pulls, which come from the node's address, away from hosts, pods and Services.

use super::referral::is_host_scoped;
use crate::interface::Tenant;
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::collections::HashSet;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
#[error(
    "a tenant may pull from an address inside the cluster only if the node's `registries` lists that host and port"
)]
pub(crate) struct ForbiddenAddress;

/// Also the HTTP client's resolver, so that a second DNS response cannot replace the addresses that were checked.
#[derive(Clone)]
pub(crate) struct AddressFilter {
    tenant: Tenant,
    /// The hosts of the requests so far. Any other name is that of the operator's proxy.
    targets: Arc<Mutex<HashSet<String>>>,
}

impl AddressFilter {
    pub(crate) fn new(tenant: Tenant) -> Self {
        Self { tenant, targets: Arc::default() }
    }

    /// Call this before every request.
    pub(super) async fn check_host(&self, host: &str) -> Result<(), ForbiddenAddress> {
        self.targets.lock().insert(host.to_owned());

        // Behind a proxy, the node may be unable to resolve any name.
        let Ok(addresses) = tokio::net::lookup_host((host.trim_matches(['[', ']']), 0)).await else { return Ok(()) };
        self.check(addresses)
    }

    fn check(&self, addresses: impl Iterator<Item = SocketAddr>) -> Result<(), ForbiddenAddress> {
        let mut ips = addresses.map(|address| address.ip().to_canonical());

        if ips.any(|ip| is_host_scoped(ip) || (self.tenant.is_cluster_address)(ip)) {
            Err(ForbiddenAddress)
        } else {
            Ok(())
        }
    }

    async fn lookup(self, host: String) -> Result<Addrs, Box<dyn Error + Send + Sync>> {
        let addresses: Vec<SocketAddr> = tokio::net::lookup_host((host.as_str(), 0)).await?.collect();
        if self.targets.lock().contains(&host) {
            self.check(addresses.iter().copied())?;
        }

        Ok(Box::new(addresses.into_iter()))
    }
}

impl Resolve for AddressFilter {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(self.clone().lookup(name.as_str().to_owned()))
    }
}
