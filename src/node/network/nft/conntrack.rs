//! Lists and deletes conntrack entries over ctnetlink, filtered by destination.

use crate::interface::{IpFamily, octets};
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
/// Attributes within a tuple.
const IP: u16 = 1;
const PROTO: u16 = 2;
const PROTO_NUM: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;
const NESTED: u16 = 0x8000;
/// `CTA_FILTER_F_CTA_IP_DST`, `CTA_FILTER_F_CTA_PROTO_NUM` and `CTA_FILTER_F_CTA_PROTO_DST_PORT`.
const FILTER_BY_ADDRESS: u32 = 1 << 1;
const FILTER_BY_PORT: u32 = (1 << 3) | (1 << 5);
/// `IPS_SEEN_REPLY`.
const SEEN_REPLY: u32 = 1 << 1;
/// Each filtered dump scans the whole conntrack table. For more destinations than this, one dump of all of them is
/// used.
const MAX_FILTERED_DUMPS: usize = 32;

/// One tracked flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Flow {
    /// The transport protocol's number.
    pub protocol: u8,
    /// Source of the original direction.
    pub source: SocketAddr,
    /// Destination of the original direction.
    pub destination: SocketAddr,
    /// Equal to `destination` unless the flow was translated.
    pub reply_source: SocketAddr,
    /// Equal to `source` unless the flow was masqueraded.
    pub reply_destination: SocketAddr,
    /// A reply packet has been seen.
    pub seen_reply: bool,
}

/// The original destination of flows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination {
    /// The transport protocol's number.
    pub protocol: u8,
    /// `None` matches any address.
    pub address: Option<IpAddr>,
    pub port: u16,
}

/// Which flows to dump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowSelection {
    All,
    /// Flows that have seen no reply.
    Unreplied,
}

/// Lists the flows to `destinations` for which `is_wanted` holds. Older kernels ignore the filters (destinations before
/// 5.8, reply status before 5.15) and offer it more.
pub fn list_flows(
    socket: &mut NftSocket,
    family: Family,
    destinations: &[Destination],
    selection: FlowSelection,
    is_wanted: impl Fn(&Flow) -> bool,
) -> Result<Vec<Flow>, NftError> {
    let mut flows = Vec::new();
    dump_entries(socket, family, destinations, selection, |body| flows.extend(parse_flow(body).filter(&is_wanted)))?;

    Ok(flows)
}

/// Deletes the flows that [`list_flows`] would return, and returns how many flows were examined. Flows that ended
/// meanwhile are ignored.
///
/// The kernel has no conditional deletion: a flow can see its first reply after `is_stale` was called, and is deleted
/// all the same.
pub fn delete_flows(
    socket: &mut NftSocket,
    family: Family,
    destinations: &[Destination],
    selection: FlowSelection,
    is_stale: impl Fn(&Flow) -> bool,
) -> Result<usize, NftError> {
    let mut examined = 0;
    let mut stale_keys = Vec::new();
    dump_entries(socket, family, destinations, selection, |body| {
        examined += 1;
        if parse_flow(body).is_some_and(|flow| is_stale(&flow)) {
            stale_keys.push(entry_key(body));
        }
    })?;

    delete_entries(socket, family, &stale_keys)?;
    Ok(examined)
}

fn dump_entries(
    socket: &mut NftSocket,
    family: Family,
    destinations: &[Destination],
    selection: FlowSelection,
    mut on_entry: impl FnMut(&[u8]),
) -> Result<(), NftError> {
    let filters: Vec<Attrs> = match destinations.len() {
        ..=MAX_FILTERED_DUMPS => destinations.iter().map(|to| dump_filter(Some(to), selection)).collect(),
        _ => vec![dump_filter(None, selection)],
    };

    filters
        .iter()
        .try_for_each(|filter| socket.dump(family, GET, filter, "list tracked connections", |_, body| on_entry(body)))
}

/// Deletes every entry, of any protocol, that has `ip` at one end before or after NAT. Reads the whole table.
pub fn delete_flows_of(socket: &mut NftSocket, ip: IpAddr) -> Result<(), NftError> {
    let family = IpFamily::of(ip).into();
    let mut keys = Vec::new();
    socket.dump(family, GET, &Attrs::default(), "list tracked connections", |_, body| {
        // The source of the reply is the destination after DNAT.
        let source = |tuple| address(attribute(body, tuple)?, 1, 3);
        if source(TUPLE_ORIG).is_some_and(|client| client == ip || source(TUPLE_REPLY) == Some(ip)) {
            keys.push(entry_key(body));
        }
    })?;
    delete_entries(socket, family, &keys)
}

/// The attributes that identify an entry in a deletion. The entry must have an original tuple: without one the kernel
/// flushes the table.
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

fn dump_filter(to: Option<&Destination>, selection: FlowSelection) -> Attrs {
    let mut filter = Attrs::default();
    if selection == FlowSelection::Unreplied {
        filter.bytes(STATUS, &0u32.to_be_bytes()).bytes(STATUS_MASK, &SEEN_REPLY.to_be_bytes());
    }

    if let Some(Destination { protocol, address, port }) = to {
        // For IPv6 the kernel's address filter is inverted, so filter by port only.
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

        let flags = FILTER_BY_PORT | if address.is_some() { FILTER_BY_ADDRESS } else { 0 };
        filter.nest(FILTER, |a| {
            a.bytes(1, &flags.to_ne_bytes());
        });
    }

    filter
}

pub(super) fn parse_flow(body: &[u8]) -> Option<Flow> {
    let original = attribute(body, TUPLE_ORIG)?;
    let reply = attribute(body, TUPLE_REPLY)?;
    Some(Flow {
        protocol: *attribute(attribute(original, PROTO)?, PROTO_NUM)?.first()?,
        source: SocketAddr::new(address(original, 1, 3)?, port(original, SOURCE_PORT)?),
        destination: SocketAddr::new(address(original, 2, 4)?, port(original, DESTINATION_PORT)?),
        reply_source: SocketAddr::new(address(reply, 1, 3)?, port(reply, SOURCE_PORT)?),
        reply_destination: SocketAddr::new(address(reply, 2, 4)?, port(reply, DESTINATION_PORT)?),
        seen_reply: u32::from_be_bytes(attribute(body, STATUS)?.try_into().ok()?) & SEEN_REPLY != 0,
    })
}

/// Reads an IPv4 or IPv6 address from a tuple.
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
    use super::*;
    use crate::links::{Namespace, RouteConn};
    use crate::nft::{BaseChain, Expr, Hook, Op, reg};
    use std::net::UdpSocket;

    /// Needs root, like all tests with real namespaces.
    #[test]
    fn kernel_filters_flows_by_destination() {
        std::thread::spawn(|| {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let conn = RouteConn::open(&Namespace::new(None)).await.unwrap();
                let lo = conn.link("lo").await.unwrap().unwrap();
                conn.set_up(lo.index, "lo").await.unwrap();
            });

            let mut socket = NftSocket::open().unwrap();
            // Conntrack is enabled only once a rule uses connection state.
            let output = BaseChain { kind: "filter", hook: Hook::Output, priority: 0 };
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
                |to: &[Destination], selection| delete_flows(&mut socket, Family::Ip, to, selection, |_| true).unwrap();

            assert_eq!(delete(&[to(Some("127.0.0.1"), 2001)], FlowSelection::All), 1);
            assert_eq!(delete(&[to(Some("127.0.0.1"), 2001)], FlowSelection::All), 0, "it was deleted");
            assert_eq!(delete(&[to(None, 2002), to(Some("127.0.0.2"), 2001)], FlowSelection::Unreplied), 3);

            let many: Vec<_> = (2000..2200).map(|port| to(None, port)).collect();
            assert!(delete(&many, FlowSelection::All) >= 396);
            assert_eq!(delete(&many, FlowSelection::All), 0);
        })
        .join()
        .unwrap();
    }
}
