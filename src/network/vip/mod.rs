//! Addresses that move between machines, on the interfaces that have the host's own: the control plane's virtual address, and those
//! of load balancers.

mod arp;
mod checksum;
mod connections;
mod ndp;
mod plan;
mod reset_filter;
mod tickle;
mod uplinks;

use crate::border::{
    AskLink, IpFamily, NetworkError, SendFrame, SharedAddresses, TcpConnection, Tracked, VirtualAddress,
};
use futures::stream::BoxStream;
use ipnet::IpNet;
use parking_lot::Mutex;
use reset_filter::ResetFilter;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use uplinks::Uplinks;

/// When an address is held, announced and released.
pub mod carry {
    pub use super::plan::{Act, Carrier, FRESH, Facts, LIFETIME, RENEW};
}

/// Whoever has an address answers within this on a link.
const ANSWER: Duration = Duration::from_millis(150);

fn failed(what: &str, reason: &impl Display) -> NetworkError {
    NetworkError::Kernel { what: what.to_owned(), reason: reason.to_string() }
}

/// Asks the kernel on a thread that may wait.
async fn blocking<T: Send + 'static, E: Display + Send + 'static>(
    what: &str,
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, NetworkError> {
    let done = tokio::task::spawn_blocking(work).await.map_err(|error| failed(what, &error))?;
    done.map_err(|error| failed(what, &error))
}

async fn tickle(connections: Vec<TcpConnection>) -> Result<(), NetworkError> {
    tickle::tickle(connections).await.map_err(|error| failed("tell clients that their connections are gone", &error))
}

/// The control plane's virtual address on a link of this process's network namespace.
pub struct LinkAddress {
    address: IpAddr,
    uplinks: Uplinks,
    /// Installed while the address is held. `None`: the kernel has no netfilter netlink.
    reset_filter: Option<Arc<Mutex<ResetFilter>>>,
}

impl LinkAddress {
    /// The virtual address with the API's port, on the interface that has the address `beside`. Changes nothing yet.
    ///
    /// # Errors
    /// `Invalid` for IPv6, which has no virtual address so far; `Kernel` when route netlink cannot be opened.
    pub async fn new(server: SocketAddr, beside: IpAddr, send: SendFrame) -> Result<Self, NetworkError> {
        let address = server.ip();
        for (what, ip) in [("the address", address), ("this host's address", beside)] {
            if ip.is_ipv6() {
                return Err(NetworkError::Invalid(format!(
                    "vip {address}: {what} {ip} is IPv6, and the virtual address works with IPv4 only: give an IPv4 address, \
                     or leave the vip out and put a load balancer before the masters"
                )));
            }
        }
        let reset_filter = ResetFilter::open(server).inspect_err(|error| {
            tracing::warn!(%error, "cannot use nftables; if this process is killed, clients of the virtual address are refused until it moves");
        });
        let reset_filter = reset_filter.ok().map(|filter| Arc::new(Mutex::new(filter)));
        Ok(Self { address, uplinks: Uplinks::new(vec![beside], send).await?, reset_filter })
    }
}

#[async_trait::async_trait]
impl VirtualAddress for LinkAddress {
    async fn hold(&self, lifetime: Duration) -> Result<(), NetworkError> {
        self.uplinks.hold(self.address, lifetime).await?;
        let Some(filter) = self.reset_filter.clone() else { return Ok(()) };
        let ensured = tokio::task::spawn_blocking(move || filter.lock().ensure()).await;
        ensured.map_err(|error| failed("install the nftables rule of the virtual address", &error))
    }

    async fn announce(&self) -> Result<(), NetworkError> {
        self.uplinks.announce(self.address).await
    }

    async fn release(&self) -> Result<(), NetworkError> {
        self.uplinks.release(self.address).await?;
        let Some(filter) = self.reset_filter.clone() else { return Ok(()) };
        blocking("remove the nftables rule of the virtual address", move || filter.lock().remove()).await
    }

    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError> {
        tickle(connections).await
    }
}

/// Any addresses on the links of this process's network namespace, each beside the host's own of its family.
pub struct LinkAddresses {
    uplinks: Uplinks,
    ask: AskLink,
}

impl LinkAddresses {
    /// Beside these addresses of the host. Changes nothing yet.
    ///
    /// # Errors
    /// `Kernel` when route netlink cannot be opened.
    pub async fn new(beside: Vec<IpAddr>, send: SendFrame, ask: AskLink) -> Result<Self, NetworkError> {
        Ok(Self { uplinks: Uplinks::new(beside, send).await?, ask })
    }
}

#[async_trait::async_trait]
impl SharedAddresses for LinkAddresses {
    async fn hold(&self, address: IpAddr, lifetime: Duration) -> Result<(), NetworkError> {
        self.uplinks.hold(address, lifetime).await
    }

    async fn announce(&self, address: IpAddr) -> Result<(), NetworkError> {
        self.uplinks.announce(address).await
    }

    async fn release(&self, address: IpAddr) -> Result<(), NetworkError> {
        self.uplinks.release(address).await
    }

    async fn elsewhere(&self, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, NetworkError> {
        let mut found = Vec::new();
        for family in IpFamily::BOTH {
            let asked: Vec<IpAddr> = addresses.iter().copied().filter(|ip| IpFamily::of(*ip) == family).collect();
            let (Some(first), ask) = (asked.first().copied(), self.ask) else { continue };
            let link = self.uplinks.of(first).await?;
            let Some(mac) = link.mac else { continue };
            let frames: Vec<Vec<u8>> = asked
                .iter()
                .map(|ip| match ip {
                    IpAddr::V4(ip) => arp::question(mac, *ip).to_vec(),
                    IpAddr::V6(ip) => ndp::question(mac, *ip),
                })
                .collect();
            let listen = move || {
                let mut heard = Vec::new();
                let mut hear = |frame: &[u8]| {
                    let by =
                        arp::sender(frame, mac).map(IpAddr::V4).or_else(|| ndp::sender(frame, mac).map(IpAddr::V6));
                    heard.extend(by.filter(|ip| asked.contains(ip)));
                };
                ask(link.index, &frames, ANSWER, &mut hear).map(|()| heard)
            };
            found.extend(blocking("ask the link for addresses", listen).await?);
        }
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    async fn connections(&self, addresses: &[IpAddr]) -> Result<BoxStream<'static, Vec<Tracked>>, NetworkError> {
        let addresses = addresses.to_vec();
        blocking("follow the connections to load balancers", || connections::follow(addresses)).await
    }

    async fn forget(&self, addresses: &[IpAddr], led_to: &[IpNet]) -> Result<Vec<TcpConnection>, NetworkError> {
        let (addresses, led_to) = (addresses.to_vec(), led_to.to_vec());
        blocking("forget connections to load balancers", move || connections::forget(&addresses, &led_to)).await
    }

    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError> {
        tickle(connections).await
    }
}
