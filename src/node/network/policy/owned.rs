//! Copies of the restricting tables that a reload of the host's firewall cannot remove.
//!
//! `nft flush ruleset` skips a table that is owned by a netlink socket, and no other socket can change
//! one. But the kernel deletes such a table when its socket is closed. So the node has each table twice: the ordinary
//! one survives the death of all its processes, and the owned one survives a flush. A packet must pass both.
//!
//! The agent, the resolver and every pod's supervisor have a descriptor of that socket.

use crate::dns::port_mapping;
use crate::guard::Guard;
use crate::interface::{DnsPort, IpFamily, NetworkError};
use crate::nft::{BaseChain, Hook, NftSocket, Op};
use crate::policy::tables::TableSet;
use crate::rules::drop_spoofed_sources;
use crate::rules::parts::{CT_STATE_INVALID, CT_STATE_NEW, ct_state};
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd as _, OwnedFd};

/// After connection tracking, and before destination NAT.
const SOURCE_CHECK_PRIORITY: i32 = -190;

/// The owned tables of one network namespace. Blocking.
pub struct OwnedTables {
    pub(super) tables: TableSet,
    /// The table with the Service table's check of source addresses, on which the policies of all nodes rely.
    source_table: String,
    /// The table of the resolver's [port mapping](port_mapping). It has no ordinary copy.
    dns_table: String,
    /// The families in which pods have addresses.
    pod_families: BTreeSet<IpFamily>,
    /// The families in which that table is known to exist.
    checked_families: BTreeSet<IpFamily>,
    pod_prefix: String,
    socket: NftSocket,
}

impl OwnedTables {
    /// Takes over the socket of an earlier agent, or opens one in the calling thread's network namespace. Sends nothing:
    /// during a preflight check, a running agent may be using the inherited socket.
    pub fn open(service_table: &str, pod_prefix: &str, inherited: Option<OwnedFd>) -> io::Result<Self> {
        let name = format!("{service_table}-owned");
        let socket = match inherited {
            Some(socket) => socket,
            None => NftSocket::open()?.as_fd().try_clone_to_owned()?,
        };

        let handle = || NftSocket::table_owner(socket.as_fd());
        let guard = Guard::new(&name, pod_prefix, handle()?);
        Ok(Self {
            tables: TableSet::new(&format!("{name}-policies-"), [handle()?, handle()?], guard),
            source_table: format!("{name}-sources"),
            dns_table: format!("{name}-dns"),
            pod_families: BTreeSet::new(),
            checked_families: BTreeSet::new(),
            pod_prefix: pod_prefix.to_owned(),
            socket: handle()?,
        })
    }

    /// The netlink port ID, which notifications of these tables' changes carry.
    pub fn port(&self) -> u32 {
        self.socket.port()
    }

    /// A descriptor that keeps the tables in the kernel for as long as it is open.
    pub fn descriptor(&self) -> io::Result<OwnedFd> {
        self.socket.as_fd().try_clone_to_owned()
    }

    /// Keeps pods from opening connections from another's address, in the families of `ips` and of earlier calls.
    pub(super) fn check_sources(&mut self, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.pod_families.extend(ips.iter().copied().map(IpFamily::of));

        for family in IpFamily::BOTH {
            if !self.pod_families.contains(&family) || self.checked_families.contains(&family) {
                continue;
            }

            // Only first packets, which spares all others a second route lookup.
            let exprs = [ct_state(CT_STATE_NEW | CT_STATE_INVALID), drop_spoofed_sources(&self.pod_prefix)].concat();
            let base = BaseChain { kind: "filter", hook: Hook::Prerouting, priority: SOURCE_CHECK_PRIORITY };
            let chain = "prerouting".to_owned();
            let ops = [
                Op::AddTable,
                Op::DeleteTable,
                Op::AddTable,
                Op::AddChain { name: chain.clone(), base: Some(base) },
                Op::AddRule { chain, exprs },
            ];

            self.commit_source_table(family, &ops)?;
            self.checked_families.insert(family);
        }

        Ok(())
    }

    /// Directs port 53 of `address` to the resolver's.
    pub(super) fn set_dns_port(&mut self, address: IpAddr, port: DnsPort) -> Result<(), NetworkError> {
        let ops = match port {
            // Adding first lets the deletion succeed when there is no table.
            DnsPort::Direct => vec![Op::AddTable, Op::DeleteTable],
            DnsPort::Mapped => port_mapping::table(address),
        };

        let result = self.socket.commit(IpFamily::of(address).into(), &self.dns_table, &ops);
        result.map_err(|error| NetworkError::kernel(format!("nf_tables table {}", self.dns_table), error))
    }

    /// Deletes the tables.
    pub(super) fn teardown(&mut self) -> Result<(), NetworkError> {
        self.pod_families.clear();
        self.checked_families.clear();

        for family in IpFamily::BOTH {
            for table in [&self.source_table, &self.dns_table] {
                // The lookup fails on a kernel without this family, which has no such table either.
                if self.socket.has_table(family.into(), table).unwrap_or(false) {
                    let result = self.socket.commit(family.into(), table, &[Op::DeleteTable]);
                    result.map_err(|error| NetworkError::kernel(format!("nf_tables table {table}"), error))?;
                }
            }
        }

        self.tables.teardown()
    }

    fn commit_source_table(&mut self, family: IpFamily, ops: &[Op]) -> Result<(), NetworkError> {
        let result = self.socket.commit(family.into(), &self.source_table, ops);
        result.map_err(|error| NetworkError::kernel(format!("nf_tables table {}", self.source_table), error))
    }
}
