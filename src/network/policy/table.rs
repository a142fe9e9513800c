//! The table in the kernel: carried from one rule set to the next, or built anew where it is not as expected.

use crate::border::policy::Policies;
use crate::border::{IpFamily, NetworkError};
use crate::nft::{Attrs, NftError, NftSocket, Op, attribute, attributes, delete_flows_of};
use crate::policy::board::Board;
use crate::policy::encode::{BASE_RULES, base, gates, transaction};
use crate::policy::model::{Direction, Step};
use std::net::IpAddr;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETSETELEM`.
const GET_ELEMENTS: u16 = (10 << 8) | 13;

/// The network policies of one family in one network namespace. Blocking.
pub struct PolicyTable {
    family: IpFamily,
    /// One is in force. A new one is there before the old one goes: nothing passes that either holds back.
    names: [String; 2],
    socket: NftSocket,
    board: Board,
    /// What is asked is known. Until then an earlier process's table stays.
    told: bool,
    /// Which of the names is in force. None: nobody is isolated.
    current: Option<usize>,
    /// It is what the board says.
    true_to_board: bool,
}

impl PolicyTable {
    /// A table that is not looked at yet.
    pub fn new(family: IpFamily, name: &str, socket: NftSocket) -> Self {
        let names = ["a", "b"].map(|which| format!("{name}{which}"));
        Self { family, names, socket, board: Board::new(family), told: false, current: None, true_to_board: false }
    }

    /// What is asked of pods.
    pub fn update(&mut self, news: &Policies) -> Result<(), NetworkError> {
        if !self.told && !news.all {
            return Err(NetworkError::Invalid("changed network policies came before all of them".to_owned()));
        }
        let step = self.board.update(news);
        if !std::mem::replace(&mut self.told, true) {
            let before = self.isolated();
            self.board.keep_closed(&before);
        }
        self.follow(&step)
    }

    /// The pod gets these addresses.
    pub fn attach(&mut self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        let step = self.board.attach(uid, ips);
        self.follow(&step)
    }

    /// Deletes the conntrack entries that earlier pods left at a new pod's addresses: established flows bypass the policies.
    pub fn delete_inherited_flows(&mut self, ips: &[IpAddr]) -> Result<(), NetworkError> {
        // The kernel takes milliseconds to walk even an empty table, and without an isolated pod there is nothing to bypass.
        if self.told && self.board.is_open() {
            return Ok(());
        }
        let Some(&ip) = ips.iter().find(|ip| IpFamily::of(**ip) == self.family) else { return Ok(()) };
        match delete_flows_of(&mut self.socket, ip) {
            // A kernel without ctnetlink, on which no pod could ever start otherwise.
            Err(error) if matches!(error.errno(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => {
                tracing::warn!(%ip, %error, "a new pod may inherit connections of an earlier one; load the kernel module nf_conntrack_netlink");
                Ok(())
            }
            deleted => deleted.map_err(|error| NetworkError::Kernel {
                what: format!("delete the conntrack entries of pod address {ip}"),
                reason: error.to_string(),
            }),
        }
    }

    /// The pod has no addresses any more.
    pub fn detach(&mut self, uid: &str) -> Result<(), NetworkError> {
        let step = self.board.detach(uid);
        self.follow(&step)
    }

    /// Builds the table anew if somebody else took it, or rules of it, away.
    pub fn verify(&mut self) -> Result<(), NetworkError> {
        let name = self.current.and_then(|current| self.names.get(current)).filter(|_| self.true_to_board);
        let Some(name) = name else { return Ok(()) };
        let chains: usize = self.board.chains().map(|chain| chain.passes.len() + 1).sum();
        let found = self.socket.count_rules(self.family.into(), name).map_err(|error| failed(name, &error))?;
        if found == BASE_RULES + chains {
            return Ok(());
        }
        tracing::warn!(table = name, found, "somebody else changed the network policies' rules; building them anew");
        self.rebuild()
    }

    /// Deletes the tables, and forgets.
    pub fn teardown(&mut self) -> Result<(), NetworkError> {
        (self.board, self.told, self.true_to_board) = (Board::new(self.family), false, false);
        self.current = None;
        let names = self.names.clone();
        names.iter().try_for_each(|name| self.delete(name))
    }

    /// Whose packets the kernel's tables look at.
    fn isolated(&mut self) -> Vec<(Direction, IpAddr)> {
        let mut found = Vec::new();
        for direction in [Direction::Ingress, Direction::Egress] {
            for name in &self.names {
                let mut attrs = Attrs::default();
                attrs.text(1, name).text(2, gates(direction));
                let read =
                    self.socket.dump(self.family.into(), GET_ELEMENTS, &attrs, "list isolated pods", |_, body| {
                        let elements = attributes(attribute(body, 3).unwrap_or_default());
                        found.extend(elements.filter_map(|(_, element)| Some((direction, address(element)?))));
                    });
                match read {
                    Err(error) if error.errno() != Some(libc::ENOENT) => {
                        tracing::warn!(table = name, %error, "cannot read which pods were isolated");
                    }
                    _ => {}
                }
            }
        }
        found
    }

    /// Has the kernel do the same.
    fn follow(&mut self, step: &Step) -> Result<(), NetworkError> {
        if !self.told {
            return Ok(());
        }
        let name = self.current.and_then(|current| self.names.get(current)).filter(|_| self.true_to_board);
        let Some(name) = name else {
            let open = self.true_to_board && self.board.is_open();
            return if open { Ok(()) } else { self.rebuild() };
        };
        for changes in [&step.prepare, &step.switch, &step.tidy] {
            let ops = transaction(changes, self.family);
            if let Err(error) = self.socket.commit(self.family.into(), name, &ops) {
                tracing::warn!(table = name, %error, "the network policies are not as they were left; building them anew");
                return self.rebuild();
            }
        }
        Ok(())
    }

    /// Makes a table beside the one that there may be, then deletes that. With nobody isolated none is needed.
    fn rebuild(&mut self) -> Result<(), NetworkError> {
        self.true_to_board = false;
        let names = self.names.clone();
        let family = self.family.into();
        // The one that is in force stays until the new one is; of two that were left, either is.
        let new = usize::from(self.socket.has_table(family, &names[0]).map_err(|error| failed(&names[0], &error))?);
        self.current = None;
        if !self.board.is_open() {
            let all = self.board.all();
            // Adding first lets the deletion succeed when there is no table.
            let mut ops = vec![Op::AddTable, Op::DeleteTable];
            ops.extend(base(self.family));
            ops.extend([&all.prepare, &all.switch].into_iter().flat_map(|changes| transaction(changes, self.family)));
            self.socket.commit(family, &names[new], &ops).map_err(|error| failed(&names[new], &error))?;
            self.current = Some(new);
        }
        for (index, name) in names.iter().enumerate() {
            if self.current != Some(index) {
                self.delete(name)?;
            }
        }
        self.true_to_board = true;
        Ok(())
    }

    /// Deletes a table, if it is there.
    fn delete(&mut self, name: &str) -> Result<(), NetworkError> {
        let family = self.family.into();
        let deleted = self.socket.has_table(family, name).and_then(|there| match there {
            true => self.socket.commit(family, name, &[Op::DeleteTable]),
            false => Ok(()),
        });
        deleted.map_err(|error| failed(name, &error))
    }
}

fn address(element: &[u8]) -> Option<IpAddr> {
    let key = attribute(attribute(element, 1)?, 1)?;
    let v4 = <[u8; 4]>::try_from(key).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(key).map(IpAddr::from)).ok()
}

fn failed(table: &str, error: &NftError) -> NetworkError {
    NetworkError::Kernel { what: format!("network policies in nf_tables table {table}"), reason: error.to_string() }
}
