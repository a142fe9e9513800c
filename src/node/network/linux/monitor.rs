//! Netlink notifications about changes that other programs make to routes, links, addresses and nftables.
//!
//! A repair reads the whole state back, so only damage to raftsman's own state triggers one: neither the agent's routine
//! changes nor the links, routes and rules of other programs do. A change of backend causes one repair that finds
//! nothing to do, because the kernel does not say who changed a link.

use crate::federation;
use crate::interface::{KernelError, NetworkError, octets};
use crate::links::backends::DEVICE_PREFIX;
use crate::links::{Namespace, PROTOCOL};
use crate::nft::{NetlinkMessage, attribute, parse_messages};
use libc::{NETLINK_NETFILTER, NETLINK_ROUTE};
use netlink_sys::{AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket};
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;
use raftsman_util::task::SpawnBoxed;
use socket2::{SockFilter, SockRef};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// `RTNLGRP_*` of links, and of both families' addresses, routes and routing rules.
const ROUTE_GROUPS: &[u32] = &[1, 5, 7, 8, 9, 11, 19];
/// `NFNLGRP_NFTABLES`.
const NFTABLES_GROUPS: &[u32] = &[7];
/// `NFT_MSG_NEW*` and `NFT_MSG_DEL*` of tables, chains and rules.
const RULE_MESSAGES: [u16; 6] = [0, 2, 3, 5, 6, 8];
/// The same of sets and their elements.
const SET_MESSAGES: [u16; 4] = [9, 11, 12, 14];
/// The attribute with the table's name in all of those.
const NFTA_TABLE: u16 = 1;
const FRA_PROTOCOL: u16 = 21;
/// Sizes of `struct ifinfomsg`, `struct ifaddrmsg`, `struct fib_rule_hdr` and `struct nfgenmsg`.
const LINK_HEADER_LEN: usize = 16;
const ADDRESS_HEADER_LEN: usize = 8;
const RULE_HEADER_LEN: usize = 12;
const NFTABLES_HEADER_LEN: usize = 4;
/// Offset of `nlmsg_pid` in `struct nlmsghdr`.
const PORT_OFFSET: u32 = 12;
/// Larger than any notification datagram.
const DATAGRAM_SIZE: usize = 64 << 10;
const RECEIVE_BUFFER: usize = 4 << 20;

/// Watches one network namespace until it is dropped.
pub(super) struct Monitor {
    state: Arc<State>,
    _tasks: JoinSet<()>,
}

/// Netlink port IDs of the sockets that write raftsman's state.
pub(super) struct OwnPorts {
    pub routes: u32,
    pub nftables: Vec<u32>,
}

/// The part of the node's network configuration that a notification affects.
enum Impact {
    /// One of raftsman's routes, routing rules, addresses or links may be gone.
    Routing,
    /// A Service, policy or federation table was modified.
    OwnTable,
    /// A third-party table was modified.
    Firewall,
    /// Notifications were lost.
    Unknown,
}

#[derive(Default)]
struct State {
    service_table: String,
    /// Prefix of the policy tables' names.
    policy_tables: String,
    addresses: Mutex<Addresses>,
    damaged: Notify,
    firewall_changed: Notify,
    tables_modified: AtomicBool,
    firewall_modified: AtomicBool,
}

#[derive(Default)]
struct Addresses {
    /// The node's addresses, each with the index of the link that has it. The kernel silently drops the routes that
    /// use an address or a link when that goes away.
    node: BTreeMap<IpAddr, Option<u32>>,
    resolver: Option<IpAddr>,
}

impl Monitor {
    pub async fn start(
        namespace: &Namespace,
        service_table: String,
        policy_tables: String,
        own: OwnPorts,
    ) -> Result<Self, NetworkError> {
        let open = move || -> io::Result<_> {
            let routes = subscribe(NETLINK_ROUTE, ROUTE_GROUPS, &[own.routes])?;
            Ok((routes, subscribe(NETLINK_NETFILTER, NFTABLES_GROUPS, &own.nftables)?))
        };
        let failed =
            |error| NetworkError::kernel("subscribe to netlink notifications", KernelError::Subscription(error));
        let (routes, nftables) = namespace.run(move || open().map_err(failed)).await?;

        let state = Arc::new(State { service_table, policy_tables, ..State::default() });
        let mut tasks = JoinSet::new();
        tasks.spawn_boxed(listen(routes, Arc::clone(&state), State::routing_impact));
        tasks.spawn_boxed(listen(nftables, Arc::clone(&state), State::nftables_impact));
        Ok(Self { state, _tasks: tasks })
    }

    /// Sets the node's addresses, with the indexes of their links, and the resolver's address.
    pub fn watch_addresses(&self, node: BTreeMap<IpAddr, Option<u32>>, resolver: IpAddr) {
        *self.state.addresses.lock() = Addresses { node, resolver: Some(resolver) };
    }

    /// Waits for damage to raftsman's state since the last call returned. Cancel safe.
    pub async fn damaged(&self) {
        self.state.damaged.notified().await;
    }

    /// Waits for a change of a third-party table since the last call returned. Cancel safe.
    pub async fn firewall_changed(&self) {
        self.state.firewall_changed.notified().await;
    }

    /// Whether another program wrote to one of raftsman's tables since the last call.
    pub fn take_tables_modified(&self) -> bool {
        self.state.tables_modified.swap(false, Ordering::SeqCst)
    }

    /// Whether a third-party table changed since the last call.
    pub fn take_firewall_modified(&self) -> bool {
        self.state.firewall_modified.swap(false, Ordering::SeqCst)
    }
}

pub(super) fn subscribe(protocol: i32, groups: &[u32], own_ports: &[u32]) -> io::Result<TokioSocket> {
    let socket = TokioSocket::new(protocol)?;
    socket.socket_ref().bind(&SocketAddr::new(0, 0))?;
    SockRef::from(socket.socket_ref()).attach_filter(&drop_ports(own_ports))?;
    groups.iter().try_for_each(|group| socket.socket_ref().add_membership(*group))?;
    setsockopt(socket.socket_ref(), sockopt::RcvBufForce, &RECEIVE_BUFFER).ok();
    Ok(socket)
}

/// A classic BPF program that drops the notifications of these ports' requests. It runs in the kernel, so a large
/// transaction of the agent cannot overflow the socket. All messages of a datagram have the same port.
fn drop_ports(ports: &[u32]) -> Vec<SockFilter> {
    let instruction = |code: u32, skip_if_false, operand| SockFilter::new(code as u16, 0, skip_if_false, operand);
    let keep_bytes = |length| instruction(libc::BPF_RET | libc::BPF_K, 0, length);
    let mut program = vec![instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, PORT_OFFSET)];
    for port in ports {
        // BPF loads words in network byte order.
        program.extend([instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, port.to_be()), keep_bytes(0)]);
    }
    program.push(keep_bytes(u32::MAX));
    program
}

async fn listen(socket: TokioSocket, state: Arc<State>, impact: fn(&State, &NetlinkMessage<'_>) -> Option<Impact>) {
    let mut bytes = vec![0; DATAGRAM_SIZE];
    loop {
        match socket.recv(&mut bytes).await {
            Ok(length) => {
                for change in parse_messages(&bytes[..length]).filter_map(|message| impact(&state, &message)) {
                    state.record(&change);
                }
            }
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => state.record(&Impact::Unknown),
            Err(error) => {
                return tracing::error!(%error, "netlink notifications failed; only the periodic check repairs the network");
            }
        }
    }
}

impl State {
    fn record(&self, impact: &Impact) {
        if matches!(impact, Impact::OwnTable) {
            self.tables_modified.store(true, Ordering::SeqCst);
        }
        if !matches!(impact, Impact::Firewall) {
            self.damaged.notify_one();
        }
        if matches!(impact, Impact::Firewall | Impact::Unknown) {
            self.firewall_modified.store(true, Ordering::SeqCst);
            self.firewall_changed.notify_one();
        }
    }

    fn nftables_impact(&self, message: &NetlinkMessage<'_>) -> Option<Impact> {
        let kind = message.kind & 0xff;
        let table = name(attribute(message.body.get(NFTABLES_HEADER_LEN..)?, NFTA_TABLE)?);
        let suffix = table.strip_prefix(self.service_table.as_bytes());
        let own_suffixes = ["", federation::TABLE_SUFFIX, crate::guard::TABLE_SUFFIX].map(str::as_bytes);
        let is_own = suffix.is_some_and(|suffix| own_suffixes.contains(&suffix));
        if is_own || table.starts_with(self.policy_tables.as_bytes()) {
            return (RULE_MESSAGES.contains(&kind) || SET_MESSAGES.contains(&kind)).then_some(Impact::OwnTable);
        }
        // Programs like fail2ban change their sets often. The virtual IP's table is restored with each renewal.
        let is_vip = table.starts_with(crate::vip::TABLE_PREFIX.as_bytes());
        (RULE_MESSAGES.contains(&kind) && !is_vip).then_some(Impact::Firewall)
    }

    fn routing_impact(&self, message: &NetlinkMessage<'_>) -> Option<Impact> {
        let body = message.body;
        let protocol = u8::from(PROTOCOL);
        let is_relevant = match message.kind {
            // Port 0 is the kernel, which removes routes along with their link or address. Byte 5 is `rtm_protocol`.
            libc::RTM_DELROUTE => message.port != 0 && *body.get(5)? == protocol,
            libc::RTM_DELRULE => attribute(body.get(RULE_HEADER_LEN..)?, FRA_PROTOCOL)? == [protocol],
            libc::RTM_NEWLINK | libc::RTM_DELLINK => self.is_relevant_link(message)?,
            libc::RTM_NEWADDR | libc::RTM_DELADDR => self.track_address(message)?,
            _ => false,
        };
        is_relevant.then_some(Impact::Routing)
    }

    /// Whether the link of a node address went up or down, or a backend's link went down.
    fn is_relevant_link(&self, message: &NetlinkMessage<'_>) -> Option<bool> {
        let body = message.body;
        let index = word(body, 4)?;
        let flags = word(body, 8)?;
        let changed_flags = word(body, 12)?;

        let up = libc::IFF_UP as u32;
        let is_deleted = message.kind == libc::RTM_DELLINK;
        // For a new link, all flags count as changed.
        if !is_deleted && (changed_flags & up == 0 || changed_flags == u32::MAX) {
            return Some(false);
        }

        let is_backend =
            attribute(body.get(LINK_HEADER_LEN..)?, libc::IFLA_IFNAME)?.starts_with(DEVICE_PREFIX.as_bytes());
        let is_uplink = self.addresses.lock().node.values().any(|link| *link == Some(index));
        Some(is_uplink || (is_backend && (is_deleted || flags & up == 0)))
    }

    /// Records which link has a node address. Returns whether that changed, or the resolver's address was removed: a
    /// renewed lease does not count.
    fn track_address(&self, message: &NetlinkMessage<'_>) -> Option<bool> {
        let body = message.body;
        let is_deleted = message.kind == libc::RTM_DELADDR;
        let attributes = body.get(ADDRESS_HEADER_LEN..)?;
        let address = attribute(attributes, libc::IFA_LOCAL).or_else(|| attribute(attributes, libc::IFA_ADDRESS))?;

        let mut watched = self.addresses.lock();
        if watched.resolver.is_some_and(|resolver| octets(resolver) == address) {
            return Some(is_deleted);
        }

        let (_, link) = watched.node.iter_mut().find(|(ip, _)| octets(**ip) == address)?;
        // No route can use an IPv6 address until duplicate address detection has ended.
        let is_usable = !is_deleted && u32::from(*body.get(2)?) & libc::IFA_F_TENTATIVE == 0;
        let index = word(body, 4)?;
        // An address that moves may reach its new link before it leaves the old one.
        let current = if is_usable { Some(index) } else { link.filter(|known| *known != index) };
        Some(std::mem::replace(link, current) != current)
    }
}

fn word(body: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*body.get(offset..)?.first_chunk()?))
}

/// Strips the NUL of a string attribute.
fn name(attribute: &[u8]) -> &[u8] {
    attribute.strip_suffix(&[0]).unwrap_or(attribute)
}
