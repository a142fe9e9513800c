//! Gratuitous ARP announcements and ARP probes (RFC 5227, sections 2 and 3; RFC 826).

use std::net::Ipv4Addr;

/// The EtherType, then ARP's hardware type, protocol type and address lengths.
const ARP_PREFIX: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4];
const FRAME_LEN: usize = 42;

/// A broadcast ARP request. Announcements are requests because neighbours apply those immediately, but ignore a
/// broadcast reply for an entry that is less than a second old.
fn request(mac: [u8; 6], sender_ip: Ipv4Addr, target: Ipv4Addr) -> [u8; FRAME_LEN] {
    let mut frame = [0; FRAME_LEN];
    frame[..6].fill(0xff);
    frame[6..12].copy_from_slice(&mac);
    frame[12..20].copy_from_slice(&ARP_PREFIX);
    frame[20..22].copy_from_slice(&[0, 1]);
    frame[22..28].copy_from_slice(&mac);
    frame[28..32].copy_from_slice(&sender_ip.octets());
    frame[38..42].copy_from_slice(&target.octets());
    frame
}

/// A gratuitous ARP.
pub(super) fn announcement(mac: [u8; 6], address: Ipv4Addr) -> [u8; FRAME_LEN] {
    request(mac, address, address)
}

/// An ARP probe. Its sender IP is zero, so that it does not pollute neighbours' caches.
pub(super) fn probe(mac: [u8; 6], address: Ipv4Addr) -> [u8; FRAME_LEN] {
    request(mac, Ipv4Addr::UNSPECIFIED, address)
}

/// Returns the address that the frame claims, if it comes from another host.
pub(super) fn claimed_address(frame: &[u8], own_mac: [u8; 6]) -> Option<Ipv4Addr> {
    let kind = frame.get(12..20)?;
    let mac = frame.get(22..28)?;
    let ip = frame.get(28..32)?;
    let ip: [u8; 4] = ip.try_into().ok()?;
    (kind == ARP_PREFIX && mac != own_mac && ip != [0; 4]).then(|| ip.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcement_matches_rfc() {
        let frame = announcement([2, 0, 10, 89, 0, 11], Ipv4Addr::new(10, 89, 0, 10));
        let hex: String = frame.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "ffffffffffff\
             02000a59000b\
             0806\
             0001080006040001\
             02000a59000b0a59000a\
             0000000000000a59000a"
        );
    }

    #[test]
    fn ignores_own_frames_and_probes() {
        let own_mac = [2; 6];
        let other = [4; 6];
        let ip = Ipv4Addr::new(10, 89, 0, 10);
        assert_eq!(claimed_address(&announcement(other, ip), own_mac), Some(ip));
        assert_eq!(claimed_address(&announcement(own_mac, ip), own_mac), None);
        assert_eq!(claimed_address(&probe(other, ip), own_mac), None);
        assert_eq!(claimed_address(&[0; 20], own_mac), None);
    }
}
