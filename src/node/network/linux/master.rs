//! The routes and addresses of a master's host, which may have no node agent to manage them.

use super::monitor::subscribe;
use crate::interface::NetworkError;
use crate::links::{Namespace, RouteConn, address_of};
use futures::FutureExt as _;
use ipnet::IpNet;
use libc::NETLINK_ROUTE;
use netlink_sys::{AsyncSocketExt as _, TokioSocket};
use rtnetlink::packet_route::address::AddressScope;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

/// The resource with a JSON list of addresses for each host that is only a master, by member ID. Not served by the API.
pub const MASTER_ADDRESSES: &str = "raftsman/master-addresses";

/// `RTNLGRP_*` of both families.
const ADDRESS_GROUPS: &[u32] = &[5, 9];
const ROUTE_GROUPS: &[u32] = &[7, 11];

pub struct MasterNetwork {
    conn: RouteConn,
    address_events: TokioSocket,
    route_events: TokioSocket,
}

impl MasterNetwork {
    /// `None` means the process's own network namespace.
    pub async fn open(netns: Option<PathBuf>) -> Result<Self, NetworkError> {
        let namespace = Namespace::new(netns);
        let conn = RouteConn::open(&namespace).await?;

        let port = conn.port();
        let listen = move |groups: &[u32]| {
            subscribe(NETLINK_ROUTE, groups, &[port])
                .map_err(|error: io::Error| NetworkError::kernel("subscribe to netlink notifications", error))
        };
        let address_events = namespace.run_brief(move || listen(ADDRESS_GROUPS)).await?;
        let route_events = namespace.run_brief(move || listen(ROUTE_GROUPS)).await?;

        Ok(Self { conn, address_events, route_events })
    }

    /// All addresses except loopback and link-local ones.
    pub async fn addresses(&self) -> Result<BTreeSet<IpAddr>, NetworkError> {
        let all = self.conn.addresses().await?;
        let routable =
            all.iter().filter(|entry| !matches!(entry.header.scope, AddressScope::Host | AddressScope::Link));

        Ok(routable.filter_map(address_of).collect())
    }

    /// Replaces the ranges that are kept off the default route.
    pub async fn set_blackholes(&self, ranges: &[IpNet]) -> Result<(), NetworkError> {
        self.conn.set_blackholes(ranges).await
    }

    pub async fn addresses_changed(&self) {
        drain(&self.address_events).await;
    }

    /// Completes when another program has changed a route.
    pub async fn routes_changed(&self) {
        drain(&self.route_events).await;
    }
}

/// Waits for a notification, and discards all that are queued. An error means that some were lost.
async fn drain(socket: &TokioSocket) {
    let _ = socket.recv_from_full().await;

    while let Some(Ok(_)) = socket.recv_from_full().now_or_never() {}
}
