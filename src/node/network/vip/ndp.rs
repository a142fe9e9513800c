//! Unsolicited neighbour advertisements and address probes (RFC 4861, section 7.2.6; RFC 4862, section 5.4).

use super::checksum::checksum;
use std::net::Ipv6Addr;

const ETHERTYPE: [u8; 2] = [0x86, 0xdd];
const ICMP: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// The Override flag: replaces neighbours' cache entries.
const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
/// Option: the link layer address of the target, in one unit of eight bytes.
const TARGET: [u8; 2] = [2, 1];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Ethernet and IPv6 headers.
const HEADERS_LEN: usize = 14 + 40;

/// Builds the frame for an ICMPv6 message to a multicast address, and fills in the checksum.
fn frame(mac: [u8; 6], from: Ipv6Addr, to: Ipv6Addr, mut message: Vec<u8>) -> Vec<u8> {
    let length = message.len() as u16;
    let sum = checksum(from.into(), to.into(), ICMP, &message).to_be_bytes();
    if let Some(field) = message.get_mut(2..4) {
        field.copy_from_slice(&sum);
    }

    let [.., a, b, c, d] = to.octets();
    let mut frame = vec![0x33, 0x33, a, b, c, d];
    frame.extend(mac);
    frame.extend(ETHERTYPE);

    frame.extend([0x60, 0, 0, 0]);
    frame.extend(length.to_be_bytes());
    // Hop limit 255: neighbours ignore messages that a router has forwarded.
    frame.extend([ICMP, 255]);
    frame.extend(from.octets());
    frame.extend(to.octets());

    frame.extend(message);
    frame
}

/// An unsolicited advertisement to all nodes.
pub(super) fn announcement(mac: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    let message = [&[ADVERTISEMENT, 0, 0, 0][..], &OVERRIDE, &address.octets(), &TARGET, &mac].concat();
    frame(mac, address, ALL_NODES, message)
}

/// A duplicate address detection probe, which does not pollute neighbours' caches.
pub(super) fn probe(mac: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    let [.., a, b, c] = address.octets();
    let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | u16::from(a), u16::from_be_bytes([b, c]));
    let message = [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &address.octets()].concat();
    frame(mac, Ipv6Addr::UNSPECIFIED, group, message)
}

/// Returns the address that the frame advertises, if it comes from another host.
pub(super) fn claimed_address(frame: &[u8], own_mac: [u8; 6]) -> Option<Ipv6Addr> {
    let source_mac = frame.get(6..12)?;
    let kind = frame.get(12..14)?;
    let next = frame.get(20)?;
    let target: [u8; 16] = frame.get(HEADERS_LEN + 8..HEADERS_LEN + 24)?.try_into().ok()?;
    let advertises = kind == ETHERTYPE && *next == ICMP && frame.get(HEADERS_LEN) == Some(&ADVERTISEMENT);
    (advertises && source_mac != own_mac).then(|| target.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const IP: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x10, 0x89, 0, 0, 0, 0, 0x200);

    fn hex(frame: &[u8]) -> String {
        frame.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn frames_match_rfcs() {
        let frame = announcement([2, 0, 10, 89, 0, 21], IP);
        let (head, message) = frame.split_at(HEADERS_LEN);
        assert_eq!(
            hex(head),
            "33330000000102000a59001586dd\
             6000000000203aff\
             fd000010008900000000000000000200\
             ff020000000000000000000000000001"
        );
        assert_eq!(hex(&message[4..]), "20000000fd000010008900000000000000000200020102000a590015");

        let solicitation = probe([2, 0, 10, 89, 0, 21], IP);
        assert_eq!(hex(&solicitation[..6]), "3333ff000200");
        assert_eq!(
            hex(&solicitation[22..HEADERS_LEN]),
            "00000000000000000000000000000000ff0200000000000000000001ff000200"
        );

        // With the checksum in its place the sum is all ones.
        assert_eq!(checksum(IP.into(), ALL_NODES.into(), ICMP, message), 0);
    }

    #[test]
    fn ignores_own_frames_and_probes() {
        let own_mac = [2; 6];
        let other = [4; 6];
        assert_eq!(claimed_address(&announcement(other, IP), own_mac), Some(IP));
        assert_eq!(claimed_address(&announcement(own_mac, IP), own_mac), None);
        assert_eq!(claimed_address(&probe(other, IP), own_mac), None);
    }
}
