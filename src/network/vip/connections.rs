//! Clients' connections to the addresses that this machine carries.

use crate::border::{IpFamily, TcpConnection, Tracked};
use crate::nft::{Destination, Flow, Flows, NftError, NftSocket, TcpEvent, TcpEvents, delete_flows, established};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use ipnet::IpNet;
use std::collections::HashSet;
use std::net::IpAddr;

/// Which are established. The kernel tells of each step of closing, and of the connections to every address.
struct Connections {
    addresses: Vec<IpAddr>,
    open: HashSet<TcpConnection>,
}

impl Connections {
    /// What is news among these events.
    fn take(&mut self, events: impl IntoIterator<Item = TcpEvent>) -> Vec<Tracked> {
        let ours = events.into_iter().filter(|event| self.addresses.contains(&event.flow.destination.ip()));
        let news = ours.filter_map(|TcpEvent { flow, established }| {
            let one = connection(&flow);
            if established {
                self.open.insert(one).then_some(Tracked::Established(one))
            } else {
                self.open.remove(&one).then_some(Tracked::Ended(one))
            }
        });
        news.collect()
    }
}

fn connection(flow: &Flow) -> TcpConnection {
    TcpConnection { client: flow.source, server: flow.destination }
}

/// Those that there are, then each change. Blocks while it looks at the former.
pub(super) fn follow(addresses: Vec<IpAddr>) -> Result<BoxStream<'static, Vec<Tracked>>, NftError> {
    let events = TcpEvents::open()?;
    let there = established(&mut NftSocket::open()?, |flow| addresses.contains(&flow.destination.ip()))?;
    let mut connections = Connections { addresses, open: HashSet::new() };
    let first = connections.take(there.into_iter().map(|flow| TcpEvent { flow, established: true }));
    let changes = stream::unfold((events, connections), |(events, mut connections)| async move {
        loop {
            let news = connections.take(events.next().await.ok()?);
            if !news.is_empty() {
                return Some((news, (events, connections)));
            }
        }
    });
    Ok(stream::iter([first]).chain(changes).boxed())
}

/// Deletes the flows of those that lead into these ranges. Blocks.
pub(super) fn forget(addresses: &[IpAddr], led_to: &[IpNet]) -> Result<Vec<TcpConnection>, NftError> {
    let mut socket = NftSocket::open()?;
    let lost = |flow: &Flow| {
        addresses.contains(&flow.destination.ip()) && led_to.iter().any(|range| range.contains(&flow.replier.ip()))
    };
    let flows = established(&mut socket, lost)?;
    for family in IpFamily::BOTH {
        let mut destinations = Vec::new();
        for flow in flows.iter().filter(|flow| IpFamily::of(flow.destination.ip()) == family) {
            let (address, port) = (Some(flow.destination.ip()), flow.destination.port());
            let to = Destination { protocol: flow.protocol, address, port };
            if !destinations.contains(&to) {
                destinations.push(to);
            }
        }
        delete_flows(&mut socket, family.into(), &destinations, Flows::All, lost)?;
    }
    Ok(flows.iter().map(connection).collect())
}
