//! Adds VIPs to the interfaces that have the host's own addresses.

use super::{arp, ndp};
use crate::interface::{IpFamily, NetworkError, SendFrame};
use crate::links::{Namespace, RouteConn, address_of};
use futures::TryStreamExt as _;
use rtnetlink::packet_route::address::AddressScope;
use rtnetlink::packet_route::link::LinkAttribute;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

pub(super) struct Uplinks {
    /// The host's addresses, at most one per IP family.
    host_ips: Vec<IpAddr>,
    conn: RouteConn,
    send: SendFrame,
    cache: Mutex<BTreeMap<IpFamily, Uplink>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Uplink {
    pub index: u32,
    /// `None` if the link has no Ethernet address.
    pub mac: Option<[u8; 6]>,
}

impl Uplinks {
    pub async fn new(host_ips: Vec<IpAddr>, send: SendFrame) -> Result<Self, NetworkError> {
        let conn = RouteConn::open(&Namespace::new(None)).await?;
        Ok(Self { host_ips, conn, send, cache: Mutex::default() })
    }

    fn update_cache(&self, family: IpFamily, current: Option<Uplink>) {
        if let Ok(mut cache) = self.cache.lock() {
            match current {
                Some(uplink) => {
                    cache.insert(family, uplink);
                }
                None => {
                    cache.remove(&family);
                }
            }
        }
    }

    /// Returns the interface for a VIP: the one with the host's address of the same family.
    pub async fn uplink_for(&self, ip: IpAddr) -> Result<Uplink, NetworkError> {
        let family = IpFamily::of(ip);
        if let Some(uplink) = self.cache.lock().ok().and_then(|cache| cache.get(&family).copied()) {
            return Ok(uplink);
        }

        let host_ip = self.host_ips.iter().copied().find(|own| IpFamily::of(*own) == family);
        let host_ip = host_ip.ok_or(NetworkError::NoAddressInFamily { vip: ip, family })?;

        let addresses = self.conn.addresses().await?;
        let host_address = addresses.iter().find(|message| address_of(message) == Some(host_ip));
        let index = host_address.ok_or(NetworkError::HostAddressNotAssigned { vip: ip, host_ip })?.header.index;

        let failed = |error: rtnetlink::Error| NetworkError::kernel(format!("query interface {index}"), error);
        let link = self.conn.handle.link().dump().match_ifindex(index).execute().try_next().await.map_err(failed)?;
        let mac = link.iter().flat_map(|link| &link.attributes).find_map(|attribute| match attribute {
            LinkAttribute::Address(mac) => mac.as_slice().try_into().ok(),
            _ => None,
        });

        let uplink = Uplink { index, mac };
        self.update_cache(family, Some(uplink));
        Ok(uplink)
    }

    pub async fn hold(&self, ip: IpAddr, lifetime: Duration) -> Result<(), NetworkError> {
        let index = self.uplink_for(ip).await?.index;
        let result = self.conn.hold_address(index, ip, AddressScope::Universe, lifetime).await;
        if result.is_err() {
            // The host's address may have moved to another interface.
            self.update_cache(IpFamily::of(ip), None);
        }
        result
    }

    pub async fn announce(&self, ip: IpAddr) -> Result<(), NetworkError> {
        let Uplink { index, mac } = self.uplink_for(ip).await?;
        // A link without link-layer addresses has no neighbour caches to update.
        let Some(mac) = mac else { return Ok(()) };
        let sent = match ip {
            IpAddr::V4(ip) => (self.send)(index, &arp::announcement(mac, ip)),
            IpAddr::V6(ip) => (self.send)(index, &ndp::announcement(mac, ip)),
        };
        sent.map_err(|error| {
            self.update_cache(IpFamily::of(ip), None);
            NetworkError::kernel(format!("announce address {ip}"), error)
        })
    }

    pub async fn release(&self, ip: IpAddr) -> Result<(), NetworkError> {
        for message in self.conn.addresses().await? {
            if address_of(&message) == Some(ip) {
                self.conn.delete_address(message).await?;
            }
        }
        Ok(())
    }
}
