//! Keeps the kernel from refusing connections to the virtual address after the process that served it was killed.
//!
//! The address outlives the process by up to its lifetime, and the kernel answers each SYN with a reset meanwhile. An nftables rule,
//! which also outlives the process, drops those resets: the client retransmits its SYN and reaches the next leader.

use crate::nft::{BaseChain, Expr, Family, Header, Hook, MetaKey, NftError, NftSocket, Op, Verdict, reg};
use crate::rules::parts::{Rule, destination_is_not, source_in};
use std::net::SocketAddr;

/// Followed by the virtual address.
pub(crate) const TABLE_PREFIX: &str = "raftsman-vip-";
const CHAIN: &str = "output";
/// Offsets in the TCP header.
const SOURCE_PORT: u32 = 0;
const SEQUENCE: u32 = 4;
const FLAGS: u32 = 13;
const RST_ACK: u8 = 0x14;

/// The nftables table with that rule. Blocking.
pub(super) struct ResetFilter {
    server: SocketAddr,
    table: String,
    socket: NftSocket,
    /// The last installation failed and was logged.
    failing: bool,
}

impl ResetFilter {
    /// For an IPv4 address and port in the calling thread's network namespace. Changes nothing yet.
    pub fn open(server: SocketAddr) -> std::io::Result<Self> {
        Ok(Self { server, table: format!("{TABLE_PREFIX}{}", server.ip()), socket: NftSocket::open()?, failing: false })
    }

    /// Installs the rule unless it is there. A failure is only logged: the address works without it.
    pub fn ensure(&mut self) {
        let installed = self.install();
        if let Err(error) = &installed
            && !self.failing
        {
            tracing::warn!(%error, table = self.table, "cannot install the nftables rule of the virtual address; if this process is killed, clients are refused until the address moves");
        }
        self.failing = installed.is_err();
    }

    /// Deletes the table if it exists.
    pub fn remove(&mut self) -> Result<(), NftError> {
        // A kernel without nf_tables has no table either.
        if !self.socket.has_table(Family::Ip, &self.table).unwrap_or(false) {
            return Ok(());
        }
        self.socket.commit(Family::Ip, &self.table, &[Op::DeleteTable])
    }

    fn install(&mut self) -> Result<(), NftError> {
        if self.socket.count_rules(Family::Ip, &self.table)? > 0 {
            return Ok(());
        }

        // After connection tracking, which must see the reset: it then forgets the attempt, and a local pod's retransmission is
        // masqueraded like a new connection.
        let base = BaseChain { kind: "filter", hook: Hook::Output, priority: 0 };
        let ops = [
            Op::AddTable,
            Op::AddChain { name: CHAIN.to_owned(), base: Some(base) },
            Op::AddRule { chain: CHAIN.to_owned(), exprs: rule(self.server) },
        ];
        self.socket.commit(Family::Ip, &self.table, &ops)
    }
}

/// Only the reply to a SYN has both flags and sequence number zero (RFC 9293, 3.10.7.1), so established connections still get their
/// resets. So do clients on this host: they send from the virtual address itself, which no retransmission can do once it has moved.
fn rule(server: SocketAddr) -> Rule {
    let equals = |data: &[u8]| Expr::Cmp { sreg: reg(0), equal: true, data: data.to_vec() };
    let field = |offset, data: &[u8]| {
        vec![Expr::Payload { dreg: reg(0), header: Header::Transport, offset, len: data.len() as u32 }, equals(data)]
    };

    [
        source_in(server.ip().into()),
        destination_is_not(server.ip()),
        vec![Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto }, equals(&[libc::IPPROTO_TCP as u8])],
        field(SOURCE_PORT, &server.port().to_be_bytes()),
        field(FLAGS, &[RST_ACK]),
        field(SEQUENCE, &[0; 4]),
        vec![Expr::Counter, Expr::Verdict(Verdict::Drop)],
    ]
    .concat()
}
