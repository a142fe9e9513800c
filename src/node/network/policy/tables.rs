//! The policy tables of both IP families. A family in which the node has no address has no isolated pods and no table.

use crate::guard::Guard;
use crate::interface::policy::PolicyUpdate;
use crate::interface::{IpFamily, NetworkError};
use crate::nft::NftSocket;
use crate::policy::table::PolicyTable;
use std::net::IpAddr;

/// The network policies of one network namespace. Blocking.
pub struct PolicyTables {
    families: [PolicyTable; 2],
    /// Follows the same pods as the policies.
    pub guard: Guard,
}

impl PolicyTables {
    /// `name` is the prefix of the table names. Does not touch the kernel yet.
    pub fn new(name: &str, sockets: [NftSocket; 2], guard: Guard) -> Self {
        let [v4, v6] = sockets;
        Self { families: [PolicyTable::new(IpFamily::V4, name, v4), PolicyTable::new(IpFamily::V6, name, v6)], guard }
    }

    /// Applies a policy update.
    pub fn update(&mut self, update: &PolicyUpdate) -> Result<(), NetworkError> {
        self.for_each_family(|table| table.update(update)).and(self.guard.update(update))
    }

    /// Records the pod's addresses. Its isolation is in force when this returns.
    pub fn attach(&mut self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.for_each_family(|table| table.attach(uid, ips)).and(self.guard.attach(uid, ips))
    }

    /// Deletes the conntrack entries that earlier pods left at a new pod's addresses.
    pub fn delete_inherited_flows(&mut self, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.for_each_family(|table| table.delete_inherited_flows(ips))
    }

    /// Removes the pod's addresses.
    pub fn detach(&mut self, uid: &str) -> Result<(), NetworkError> {
        self.for_each_family(|table| table.detach(uid)).and(self.guard.detach(uid))
    }

    /// Calls [`PolicyTable::verify`] for each family.
    pub fn verify(&mut self, is_modified: bool) -> Result<(), NetworkError> {
        self.for_each_family(|table| table.verify(is_modified)).and(self.guard.verify(is_modified))
    }

    /// Deletes the tables.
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
