//! The policy table in the kernel: updated incrementally, and rebuilt if it is not in the expected state.

use crate::interface::policy::PolicyUpdate;
use crate::interface::{IpFamily, NetworkError};
use crate::nft::{Attrs, NftError, NftSocket, Op, attribute, attributes, delete_flows_of};
use crate::policy::encode::{BASE_RULES, base_ops, transaction, verdict_map_name};
use crate::policy::model::{Direction, StagedChanges};
use crate::policy::state::PolicyState;
use std::net::IpAddr;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETSETELEM`.
const GET_ELEMENTS: u16 = (10 << 8) | 13;

/// The network policies of one family in one network namespace. Blocking.
pub struct PolicyTable {
    family: IpFamily,
    /// Two alternating table names. A new table is created before the old one is deleted, so there is no moment without
    /// isolation.
    names: [String; 2],
    socket: NftSocket,
    state: PolicyState,
    /// A full update has arrived. Until then, an earlier process's table stays in force.
    initialized: bool,
    /// Index of the active name. `None` if no pod is isolated.
    current: Option<usize>,
    /// The kernel's table matches `state`.
    in_sync: bool,
}

impl PolicyTable {
    /// Does not touch the kernel yet.
    pub fn new(family: IpFamily, name: &str, socket: NftSocket) -> Self {
        let names = ["a", "b"].map(|suffix| format!("{name}{suffix}"));
        Self {
            family,
            names,
            socket,
            state: PolicyState::new(family),
            initialized: false,
            current: None,
            in_sync: false,
        }
    }

    /// Applies a policy update.
    pub fn update(&mut self, update: &PolicyUpdate) -> Result<(), NetworkError> {
        if !self.initialized && !update.is_full {
            return Err(NetworkError::NoFullPolicyUpdate);
        }
        let step = self.state.update(update);
        if !std::mem::replace(&mut self.initialized, true) {
            let before = self.read_isolated();
            self.state.deny_unknown_pods(&before);
        }
        self.apply(&step)
    }

    /// Records the pod's addresses.
    pub fn attach(&mut self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        let step = self.state.attach(uid, ips);
        self.apply(&step)
    }

    /// Deletes the conntrack entries that earlier pods left at a new pod's addresses: established flows bypass the policies.
    ///
    /// This covers only the policies of this node's pods. Other nodes keep their entries until they expire.
    pub fn delete_inherited_flows(&mut self, ips: &[IpAddr]) -> Result<(), NetworkError> {
        // The kernel takes milliseconds to walk even an empty table, and without an isolated pod there is nothing to bypass.
        if self.initialized && self.state.is_unisolated() {
            return Ok(());
        }

        let Some(&ip) = ips.iter().find(|ip| IpFamily::of(**ip) == self.family) else { return Ok(()) };
        match delete_flows_of(&mut self.socket, ip) {
            // A kernel without ctnetlink, on which no pod could ever start otherwise.
            Err(error) if matches!(error.errno(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => {
                tracing::warn!(%ip, %error, "a new pod may inherit connections of an earlier one; load the kernel module nf_conntrack_netlink");
                Ok(())
            }
            deleted => deleted.map_err(|error| {
                NetworkError::kernel(format!("delete the conntrack entries of pod address {ip}"), error)
            }),
        }
    }

    /// Removes the pod's addresses.
    pub fn detach(&mut self, uid: &str) -> Result<(), NetworkError> {
        let step = self.state.detach(uid);
        self.apply(&step)
    }

    /// Rebuilds the table if it `is_modified` by another process, has the wrong number of rules, or failed to build.
    pub fn verify(&mut self, is_modified: bool) -> Result<(), NetworkError> {
        if self.initialized && (is_modified || !self.in_sync) {
            return self.rebuild();
        }

        let name = self.current.and_then(|current| self.names.get(current)).filter(|_| self.in_sync);
        let Some(name) = name else { return Ok(()) };
        let chains: usize = self.state.chains().map(|chain| chain.allows.len() + 1).sum();
        let rule_count = self.socket.count_rules(self.family.into(), name).map_err(|error| table_error(name, error))?;
        if rule_count == BASE_RULES + chains {
            return Ok(());
        }

        tracing::warn!(
            table = name,
            found = rule_count,
            "network policy rules were modified externally; rebuilding them"
        );
        self.rebuild()
    }

    /// Deletes the tables and resets the state.
    pub fn teardown(&mut self) -> Result<(), NetworkError> {
        self.state = PolicyState::new(self.family);
        self.initialized = false;
        self.in_sync = false;
        self.current = None;
        let names = self.names.clone();
        names.iter().try_for_each(|name| self.delete(name))
    }

    /// Reads from the kernel which addresses are isolated.
    fn read_isolated(&mut self) -> Vec<(Direction, IpAddr)> {
        let mut isolated = Vec::new();
        for direction in [Direction::Ingress, Direction::Egress] {
            for name in &self.names {
                let mut attrs = Attrs::default();
                attrs.text(1, name).text(2, verdict_map_name(direction));
                let result =
                    self.socket.dump(self.family.into(), GET_ELEMENTS, &attrs, "list isolated pods", |_, body| {
                        let elements = attributes(attribute(body, 3).unwrap_or_default());
                        isolated
                            .extend(elements.filter_map(|(_, element)| Some((direction, element_address(element)?))));
                    });

                match result {
                    Err(error) if error.errno() != Some(libc::ENOENT) => {
                        tracing::warn!(table = name, %error, "cannot read which pods were isolated");
                    }
                    _ => {}
                }
            }
        }

        isolated
    }

    /// Applies the changes to the kernel.
    fn apply(&mut self, step: &StagedChanges) -> Result<(), NetworkError> {
        if !self.initialized {
            return Ok(());
        }

        let name = self.current.and_then(|current| self.names.get(current)).filter(|_| self.in_sync);
        let Some(name) = name else {
            let unisolated = self.in_sync && self.state.is_unisolated();
            return if unisolated { Ok(()) } else { self.rebuild() };
        };

        for changes in [&step.prepare, &step.switch, &step.cleanup] {
            let ops = transaction(changes, self.family);
            if let Err(error) = self.socket.commit(self.family.into(), name, &ops) {
                tracing::warn!(table = name, %error, "incremental network policy update failed; rebuilding the table");
                return self.rebuild();
            }
        }

        Ok(())
    }

    /// Builds a new table beside the existing one, then deletes the old one. No table is needed if no pod is isolated.
    fn rebuild(&mut self) -> Result<(), NetworkError> {
        self.in_sync = false;
        let names = self.names.clone();
        let family = self.family.into();

        // The active table stays until the new one is in place. If both were left behind, either one is in force.
        let new = usize::from(self.socket.has_table(family, &names[0]).map_err(|error| table_error(&names[0], error))?);
        self.current = None;

        if !self.state.is_unisolated() {
            let all = self.state.snapshot();
            // Adding first lets the deletion succeed when there is no table.
            let mut ops = vec![Op::AddTable, Op::DeleteTable];
            ops.extend(base_ops(self.family));
            ops.extend([&all.prepare, &all.switch].into_iter().flat_map(|changes| transaction(changes, self.family)));
            self.socket.commit(family, &names[new], &ops).map_err(|error| table_error(&names[new], error))?;
            self.current = Some(new);
        }

        for (index, name) in names.iter().enumerate() {
            if self.current != Some(index) {
                self.delete(name)?;
            }
        }

        self.in_sync = true;
        Ok(())
    }

    /// Deletes a table, if it is there.
    fn delete(&mut self, name: &str) -> Result<(), NetworkError> {
        let family = self.family.into();
        let deleted = self.socket.has_table(family, name).and_then(|exists| match exists {
            true => self.socket.commit(family, name, &[Op::DeleteTable]),
            false => Ok(()),
        });
        deleted.map_err(|error| table_error(name, error))
    }
}

fn element_address(element: &[u8]) -> Option<IpAddr> {
    let key = attribute(attribute(element, 1)?, 1)?;
    let v4 = <[u8; 4]>::try_from(key).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(key).map(IpAddr::from)).ok()
}

fn table_error(table: &str, error: NftError) -> NetworkError {
    NetworkError::kernel(format!("network policies in nf_tables table {table}"), error)
}
