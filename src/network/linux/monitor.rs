//! Netlink notifications about changes that other programs make to routes, links, addresses and nftables.
//!
//! A repair reads the whole state back, so the agent's routine changes (pods, Services, policies, address renewals) must not
//! trigger one. Its rare ones may: a repair that finds nothing wrong changes nothing, and so triggers no other.

use crate::interface::{NetworkError, octets};
use crate::links::pods::is_host_veth;
use crate::links::{Namespace, PROTOCOL};
use crate::nft::{NetlinkMessage, attribute, parse_messages};
use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE};
use netlink_sys::{AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket};
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// `RTNLGRP_*` of links, and of both families' addresses, routes and routing rules.
const ROUTE_GROUPS: &[u32] = &[1, 5, 7, 8, 9, 11, 19];
/// `NFNLGRP_NFTABLES`.
const NFTABLES_GROUPS: &[u32] = &[7];
/// `NFT_MSG_NEW*` and `NFT_MSG_DEL*` of tables, chains and rules. Set elements are left out: programs like fail2ban change them often.
const NFTABLES_MESSAGES: [u16; 6] = [0, 2, 3, 5, 6, 8];
/// Sizes of `struct ifinfomsg` and `struct ifaddrmsg`.
const LINK_HEADER_LEN: usize = 16;
const ADDRESS_HEADER_LEN: usize = 8;
/// Larger than any notification datagram.
const DATAGRAM_SIZE: usize = 64 << 10;
const RECEIVE_BUFFER: usize = 4 << 20;

/// Watches one network namespace until it is dropped.
pub(super) struct Monitor {
    filter: Arc<Filter>,
    changed: Arc<Notify>,
    _tasks: JoinSet<()>,
}

/// Selects the notifications that call for a repair.
struct Filter {
    /// Prefix of the names of pods' interfaces.
    pod_prefix: String,
    /// Netlink port IDs of the sockets that write our nftables tables.
    own_ports: Vec<u32>,
    /// The node's and the resolver's addresses.
    addresses: Mutex<Vec<IpAddr>>,
}

impl Monitor {
    pub async fn start(namespace: &Namespace, pod_prefix: &str, own_ports: Vec<u32>) -> Result<Self, NetworkError> {
        let open = || -> io::Result<_> {
            Ok((subscribe(NETLINK_ROUTE, ROUTE_GROUPS)?, subscribe(NETLINK_NETFILTER, NFTABLES_GROUPS)?))
        };
        let failed = |error: io::Error| NetworkError::Kernel {
            what: "subscribe to netlink notifications".to_owned(),
            reason: format!("{error}; run as root, or with CAP_NET_ADMIN"),
        };
        let (routes, nftables) = namespace.run(move || open().map_err(failed)).await?;
        let filter = Arc::new(Filter { pod_prefix: pod_prefix.to_owned(), own_ports, addresses: Mutex::default() });
        let (changed, mut tasks) = (Arc::new(Notify::new()), JoinSet::new());
        tasks.spawn(listen(routes, Arc::clone(&filter), Filter::routing, Arc::clone(&changed)));
        tasks.spawn(listen(nftables, Arc::clone(&filter), Filter::nftables, Arc::clone(&changed)));
        Ok(Self { filter, changed, _tasks: tasks })
    }

    /// Sets the addresses whose removal or return matters: the kernel silently drops the routes that use them.
    pub fn watch_addresses(&self, addresses: Vec<IpAddr>) {
        *self.filter.addresses.lock() = addresses;
    }

    /// Waits for a change since the last call returned. Cancel safe.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

fn subscribe(protocol: isize, groups: &[u32]) -> io::Result<TokioSocket> {
    let mut socket = TokioSocket::new(protocol)?;
    socket.socket_mut().bind(&SocketAddr::new(0, 0))?;
    groups.iter().try_for_each(|group| socket.socket_ref().add_membership(*group))?;
    setsockopt(socket.socket_ref(), sockopt::RcvBufForce, &RECEIVE_BUFFER).ok();
    Ok(socket)
}

async fn listen(
    socket: TokioSocket,
    filter: Arc<Filter>,
    is_relevant: fn(&Filter, &NetlinkMessage<'_>) -> bool,
    changed: Arc<Notify>,
) {
    let mut bytes = Vec::with_capacity(DATAGRAM_SIZE);
    loop {
        bytes.clear();
        match socket.recv(&mut bytes).await {
            Ok(()) if parse_messages(&bytes).any(|message| is_relevant(&filter, &message)) => changed.notify_one(),
            Ok(()) => {}
            // Notifications were lost, so anything may have changed.
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => changed.notify_one(),
            Err(error) => {
                return tracing::error!(%error, "netlink notifications failed; only the periodic check repairs the network");
            }
        }
    }
}

impl Filter {
    fn nftables(&self, message: &NetlinkMessage<'_>) -> bool {
        NFTABLES_MESSAGES.contains(&(message.kind & 0xff)) && !self.own_ports.contains(&message.port)
    }

    fn routing(&self, message: &NetlinkMessage<'_>) -> bool {
        let body = message.body;
        let attributes = |header: usize| body.get(header..).unwrap_or_default();
        match message.kind {
            // Port 0 is the kernel, which removes routes along with their link or address. Byte 5 is `rtm_protocol`.
            libc::RTM_DELROUTE => message.port != 0 && body.get(5) == Some(&u8::from(PROTOCOL)),
            libc::RTM_DELRULE => true,
            libc::RTM_NEWLINK | libc::RTM_DELLINK => {
                let changed_flags = body.get(12..16).and_then(|bytes| bytes.try_into().ok()).map(u32::from_ne_bytes);
                let up_or_down = changed_flags.is_some_and(|flags| flags & libc::IFF_UP as u32 != 0);
                let name = attribute(attributes(LINK_HEADER_LEN), libc::IFLA_IFNAME).unwrap_or_default();
                let name = String::from_utf8_lossy(name);
                (up_or_down || message.kind == libc::RTM_DELLINK)
                    && !is_host_veth(name.trim_end_matches('\0'), &self.pod_prefix)
            }
            libc::RTM_NEWADDR | libc::RTM_DELADDR => {
                let find = |kind| attribute(attributes(ADDRESS_HEADER_LEN), kind);
                let address = find(libc::IFA_LOCAL).or_else(|| find(libc::IFA_ADDRESS)).unwrap_or_default();
                self.addresses.lock().iter().any(|watched| octets(*watched) == address)
            }
            _ => false,
        }
    }
}
