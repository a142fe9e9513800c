//! Permanent neighbour (ARP/NDP) and forwarding database entries, for a link that does no learning.

use crate::interface::NetworkError;
use crate::links::backends::Neighbour;
use crate::links::conn::{RouteConn, dump, errno};
use rtnetlink::NeighbourMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Entry {
    /// A neighbour entry: the IP address has this MAC address.
    Address(IpAddr, [u8; 6]),
    /// A forwarding database entry (`bridge fdb`): the MAC address is behind this node.
    Frame([u8; 6], IpAddr),
}

impl RouteConn {
    /// Reconciles a link's permanent entries with `desired`.
    pub async fn set_neighbours(&self, link: u32, desired: &[Neighbour]) -> Result<(), NetworkError> {
        self.change_entries(link, self.permanent_entries(link).await?, desired).await
    }

    /// Replaces the entries of some neighbours, without reading those of the others.
    pub async fn replace_neighbours(
        &self,
        link: u32,
        old: &[Neighbour],
        new: &[Neighbour],
    ) -> Result<(), NetworkError> {
        let existing = old.iter().flat_map(entries).map(|entry| (entry, entry_message(link, &entry))).collect();

        self.change_entries(link, existing, new).await
    }

    async fn change_entries(
        &self,
        link: u32,
        existing: BTreeMap<Entry, NeighbourMessage>,
        desired: &[Neighbour],
    ) -> Result<(), NetworkError> {
        let desired: BTreeSet<Entry> = desired.iter().flat_map(entries).collect();

        // An entry whose value changed is replaced below, not deleted.
        let replaced = |old: &Entry| desired.iter().any(|new| same_key(old, new));
        for (entry, message) in &existing {
            if !desired.contains(entry) && !replaced(entry) {
                match self.handle.neighbour().del(message.clone()).execute().await {
                    Err(error) if errno(&error) != Some(libc::ENOENT) => {
                        return Err(NetworkError::kernel(format!("delete {entry:?} of interface {link}"), error));
                    }
                    _ => {}
                }
            }
        }

        for entry in desired.iter().filter(|entry| !existing.contains_key(*entry)) {
            let added = self.handle.neighbour().replace(entry_message(link, entry)).execute().await;
            added.map_err(|error| NetworkError::kernel(format!("add {entry:?} to interface {link}"), error))?;
        }

        Ok(())
    }

    async fn permanent_entries(&self, link: u32) -> Result<BTreeMap<Entry, NeighbourMessage>, NetworkError> {
        let mut permanent = BTreeMap::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6, AddressFamily::Bridge] {
            let all = dump(|| self.handle.neighbour().dump().match_family(family).execute()).await;
            let all = all.map_err(|error| NetworkError::kernel("list neighbours", error))?;

            let ours =
                all.into_iter().filter(|m| m.header.ifindex == link && m.header.state == NeighbourState::Permanent);
            permanent.extend(ours.filter_map(|message| Some((parse_entry(&message)?, message))));
        }

        Ok(permanent)
    }
}

fn entries(neighbour: &Neighbour) -> impl Iterator<Item = Entry> {
    let Neighbour { gateways, mac, node } = *neighbour;
    let addresses = gateways.into_iter().flatten().map(move |ip| Entry::Address(ip, mac));
    addresses.chain([Entry::Frame(mac, node)])
}

fn entry_message(link: u32, entry: &Entry) -> NeighbourMessage {
    let builder = NeighbourMessageBuilder::new().ifindex(link);
    let builder = match entry {
        Entry::Address(ip, mac) => builder.destination(*ip).link_layer_address(mac),
        Entry::Frame(mac, node) => {
            builder.family(AddressFamily::Bridge).destination(*node).link_layer_address(mac).flags(NeighbourFlags::Own)
        }
    };

    builder.build()
}

fn same_key(left: &Entry, right: &Entry) -> bool {
    match (left, right) {
        (Entry::Address(left, _), Entry::Address(right, _)) => left == right,
        (Entry::Frame(left, _), Entry::Frame(right, _)) => left == right,
        _ => false,
    }
}

fn parse_entry(message: &NeighbourMessage) -> Option<Entry> {
    let to = message.attributes.iter().find_map(|a| match a {
        NeighbourAttribute::Destination(to) => Some(to),
        _ => None,
    })?;
    let to = match to {
        NeighbourAddress::Inet(ip) => IpAddr::V4(*ip),
        NeighbourAddress::Inet6(ip) => IpAddr::V6(*ip),
        _ => return None,
    };

    let mac = message.attributes.iter().find_map(|a| match a {
        NeighbourAttribute::LinkLayerAddress(mac) => <[u8; 6]>::try_from(mac.as_slice()).ok(),
        _ => None,
    })?;

    let is_fdb = message.header.family == AddressFamily::Bridge;
    Some(if is_fdb { Entry::Frame(mac, to) } else { Entry::Address(to, mac) })
}
