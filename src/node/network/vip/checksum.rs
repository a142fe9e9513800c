//! The Internet checksum for transport protocols.

use crate::interface::octets;
use std::net::IpAddr;

/// Checksums a message and its pseudo header (RFC 9293, section 3.1), which sums the same way in both families.
pub(super) fn checksum(from: IpAddr, to: IpAddr, protocol: u8, message: &[u8]) -> u16 {
    let length = (message.len() as u32).to_be_bytes();
    let all: Vec<u8> = [&octets(from)[..], &octets(to), &length, &[0, 0, 0, protocol], message].concat();
    let sum: u32 = all.chunks(2).map(|pair| (u32::from(pair[0]) << 8) | u32::from(*pair.get(1).unwrap_or(&0))).sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    !(((folded & 0xffff) + (folded >> 16)) as u16)
}
