//! A minimal nf_tables netlink encoder: single requests and atomic batches, each acknowledged synchronously.

use rtnetlink::sys::{Socket, SocketAddr, protocols::NETLINK_NETFILTER};
use std::io;

/// `NFNL_SUBSYS_NFTABLES`.
const NFTABLES: u16 = 10;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
const REQUEST: u16 = 0x1;
const ACK: u16 = 0x4;
/// An error, or with code 0 an acknowledgement.
const NLMSG_ERROR: u16 = 2;
const NESTED: u16 = 0x8000;
/// `NFPROTO_IPV4` and `NFPROTO_NETDEV`.
const FAMILY_IP: u8 = 2;
pub const FAMILY_NETDEV: u8 = 5;
/// `NFT_MSG_*`.
pub const NEW_TABLE: u16 = 0;
pub const NEW_CHAIN: u16 = 3;
/// `NLM_F_CREATE`.
pub const CREATE: u16 = 0x400;
/// `nlmsghdr`: length, type, flags, sequence number and sender.
const HEADER_LEN: usize = 16;

/// Encodes a netlink attribute.
pub fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(4 + value.len().next_multiple_of(4));
    bytes.extend((4 + value.len() as u16).to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(value);
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// A NUL-terminated string attribute.
pub fn text(kind: u16, value: &str) -> Vec<u8> {
    attribute(kind, &[value.as_bytes(), &[0]].concat())
}

/// A `u32` attribute in network byte order.
pub fn number(kind: u16, value: u32) -> Vec<u8> {
    attribute(kind, &value.to_be_bytes())
}

/// A nested attribute.
pub fn nested(kind: u16, attributes: &[Vec<u8>]) -> Vec<u8> {
    attribute(kind | NESTED, &attributes.concat())
}

/// An nf_tables message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// `NFT_MSG_*`.
    pub kind: u16,
    /// `NLM_F_CREATE` and the like.
    pub flags: u16,
    /// The encoded attributes.
    pub body: Vec<u8>,
}

/// Sends a single request.
pub fn request(message: &Message) -> io::Result<()> {
    exchange(&frame(FAMILY_IP, (NFTABLES << 8) | message.kind, message.flags | ACK, 0, &message.body)).map(drop)
}

/// Applies the messages atomically.
pub fn commit(messages: &[Message]) -> io::Result<()> {
    commit_in(FAMILY_IP, messages).map(drop)
}

/// Like [`commit`], for any family. The returned socket owns the tables created with `NFT_TABLE_F_OWNER`.
pub fn commit_in(family: u8, messages: &[Message]) -> io::Result<Socket> {
    let mut batch = frame(family, BATCH_BEGIN, 0, NFTABLES, &[]);
    for (index, message) in messages.iter().enumerate() {
        let ack = if index + 1 == messages.len() { ACK } else { 0 };
        batch.extend(frame(family, (NFTABLES << 8) | message.kind, message.flags | ack, 0, &message.body));
    }
    batch.extend(frame(family, BATCH_END, 0, NFTABLES, &[]));
    exchange(&batch)
}

fn frame(family: u8, kind: u16, flags: u16, resource: u16, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_LEN + 4 + body.len());
    bytes.extend(((HEADER_LEN + 4 + body.len()) as u32).to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend((REQUEST | flags).to_ne_bytes());
    bytes.extend([0; 8]);
    // nfgenmsg: family, version, resource.
    bytes.extend([family, 0]);
    bytes.extend(resource.to_be_bytes());
    bytes.extend(body);
    bytes
}

/// Sends the bytes and waits for the acknowledgement or the first error.
fn exchange(bytes: &[u8]) -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_NETFILTER)?;
    socket.send_to(bytes, &SocketAddr::new(0, 0), 0)?;
    loop {
        if let Some(code) = parse_error_code(&socket.recv_from_full()?.0)? {
            return if code == 0 { Ok(socket) } else { Err(io::Error::from_raw_os_error(code.saturating_neg())) };
        }
    }
}

/// The code of an `NLMSG_ERROR` message; `None` for other message types.
fn parse_error_code(message: &[u8]) -> io::Result<Option<i32>> {
    let truncated = || io::Error::other("truncated netlink response");
    let kind: [u8; 2] = message.get(4..6).and_then(|bytes| bytes.try_into().ok()).ok_or_else(truncated)?;
    if u16::from_ne_bytes(kind) != NLMSG_ERROR {
        return Ok(None);
    }
    let code = message.get(HEADER_LEN..HEADER_LEN + 4).and_then(|bytes| bytes.try_into().ok()).ok_or_else(truncated)?;
    Ok(Some(i32::from_ne_bytes(code)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attribute_length_excludes_padding() {
        assert_eq!(text(3, "ab"), [&7u16.to_ne_bytes()[..], &3u16.to_ne_bytes(), b"ab\0\0"].concat());
        let attributes = nested(1, &[number(2, 7)]);
        assert_eq!(attributes[..4], [12u16.to_ne_bytes(), 0x8001u16.to_ne_bytes()].concat());
        assert_eq!(attributes[8..], [0, 0, 0, 7]);
    }

    #[test]
    fn parses_only_error_messages() {
        let mut message = frame(FAMILY_IP, NLMSG_ERROR, 0, 0, &[]);
        message[HEADER_LEN..].copy_from_slice(&(-2i32).to_ne_bytes());
        assert_eq!(parse_error_code(&message).unwrap(), Some(-2));
        assert_eq!(parse_error_code(&frame(FAMILY_IP, 5, 0, 0, &[])).unwrap(), None);
        assert!(parse_error_code(&message[..17]).is_err() && parse_error_code(&[]).is_err());
    }
}
