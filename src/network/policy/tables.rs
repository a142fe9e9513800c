//! The network policies of both families. One that the node has no address of has no isolated pods, and no table.

use crate::border::policy::Policies;
use crate::border::{IpFamily, NetworkError};
use crate::nft::NftSocket;
use crate::policy::table::PolicyTable;
use std::net::IpAddr;

/// The network policies of one network namespace. Blocking.
pub struct PolicyTables([PolicyTable; 2]);

impl PolicyTables {
    /// Tables that are not looked at yet. `name`: how their names begin.
    pub fn new(name: &str, sockets: [NftSocket; 2]) -> Self {
        let [v4, v6] = sockets;
        Self([PolicyTable::new(IpFamily::V4, name, v4), PolicyTable::new(IpFamily::V6, name, v6)])
    }

    /// What is asked of this machine's pods.
    pub fn update(&mut self, news: &Policies) -> Result<(), NetworkError> {
        self.each(|table| table.update(news))
    }

    /// The pod gets these addresses: what is asked of it is in force from here on.
    pub fn attach(&mut self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.each(|table| table.attach(uid, ips))
    }

    /// Deletes the conntrack entries that earlier pods left at a new pod's addresses.
    pub fn delete_inherited_flows(&mut self, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.each(|table| table.delete_inherited_flows(ips))
    }

    /// The pod has no addresses any more.
    pub fn detach(&mut self, uid: &str) -> Result<(), NetworkError> {
        self.each(|table| table.detach(uid))
    }

    /// Builds a table anew if somebody else took it, or rules of it, away.
    pub fn verify(&mut self) -> Result<(), NetworkError> {
        self.each(PolicyTable::verify)
    }

    /// Deletes the tables.
    pub fn teardown(&mut self) -> Result<(), NetworkError> {
        self.each(PolicyTable::teardown)
    }

    /// Has both do it, whatever becomes of the first.
    fn each(&mut self, mut work: impl FnMut(&mut PolicyTable) -> Result<(), NetworkError>) -> Result<(), NetworkError> {
        let [v4, v6] = &mut self.0;
        let first = work(v4);
        work(v6).and(first)
    }
}
