//! The tables that restrict pods: the policy tables of both IP families, and the guard table. A family in which the
//! node has no address has no isolated pods and no policy table.

use crate::guard::Guard;
use crate::interface::policy::PolicyUpdate;
use crate::interface::{ClusterHosts, DnsPort, IpFamily, NetworkError};
use crate::nft::NftSocket;
use crate::policy::OwnedTables;
use crate::policy::table::PolicyTable;
use std::net::IpAddr;
use std::sync::Arc;

/// The restrictions of one network namespace. Blocking.
///
/// Every change goes to the ordinary tables and to their owned copies. A failure of the copies is only logged, and
/// [`Self::verify`] repairs it: the ordinary tables alone enforce everything, so it need not keep a pod from starting.
pub struct PolicyTables {
    ordinary: TableSet,
    owned: OwnedTables,
}

impl PolicyTables {
    /// `name` is the prefix of the table names. Does not touch the kernel yet.
    pub fn new(name: &str, sockets: [NftSocket; 2], guard: Guard, owned: OwnedTables) -> Self {
        Self { ordinary: TableSet::new(name, sockets, guard), owned }
    }

    /// See [`OwnedTables::descriptor`].
    pub fn table_owner(&self) -> std::io::Result<std::os::fd::OwnedFd> {
        self.owned.descriptor()
    }

    pub fn set_hosts(&mut self, hosts: &Arc<ClusterHosts>) -> Result<(), NetworkError> {
        self.with_both(|tables| tables.guard.set_hosts(Arc::clone(hosts)))
    }

    /// Applies a policy update.
    pub fn update(&mut self, update: &PolicyUpdate) -> Result<(), NetworkError> {
        self.with_both(|tables| tables.for_each_family(|table| table.update(update)).and(tables.guard.update(update)))
    }

    /// Records the pod's addresses. Its isolation is in force when this returns.
    pub fn attach(&mut self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.with_owned(|owned| owned.check_sources(ips));
        self.with_both(|tables| {
            tables.for_each_family(|table| table.attach(uid, ips)).and(tables.guard.attach(uid, ips))
        })
    }

    /// See [`Guard::require_limits`].
    pub fn require_limits(&mut self, uid: &str) -> Result<(), NetworkError> {
        self.ordinary.guard.require_limits(uid)?;
        self.with_owned(|owned| owned.tables.guard.require_limits(uid));

        Ok(())
    }

    /// Deletes the conntrack entries that earlier pods left at a new pod's addresses.
    pub fn delete_inherited_flows(&mut self, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.ordinary.for_each_family(|table| table.delete_inherited_flows(ips))
    }

    /// Removes the pod's addresses.
    pub fn detach(&mut self, uid: &str) -> Result<(), NetworkError> {
        self.with_both(|tables| tables.for_each_family(|table| table.detach(uid)).and(tables.guard.detach(uid)))
    }

    /// Directs port 53 of `address` to the resolver's. It is here because the owned tables share one socket.
    pub fn set_dns_port(&mut self, address: IpAddr, port: DnsPort) -> Result<(), NetworkError> {
        self.owned.set_dns_port(address, port)
    }

    /// The addresses of tenants' pods, each with its namespace.
    pub fn tenant_addresses(&self) -> Vec<(IpAddr, String)> {
        self.ordinary.guard.tenant_addresses()
    }

    /// Rebuilds the tables that another process has modified, or that failed to build.
    pub fn verify(&mut self, is_modified: bool) -> Result<(), NetworkError> {
        let result = self.ordinary.verify(is_modified);
        // No other process can modify these.
        self.with_owned(|owned| owned.tables.verify(false).and(owned.check_sources(&[])));
        result
    }

    /// Deletes the tables.
    pub fn teardown(&mut self) -> Result<(), NetworkError> {
        // Copies that belong to another process's socket cannot be deleted, and end with that process.
        self.with_owned(OwnedTables::teardown);
        self.ordinary.teardown()
    }

    fn with_both(&mut self, work: impl Fn(&mut TableSet) -> Result<(), NetworkError>) -> Result<(), NetworkError> {
        let result = work(&mut self.ordinary);
        self.with_owned(|owned| work(&mut owned.tables));
        result
    }

    fn with_owned(&mut self, work: impl FnOnce(&mut OwnedTables) -> Result<(), NetworkError>) {
        if let Err(error) = work(&mut self.owned) {
            tracing::warn!(%error, "failed to update the rules that outlast a reload of the host's firewall");
        }
    }
}

/// One copy of the tables.
pub(super) struct TableSet {
    families: [PolicyTable; 2],
    /// Follows the same pods as the policies.
    guard: Guard,
}

impl TableSet {
    pub fn new(name: &str, sockets: [NftSocket; 2], guard: Guard) -> Self {
        let [v4, v6] = sockets;
        Self { families: [PolicyTable::new(IpFamily::V4, name, v4), PolicyTable::new(IpFamily::V6, name, v6)], guard }
    }

    fn verify(&mut self, is_modified: bool) -> Result<(), NetworkError> {
        self.for_each_family(|table| table.verify(is_modified)).and(self.guard.verify(is_modified))
    }

    pub fn teardown(&mut self) -> Result<(), NetworkError> {
        self.for_each_family(PolicyTable::teardown).and(self.guard.teardown())
    }

    /// Runs `work` on both tables, even if the first fails.
    fn for_each_family(
        &mut self,
        mut work: impl FnMut(&mut PolicyTable) -> Result<(), NetworkError>,
    ) -> Result<(), NetworkError> {
        let [v4, v6] = &mut self.families;
        let first = work(v4);
        work(v6).and(first)
    }
}
