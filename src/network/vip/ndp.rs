//! Neighbour advertisements that nobody asked for, and questions for an address (RFC 4861, section 7.2.6; RFC 4862, section 5.4).

use super::checksum::checksum;
use std::net::Ipv6Addr;

const ETHERTYPE: [u8; 2] = [0x86, 0xdd];
const ICMP: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// It replaces what neighbours remember.
const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
/// Option: the link layer address of the target, in one unit of eight bytes.
const TARGET: [u8; 2] = [2, 1];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Ethernet's and IPv6's headers.
const HEADERS: usize = 14 + 40;

/// The whole frame around an ICMPv6 message without its checksum, to a multicast address.
fn frame(mac: [u8; 6], from: Ipv6Addr, to: Ipv6Addr, mut message: Vec<u8>) -> Vec<u8> {
    let length = message.len() as u16;
    let sum = checksum(from.into(), to.into(), ICMP, &message).to_be_bytes();
    if let Some(place) = message.get_mut(2..4) {
        place.copy_from_slice(&sum);
    }
    let [.., a, b, c, d] = to.octets();
    let mut frame = vec![0x33, 0x33, a, b, c, d];
    frame.extend(mac);
    frame.extend(ETHERTYPE);
    frame.extend([0x60, 0, 0, 0]);
    frame.extend(length.to_be_bytes());
    // Neighbours believe only what no router has passed on.
    frame.extend([ICMP, 255]);
    frame.extend(from.octets());
    frame.extend(to.octets());
    frame.extend(message);
    frame
}

/// An announcement to all.
pub(super) fn announcement(mac: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    let message = [&[ADVERTISEMENT, 0, 0, 0][..], &OVERRIDE, &address.octets(), &TARGET, &mac].concat();
    frame(mac, address, ALL_NODES, message)
}

/// Who has this address? Asked as by one who is about to take it, so that nobody remembers a wrong answer.
pub(super) fn question(mac: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    let [.., a, b, c] = address.octets();
    let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | u16::from(a), u16::from_be_bytes([b, c]));
    let message = [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &address.octets()].concat();
    frame(mac, Ipv6Addr::UNSPECIFIED, group, message)
}

/// The address that another machine than the one with this hardware address says is its own.
pub(super) fn sender(frame: &[u8], own: [u8; 6]) -> Option<Ipv6Addr> {
    let (by, kind, next) = (frame.get(6..12)?, frame.get(12..14)?, frame.get(20)?);
    let target: [u8; 16] = frame.get(HEADERS + 8..HEADERS + 24)?.try_into().ok()?;
    let advertises = kind == ETHERTYPE && *next == ICMP && frame.get(HEADERS) == Some(&ADVERTISEMENT);
    (advertises && by != own).then(|| target.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const IP: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x10, 0x89, 0, 0, 0, 0, 0x200);

    fn hex(frame: &[u8]) -> String {
        frame.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn the_frames_are_as_the_rfcs_have_them() {
        let frame = announcement([2, 0, 10, 89, 0, 21], IP);
        let (head, message) = frame.split_at(HEADERS);
        assert_eq!(
            hex(head),
            "33330000000102000a59001586dd\
             6000000000203aff\
             fd000010008900000000000000000200\
             ff020000000000000000000000000001"
        );
        assert_eq!(hex(&message[4..]), "20000000fd000010008900000000000000000200020102000a590015");
        let question = question([2, 0, 10, 89, 0, 21], IP);
        assert_eq!(hex(&question[..6]), "3333ff000200");
        assert_eq!(hex(&question[22..HEADERS]), "00000000000000000000000000000000ff0200000000000000000001ff000200");
        // With the checksum in its place the sum is all ones.
        assert_eq!(checksum(IP.into(), ALL_NODES.into(), ICMP, message), 0);
    }

    #[test]
    fn others_are_told_from_oneself() {
        let (own, other) = ([2; 6], [4; 6]);
        assert_eq!(sender(&announcement(other, IP), own), Some(IP));
        assert_eq!(sender(&announcement(own, IP), own), None);
        assert_eq!(sender(&question(other, IP), own), None);
    }
}
