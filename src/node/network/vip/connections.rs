//! Tracks client connections to the VIPs that this host announces.

use crate::interface::{ConnectionEvent, IpFamily, TcpConnection};
use crate::nft::{
    Destination, Flow, FlowSelection, NftError, NftSocket, TcpEvent, TcpEvents, delete_flows, established_flows,
};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use ipnet::IpNet;
use std::collections::HashSet;
use std::net::IpAddr;

/// The established connections. The kernel reports every closing step, for all addresses, so events are filtered and
/// deduplicated.
struct ConnectionTracker {
    addresses: Vec<IpAddr>,
    open: HashSet<TcpConnection>,
}

impl ConnectionTracker {
    /// Applies conntrack events and returns the resulting changes.
    fn apply(&mut self, events: impl IntoIterator<Item = TcpEvent>) -> Vec<ConnectionEvent> {
        let ours = events.into_iter().filter(|event| self.addresses.contains(&event.flow.destination.ip()));
        let changes = ours.filter_map(|TcpEvent { flow, established }| {
            let tracked = connection(&flow);
            if established {
                self.open.insert(tracked).then_some(ConnectionEvent::Established(tracked))
            } else {
                self.open.remove(&tracked).then_some(ConnectionEvent::Closed(tracked))
            }
        });
        changes.collect()
    }
}

fn connection(flow: &Flow) -> TcpConnection {
    TcpConnection { client: flow.source, server: flow.destination }
}

/// Streams the existing connections, then each change. Blocks while it lists the existing ones.
pub(super) fn watch(addresses: Vec<IpAddr>) -> Result<BoxStream<'static, Vec<ConnectionEvent>>, NftError> {
    let events = TcpEvents::open()?;
    let existing = established_flows(&mut NftSocket::open()?, |flow| addresses.contains(&flow.destination.ip()))?;

    let mut connections = ConnectionTracker { addresses, open: HashSet::new() };
    let first = connections.apply(existing.into_iter().map(|flow| TcpEvent { flow, established: true }));

    let changes = stream::unfold((events, connections), |(events, mut connections)| async move {
        loop {
            let batch = connections.apply(events.next().await.ok()?);
            if !batch.is_empty() {
                return Some((batch, (events, connections)));
            }
        }
    });

    Ok(stream::iter([first]).chain(changes).boxed())
}

/// Deletes the established flows to `addresses` whose backend is in `backend_cidrs`, and returns their connections. Blocks.
pub(super) fn flush(addresses: &[IpAddr], backend_cidrs: &[IpNet]) -> Result<Vec<TcpConnection>, NftError> {
    let mut socket = NftSocket::open()?;
    let is_lost = |flow: &Flow| {
        addresses.contains(&flow.destination.ip())
            && backend_cidrs.iter().any(|range| range.contains(&flow.reply_source.ip()))
    };
    let flows = established_flows(&mut socket, is_lost)?;

    // A connection that is established from here on stays. Its client would not be reset, and so would hang.
    let connections: HashSet<TcpConnection> = flows.iter().map(connection).collect();
    let is_listed = |flow: &Flow| is_lost(flow) && connections.contains(&connection(flow));

    for family in IpFamily::BOTH {
        let mut destinations = Vec::new();
        for flow in flows.iter().filter(|flow| IpFamily::of(flow.destination.ip()) == family) {
            let address = Some(flow.destination.ip());
            let port = flow.destination.port();
            let to = Destination { protocol: flow.protocol, address, port };
            if !destinations.contains(&to) {
                destinations.push(to);
            }
        }

        delete_flows(&mut socket, family.into(), &destinations, FlowSelection::All, is_listed)?;
    }

    Ok(flows.iter().map(connection).collect())
}
