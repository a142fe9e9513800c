//! Applies NetworkPolicy isolation to a pod from before its interface is created until after it is removed.

use super::{LinuxConfig, LinuxNetwork};
use crate::dns::{Binding, table_owner};
use crate::interface::{ClusterHosts, DnsPort, NetworkError, NodeNetwork};
use crate::links::Namespace;
use crate::policy::{OwnedTables, PolicyTables};
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// Opens the tables that outlast a reload of the host's firewall, with the descriptor that the resolver is to hold.
pub(super) async fn open_owned_tables(
    config: &LinuxConfig,
    namespace: &Namespace,
    inherited: Option<OwnedFd>,
) -> Result<(OwnedTables, OwnedFd), NetworkError> {
    let inherited = table_owner::retrieve(config.resolver.directory.clone()).await.or(inherited);

    let table = config.table.clone();
    let prefix = config.prefix.clone();
    let open = move || {
        let failed = |error: io::Error| NetworkError::kernel("open the socket that owns nftables tables", error);
        let tables = OwnedTables::open(&table, &prefix, inherited).map_err(failed)?;
        let descriptor = tables.descriptor().map_err(failed)?;
        Ok((tables, descriptor))
    };
    namespace.run(open).await
}

impl LinuxNetwork {
    /// A descriptor of the socket that owns the tables which outlast a reload of the host's firewall. They last for as long
    /// as any process has one.
    ///
    /// # Errors
    /// The process is out of descriptors.
    pub async fn table_owner(&self) -> Result<OwnedFd, NetworkError> {
        let descriptor = self.policies.lock().await.table_owner();

        descriptor.map_err(|error| NetworkError::kernel("duplicate the socket that owns nftables tables", error))
    }

    /// Starts or updates the resolver, and directs queries to it.
    pub(super) async fn configure_resolver(&self, node: &NodeNetwork) -> Result<(), NetworkError> {
        let Err(error) = self.serve_dns(node).await else { return Ok(()) };

        // Another program may have the port, and recent kernels refuse the mapping in a user namespace.
        let dns_port = match node.dns_port {
            DnsPort::Direct => DnsPort::Mapped,
            DnsPort::Mapped => DnsPort::Direct,
        };
        tracing::warn!(%error, "cannot serve DNS on the preferred port; trying the other");

        self.serve_dns(&NodeNetwork { dns_port, ..node.clone() }).await.map_err(|_| error)
    }

    async fn serve_dns(&self, node: &NodeNetwork) -> Result<(), NetworkError> {
        let address = node.dns_ip;
        let port = node.dns_port;
        let direct_queries = async || self.with_policies(move |tables| tables.set_dns_port(address, port)).await;

        // Queries move to the new sockets, and wait there, before the running resolver closes those on the other port.
        if self.resolver.bind(node).await? == Binding::New {
            direct_queries().await?;
        }
        self.resolver.configure(node).await?;

        // Only now has the resolver given up an owner socket that this agent failed to inherit.
        direct_queries().await
    }

    /// Updates everything that depends on the hosts. A failure of one part does not stop the others.
    pub(super) async fn protect_hosts(&self, hosts: Arc<ClusterHosts>) -> Result<(), NetworkError> {
        let masters = hosts.masters.clone();
        let exempted = self.with_tables(move |tables| tables.exempt_masters(&masters)).await;

        let mut pods = self.pods.lock().await;
        pods.hosts = Arc::clone(&hosts);
        let guarded = self.with_policies(move |tables| tables.set_hosts(&hosts)).await;

        pods.update_blackholes().await?;

        exempted.and(guarded)
    }

    /// Registers the pod's addresses with the policy tables.
    pub(super) async fn isolate(&self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        let uid = uid.to_owned();
        let ips = ips.to_vec();
        self.with_policies(move |tables| tables.attach(&uid, &ips)).await
    }

    /// Like [`Self::isolate`], for a pod that has no interface yet, and so no connections of its own. Unlike a running
    /// pod, it is refused if one of its limits cannot be enforced.
    pub(super) async fn isolate_new(&self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.isolate(uid, ips).await?;

        let uid = uid.to_owned();
        let ips = ips.to_vec();
        self.with_policies(move |tables| tables.require_limits(&uid).and_then(|()| tables.delete_inherited_flows(&ips)))
            .await
    }

    /// Removes the pod's addresses from the policy tables.
    pub(super) async fn release(&self, uid: &str) -> Result<(), NetworkError> {
        let uid = uid.to_owned();
        self.with_policies(move |tables| tables.detach(&uid)).await
    }

    /// Runs `work` on a blocking thread, because the netfilter socket blocks.
    pub(super) async fn with_policies(
        &self,
        work: impl FnOnce(&mut PolicyTables) -> Result<(), NetworkError> + Send + 'static,
    ) -> Result<(), NetworkError> {
        let mut tables = Arc::clone(&self.policies).lock_owned().await;
        let finished = tokio::task::spawn_blocking(move || (work(&mut tables), tables)).await;
        let (result, tables) = finished.map_err(|error| NetworkError::kernel("update the network policies", error))?;

        self.resolver.set_tenants(tables.tenant_addresses());

        result
    }
}
