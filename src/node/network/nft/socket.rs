//! The netfilter netlink socket: sends batches, receives acknowledgements and dumps. Blocking; the kernel replies
//! before `send` returns.

use crate::interface::IpFamily;
use crate::nft::attr::{Attrs, attribute};
use crate::nft::error::NftError;
use crate::nft::op::{Message, Op};
use libc::NETLINK_NETFILTER;
use netlink_sys::{Socket, SocketAddr};
use nix::sys::socket::{setsockopt, sockopt};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

const REQUEST: u16 = 0x1;
const ACK: u16 = 0x4;
const DUMP: u16 = 0x300;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
/// `NFNL_SUBSYS_NFTABLES`.
const NFTABLES: u16 = 10;
const HEADER_LEN: usize = 16;
pub(super) const NFGENMSG_LEN: usize = 4;

/// The address family (`NFPROTO_*`) of a table or flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    Any = 0,
    Ip = 2,
    Netdev = 5,
    Ip6 = 10,
}

impl From<IpFamily> for Family {
    fn from(family: IpFamily) -> Self {
        match family {
            IpFamily::V4 => Self::Ip,
            IpFamily::V6 => Self::Ip6,
        }
    }
}

/// A socket of one network namespace.
pub struct NftSocket {
    socket: Socket,
    port: u32,
    sequence: u32,
    send_buffer: usize,
    /// [`Op::AddTable`] creates owned tables.
    owns_tables: bool,
}

impl AsFd for NftSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// One received message.
pub struct NetlinkMessage<'a> {
    pub kind: u16,
    sequence: u32,
    /// In a notification, the port ID of the socket whose request caused it.
    pub port: u32,
    pub body: &'a [u8],
}

impl NftSocket {
    /// Opens a socket in the calling thread's network namespace.
    pub fn open() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_NETFILTER)?;
        let port = socket.bind_auto()?.port_number();
        // Extended acknowledgements only improve error messages; old kernels lack them.
        socket.set_ext_ack(true).ok();
        socket.set_cap_ack(true).ok();
        setsockopt(&socket, sockopt::RcvBufForce, &(4 << 20)).ok();
        socket2::SockRef::from(&socket).set_read_timeout(Some(Duration::from_secs(10)))?;
        Ok(Self { socket, port, sequence: 0, send_buffer: 0, owns_tables: false })
    }

    /// Another handle to an opened socket, which becomes the owner of every table that it creates. Only one handle may
    /// be in use at a time, because they receive each other's responses.
    pub fn table_owner(opened: BorrowedFd<'_>) -> io::Result<Self> {
        let socket = Socket::from(opened.try_clone_to_owned()?);
        let port = socket.local_addr()?.port_number();

        Ok(Self { socket, port, sequence: 0, send_buffer: 0, owns_tables: true })
    }

    /// The netlink port ID, which notifications of this socket's changes carry.
    pub fn port(&self) -> u32 {
        self.port
    }

    /// Applies the operations in one atomic transaction.
    ///
    /// # Errors
    /// The kernel's first error, with the operation that caused it.
    pub fn commit(&mut self, family: Family, table: &str, ops: &[Op]) -> Result<(), NftError> {
        let encode = |op: &Op| match op {
            Op::AddTable if self.owns_tables => Op::AddOwnedTable.messages(table),
            op => op.messages(table),
        };
        let messages: Vec<(usize, Message)> =
            ops.iter().enumerate().flat_map(|(i, op)| encode(op).into_iter().map(move |m| (i, m))).collect();
        let Some(last) = messages.len().checked_sub(1) else {
            return Ok(());
        };

        let first = self.sequence.wrapping_add(1);
        let mut buffer = Vec::with_capacity(messages.iter().map(|(_, m)| m.attrs.0.len() + 32).sum::<usize>() + 64);
        self.append_message(&mut buffer, BATCH_BEGIN, REQUEST, Family::Any, NFTABLES, &[]);
        for (index, (_, message)) in messages.iter().enumerate() {
            let ack = if index == last { ACK } else { 0 };
            let kind = (NFTABLES << 8) | u16::from(message.kind);
            self.append_message(&mut buffer, kind, REQUEST | message.flags | ack, family, 0, &message.attrs.0);
        }
        let acked = self.sequence;
        self.append_message(&mut buffer, BATCH_END, REQUEST, Family::Any, NFTABLES, &[]);

        self.send(&buffer)?;
        self.wait_for_ack(acked, |sequence| {
            // The batch-begin message takes one sequence number before the first operation.
            let index = sequence.wrapping_sub(first).wrapping_sub(1) as usize;
            messages.get(index).and_then(|(op, _)| ops.get(*op)).map_or("commit".to_owned(), ToString::to_string)
        })
    }

    /// Sends one request of `subsystem << 8 | message` and waits for its acknowledgement.
    pub fn request(&mut self, family: Family, kind: u16, attrs: &Attrs, what: &str) -> Result<(), NftError> {
        let mut buffer = Vec::new();
        self.append_message(&mut buffer, kind, REQUEST | ACK, family, 0, &attrs.0);
        let sequence = self.sequence;
        self.send(&buffer)?;
        self.wait_for_ack(sequence, |_| what.to_owned())
    }

    /// Sends a dump request and calls `on_message` with the family number and attributes of each response.
    pub fn dump(
        &mut self,
        family: Family,
        kind: u16,
        attrs: &Attrs,
        what: &str,
        mut on_message: impl FnMut(u8, &[u8]),
    ) -> Result<(), NftError> {
        let mut buffer = Vec::new();
        self.append_message(&mut buffer, kind, REQUEST | DUMP, family, 0, &attrs.0);
        let sequence = self.sequence;
        self.send(&buffer)?;

        loop {
            let (bytes, _) = self.socket.recv_from_full()?;
            for message in parse_messages(&bytes) {
                match message.kind {
                    _ if message.sequence != sequence => {}
                    NLMSG_DONE => return Ok(()),
                    NLMSG_ERROR => return check_ack(message.body, what.to_owned()),
                    _ => {
                        let family = message.body.first().copied().unwrap_or_default();
                        on_message(family, message.body.get(NFGENMSG_LEN..).unwrap_or_default());
                    }
                }
            }
        }
    }

    fn append_message(
        &mut self,
        buffer: &mut Vec<u8>,
        kind: u16,
        flags: u16,
        family: Family,
        resource: u16,
        body: &[u8],
    ) {
        self.sequence = self.sequence.wrapping_add(1);
        let length = (HEADER_LEN + NFGENMSG_LEN + body.len()) as u32;

        buffer.extend_from_slice(&length.to_ne_bytes());
        buffer.extend_from_slice(&kind.to_ne_bytes());
        buffer.extend_from_slice(&flags.to_ne_bytes());
        buffer.extend_from_slice(&self.sequence.to_ne_bytes());
        buffer.extend_from_slice(&[0; 4]);
        buffer.extend_from_slice(&[family as u8, 0]);
        buffer.extend_from_slice(&resource.to_be_bytes());
        buffer.extend_from_slice(body);
    }

    fn send(&mut self, buffer: &[u8]) -> Result<(), NftError> {
        self.drain();
        let needed = buffer.len() + 64 * 1024;
        // Another handle to the socket may have set a smaller size.
        if needed > self.send_buffer || self.owns_tables {
            // A batch is one datagram, and the default limit is about 200 KiB.
            let sent = setsockopt(&self.socket, sockopt::SndBufForce, &needed)
                .or_else(|_| setsockopt(&self.socket, sockopt::SndBuf, &needed));
            sent.map_err(io::Error::from)?;
            self.send_buffer = needed;
        }
        self.socket.send_to(buffer, &SocketAddr::new(0, 0), 0)?;
        Ok(())
    }

    /// Discards leftovers of an earlier failed exchange, so that they are not mistaken for the next response.
    fn drain(&self) {
        // The kernel discards the part of a datagram that does not fit.
        while self.socket.recv(&mut [0], libc::MSG_DONTWAIT).is_ok() {}
    }

    fn wait_for_ack(&self, acked: u32, describe_op: impl Fn(u32) -> String) -> Result<(), NftError> {
        let (bytes, _) = self.socket.recv_from_full()?;
        let mut bytes = bytes;
        loop {
            for message in parse_messages(&bytes) {
                if message.kind != NLMSG_ERROR {
                    continue;
                }
                check_ack(message.body, describe_op(message.sequence))?;
                if message.sequence == acked {
                    return Ok(());
                }
            }

            bytes = self.socket.recv_from_full()?.0;
        }
    }
}

/// The messages of one datagram.
pub fn parse_messages(mut rest: &[u8]) -> impl Iterator<Item = NetlinkMessage<'_>> {
    std::iter::from_fn(move || {
        let header: &[u8; HEADER_LEN] = rest.get(..HEADER_LEN)?.try_into().ok()?;
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let message = NetlinkMessage {
            kind: u16::from_ne_bytes([header[4], header[5]]),
            sequence: u32::from_ne_bytes([header[8], header[9], header[10], header[11]]),
            port: u32::from_ne_bytes([header[12], header[13], header[14], header[15]]),
            body: rest.get(HEADER_LEN..length)?,
        };

        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// Reads an `nlmsgerr`: errno, the request's header, then extended attributes.
fn check_ack(body: &[u8], op: String) -> Result<(), NftError> {
    const TEXT: u16 = 1;
    let code = body.get(..4).and_then(|b| b.try_into().ok()).map(i32::from_ne_bytes);
    let Some(code) = code else {
        return Err(NftError::Protocol("short acknowledgement"));
    };
    if code == 0 {
        return Ok(());
    }
    let detail = attribute(body.get(4 + HEADER_LEN..).unwrap_or_default(), TEXT)
        .map(|text| String::from_utf8_lossy(text).trim_end_matches('\0').to_owned());
    Err(NftError::Rejected { op, errno: io::Error::from_raw_os_error(code.saturating_neg()), detail })
}
