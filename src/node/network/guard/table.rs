//! The guard table in the kernel: updated incrementally, and rebuilt if that fails.

use super::limits::LimitSupport;
use super::render::{Desired, Layout};
use crate::interface::{IpFamily, NetworkError};
use crate::nft::{Attrs, Expr, Family, NftError, NftSocket, Op};
use std::collections::BTreeMap;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETRULE`.
const GET_RULES: u16 = (10 << 8) | 7;

pub struct GuardTable {
    name: String,
    socket: NftSocket,
    installed: BTreeMap<IpFamily, Layout>,
    limits: LimitSupport,
}

impl GuardTable {
    pub fn new(name: String, socket: NftSocket) -> Self {
        Self { name, socket, installed: BTreeMap::new(), limits: LimitSupport::default() }
    }

    pub fn limits(&self) -> &LimitSupport {
        &self.limits
    }

    /// Whether the kernel's table has a rule for this interface, which only those of tenants' pods have.
    pub fn restricts(&mut self, interface: &str) -> Result<bool, NftError> {
        let mut attrs = Attrs::default();
        attrs.text(1, &self.name);

        let mut is_named = false;
        let listed = self.socket.dump(Family::Ip, GET_RULES, &attrs, "list rules", |_, rule| {
            is_named |= rule.windows(interface.len()).any(|bytes| bytes == interface.as_bytes());
        });
        match listed {
            Err(error) if error.errno() != Some(libc::ENOENT) => Err(error),
            _ => Ok(is_named),
        }
    }

    /// Makes the next [`Self::sync`] rebuild the table.
    pub fn invalidate(&mut self) {
        self.installed.clear();
    }

    pub fn is_intact(&mut self) -> bool {
        self.installed.iter().all(|(family, layout)| {
            self.socket.count_rules((*family).into(), &self.name).is_ok_and(|count| count == layout.rule_count())
        })
    }

    pub fn sync(&mut self, family: IpFamily, desired: &Desired) -> Result<(), NetworkError> {
        let is_unused = desired.interfaces.is_empty()
            && desired.hosts.tunnel_ports.is_empty()
            && desired.hosts.remote_overlays.is_empty();
        let result = if is_unused { self.delete(family) } else { self.install(family, desired) };

        result.map_err(|error| NetworkError::kernel(format!("nf_tables table {}", self.name), error))
    }

    fn install(&mut self, family: IpFamily, desired: &Desired) -> Result<(), NftError> {
        if !self.limits.is_probed() && !desired.interfaces.is_empty() {
            self.probe_limits()?;

            if let Err(error) = self.limits.require() {
                tracing::error!(%error, "running pods of tenants lack a limit, and new ones do not start");
            }
        }
        let layout = Layout::new(desired, family, self.limits.unsupported());

        let changes = self.installed.remove(&family).map(|old| layout.changes_from(&old));
        let is_updated = changes.is_some_and(|ops| self.socket.commit(family.into(), &self.name, &ops).is_ok());
        if !is_updated {
            self.socket.commit(family.into(), &self.name, &layout.rebuild(family))?;
        }
        self.installed.insert(family, layout);

        Ok(())
    }

    fn delete(&mut self, family: IpFamily) -> Result<(), NftError> {
        self.installed.remove(&family);

        // The lookup fails on a kernel without this family, which has no such table either.
        match self.socket.has_table(family.into(), &self.name) {
            Ok(true) => self.socket.commit(family.into(), &self.name, &[Op::DeleteTable]),
            Ok(false) | Err(_) => Ok(()),
        }
    }

    /// Returns whether the limits that the kernel supports have changed.
    pub fn probe_limits(&mut self) -> Result<bool, NftError> {
        let table = format!("{}-probe", self.name);

        self.limits.probe(|limit: &Expr| {
            let ops = [
                Op::AddTable,
                Op::AddChain { name: "probe".to_owned(), base: None },
                Op::AddRule { chain: "probe".to_owned(), exprs: vec![limit.clone()] },
                Op::DeleteTable,
            ];

            match self.socket.commit(Family::Ip, &table, &ops) {
                Err(error) if matches!(error.errno(), Some(libc::ENOENT | libc::EOPNOTSUPP)) => Ok(false),
                result => result.map(|()| true),
            }
        })
    }
}
