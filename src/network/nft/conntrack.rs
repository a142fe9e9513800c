//! Connection tracking entries over ctnetlink: the kernel gives those to certain destinations, and of these some are deleted.

use crate::border::{IpFamily, octets};
use crate::nft::attr::{Attrs, attribute};
use crate::nft::error::NftError;
use crate::nft::socket::{Family, NftSocket};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// `NFNL_SUBSYS_CTNETLINK` and its messages.
pub(super) const GET: u16 = (1 << 8) | 1;
pub(super) const DELETE: u16 = (1 << 8) | 2;
const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const ID: u16 = 12;
const ZONE: u16 = 18;
const FILTER: u16 = 25;
const STATUS_MASK: u16 = 26;
/// Within a tuple: addresses, and what the protocol adds.
const IP: u16 = 1;
const PROTO: u16 = 2;
const PROTO_NUM: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;
const NESTED: u16 = 0x8000;
/// `CTA_FILTER_F_CTA_IP_DST`, `CTA_FILTER_F_CTA_PROTO_NUM` and `CTA_FILTER_F_CTA_PROTO_DST_PORT`.
const BY_ADDRESS: u32 = 1 << 1;
const BY_PORT: u32 = (1 << 3) | (1 << 5);
/// `IPS_SEEN_REPLY`.
const SEEN_REPLY: u32 = 1 << 1;
/// The kernel goes through all its entries for each destination; for more than so many it gives all of them at once.
const ONE_BY_ONE: usize = 32;

/// One tracked flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flow {
    /// The transport protocol's number.
    pub protocol: u8,
    /// Who sent the first packet.
    pub source: SocketAddr,
    /// Where it was sent.
    pub destination: SocketAddr,
    /// Who answers: equal to `destination` if it was not translated.
    pub replier: SocketAddr,
    /// A packet came back.
    pub answered: bool,
}

/// Where flows were sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination {
    /// The transport protocol's number.
    pub protocol: u8,
    /// None: any address.
    pub address: Option<IpAddr>,
    /// The port.
    pub port: u16,
}

/// Which flows the kernel is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flows {
    /// Each.
    All,
    /// Those without an answer.
    Unanswered,
}

/// Deletes those flows to these destinations that `stale` picks; returns how many it was asked about. Older kernels (before 5.8 for
/// destinations, 5.15 for answers) give more than they are asked for. A flow that ended meanwhile is fine.
pub fn delete_flows(
    socket: &mut NftSocket,
    family: Family,
    destinations: &[Destination],
    which: Flows,
    stale: impl Fn(&Flow) -> bool,
) -> Result<usize, NftError> {
    let filters: Vec<Attrs> = match destinations.len() {
        ..=ONE_BY_ONE => destinations.iter().map(|to| filter(Some(to), which)).collect(),
        _ => vec![filter(None, which)],
    };
    let (mut looked_at, mut found) = (0, Vec::new());
    for filter in &filters {
        socket.dump(family, GET, filter, "list tracked connections", |_, body| {
            looked_at += 1;
            if flow(body).is_some_and(|flow| stale(&flow)) {
                found.push(entry_key(body));
            }
        })?;
    }
    delete_entries(socket, family, &found)?;
    Ok(looked_at)
}

/// Deletes every entry, of any protocol, that has `ip` at one end before or after NAT. Reads the whole table.
pub fn delete_flows_of(socket: &mut NftSocket, ip: IpAddr) -> Result<(), NftError> {
    let family = IpFamily::of(ip).into();
    let mut found = Vec::new();
    socket.dump(family, GET, &Attrs::default(), "list tracked connections", |_, body| {
        // The source of the reply is the destination after DNAT.
        let source = |tuple| address(attribute(body, tuple)?, 1, 3);
        if source(TUPLE_ORIG).is_some_and(|client| client == ip || source(TUPLE_REPLY) == Some(ip)) {
            found.push(entry_key(body));
        }
    })?;
    delete_entries(socket, family, &found)
}

/// What identifies an entry in a deletion. The entry must have an original tuple: without one the kernel flushes the table.
fn entry_key(body: &[u8]) -> Attrs {
    let mut attrs = Attrs::default();
    for kind in [TUPLE_ORIG, ID, ZONE] {
        if let Some(value) = attribute(body, kind) {
            attrs.bytes(if kind == TUPLE_ORIG { kind | NESTED } else { kind }, value);
        }
    }
    attrs
}

fn delete_entries(socket: &mut NftSocket, family: Family, keys: &[Attrs]) -> Result<(), NftError> {
    for attrs in keys {
        match socket.request(family, DELETE, attrs, "delete a tracked connection") {
            Err(error) if error.errno() != Some(libc::ENOENT) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn filter(to: Option<&Destination>, which: Flows) -> Attrs {
    let mut filter = Attrs::default();
    if which == Flows::Unanswered {
        filter.bytes(STATUS, &0u32.to_be_bytes()).bytes(STATUS_MASK, &SEEN_REPLY.to_be_bytes());
    }
    if let Some(Destination { protocol, address, port }) = to {
        // Of IPv6 the kernel gives those to all addresses but the one it is asked for: there the port must do.
        let address = address.filter(IpAddr::is_ipv4);
        filter.nest(TUPLE_ORIG, |tuple| {
            if let Some(address) = address {
                tuple.nest(IP, |ip| {
                    ip.bytes(2, &octets(address));
                });
            }
            tuple.nest(PROTO, |proto| {
                proto.bytes(PROTO_NUM, &[*protocol]).bytes(DESTINATION_PORT, &port.to_be_bytes());
            });
        });
        let flags = BY_PORT | if address.is_some() { BY_ADDRESS } else { 0 };
        filter.nest(FILTER, |a| {
            a.bytes(1, &flags.to_ne_bytes());
        });
    }
    filter
}

pub(super) fn flow(body: &[u8]) -> Option<Flow> {
    let original = attribute(body, TUPLE_ORIG)?;
    let reply = attribute(body, TUPLE_REPLY)?;
    Some(Flow {
        protocol: *attribute(attribute(original, PROTO)?, PROTO_NUM)?.first()?,
        source: SocketAddr::new(address(original, 1, 3)?, port(original, SOURCE_PORT)?),
        destination: SocketAddr::new(address(original, 2, 4)?, port(original, DESTINATION_PORT)?),
        replier: SocketAddr::new(address(reply, 1, 3)?, port(reply, SOURCE_PORT)?),
        answered: u32::from_be_bytes(attribute(body, STATUS)?.try_into().ok()?) & SEEN_REPLY != 0,
    })
}

/// The address of whichever family the tuple is.
fn address(tuple: &[u8], v4: u16, v6: u16) -> Option<IpAddr> {
    let ip = attribute(tuple, IP)?;
    if let Some(bytes) = attribute(ip, v4) {
        return Some(Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).into());
    }
    Some(Ipv6Addr::from(<[u8; 16]>::try_from(attribute(ip, v6)?).ok()?).into())
}

fn port(tuple: &[u8], kind: u16) -> Option<u16> {
    Some(u16::from_be_bytes(attribute(attribute(tuple, PROTO)?, kind)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::links::{Conn, Namespace};
    use crate::nft::{Base, Expr, Hook, Op, reg};
    use std::net::UdpSocket;

    /// Needs root, as all tests on real namespaces.
    #[test]
    fn the_kernel_gives_only_the_flows_to_what_changed() {
        std::thread::spawn(|| {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let conn = Conn::open(&Namespace::new(None)).await.unwrap();
                let lo = conn.link("lo").await.unwrap().unwrap();
                conn.up(lo.index, "lo").await.unwrap();
            });
            let mut socket = NftSocket::open().unwrap();
            // Connections are tracked where a rule asks for their state.
            let output = Base { kind: "filter", hook: Hook::Output, priority: 0 };
            let rule = vec![Expr::CtState { dreg: reg(0) }, Expr::Counter];
            let ops = [
                Op::AddTable,
                Op::AddChain { name: "output".to_owned(), base: Some(output) },
                Op::AddRule { chain: "output".to_owned(), exprs: rule },
            ];
            socket.commit(Family::Ip, "tracking", &ops).unwrap();
            let client = UdpSocket::bind("127.0.0.1:0").unwrap();
            for port in 2000..2200 {
                client.send_to(b"x", ("127.0.0.1", port)).ok();
                client.send_to(b"x", ("127.0.0.2", port)).ok();
            }
            let to = |address: Option<&str>, port| Destination {
                protocol: 17,
                address: address.map(|address| address.parse().unwrap()),
                port,
            };
            let mut delete =
                |to: &[Destination], which| delete_flows(&mut socket, Family::Ip, to, which, |_| true).unwrap();
            assert_eq!(delete(&[to(Some("127.0.0.1"), 2001)], Flows::All), 1);
            assert_eq!(delete(&[to(Some("127.0.0.1"), 2001)], Flows::All), 0, "it was deleted");
            assert_eq!(delete(&[to(None, 2002), to(Some("127.0.0.2"), 2001)], Flows::Unanswered), 3);
            let many: Vec<_> = (2000..2200).map(|port| to(None, port)).collect();
            assert!(delete(&many, Flows::All) >= 396);
            assert_eq!(delete(&many, Flows::All), 0);
        })
        .join()
        .unwrap();
    }
}
