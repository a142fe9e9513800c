//! Virtual IPs (VIPs) that move between hosts: the control plane VIP and load balancer IPs. They are added to the
//! interfaces that have the host's own addresses.

mod arp;
mod checksum;
mod connections;
mod ndp;
mod plan;
mod reset_filter;
mod tickle;
mod uplinks;

use crate::interface::{
    ConnectionEvent, IpFamily, KernelError, NetworkError, SendFrame, SharedAddresses, TcpConnection, VirtualAddress,
};
use futures::stream::BoxStream;
use ipnet::IpNet;
use parking_lot::Mutex;
use reset_filter::ResetFilter;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use uplinks::Uplinks;

pub(crate) use reset_filter::TABLE_PREFIX;

/// The state machine that decides when a VIP is held, announced and released.
pub mod announcer {
    pub use super::plan::{ADDRESS_TTL, Announcer, CONFIRMATION_TTL, Ownership, RENEW_INTERVAL, VipAction};
}

/// How long to wait for replies to an ARP or NDP probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);

/// Runs a kernel request on a blocking thread.
async fn blocking<T: Send + 'static, E: Into<KernelError> + Send + 'static>(
    operation: &str,
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, NetworkError> {
    let result = tokio::task::spawn_blocking(work).await.map_err(|error| NetworkError::kernel(operation, error))?;
    result.map_err(|error| NetworkError::kernel(operation, error))
}

async fn tickle(connections: Vec<TcpConnection>) -> Result<(), NetworkError> {
    tickle::tickle(connections).await.map_err(|error| NetworkError::kernel("send tickle ACKs to clients", error))
}

/// The control plane VIP, on a link of this process's network namespace.
pub struct ControlPlaneVip {
    address: IpAddr,
    uplinks: Uplinks,
    /// Installed while the address is held. `None`: the kernel has no netfilter netlink.
    reset_filter: Option<Arc<Mutex<ResetFilter>>>,
}

impl ControlPlaneVip {
    /// `server` is the VIP with the API port. It will be added to the interface that has `host_ip`. Changes nothing
    /// yet.
    ///
    /// # Errors
    /// `Invalid` for IPv6, which is not supported yet; `Kernel` if rtnetlink cannot be opened.
    pub async fn new(server: SocketAddr, host_ip: IpAddr, send: SendFrame) -> Result<Self, NetworkError> {
        let address = server.ip();
        for (what, ip) in [("the address", address), ("this host's address", host_ip)] {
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

        Ok(Self { address, uplinks: Uplinks::new(vec![host_ip], send).await?, reset_filter })
    }
}

#[async_trait::async_trait]
impl VirtualAddress for ControlPlaneVip {
    async fn hold(&self, lifetime: Duration) -> Result<(), NetworkError> {
        self.uplinks.hold(self.address, lifetime).await?;
        let Some(filter) = self.reset_filter.clone() else { return Ok(()) };
        let ensured = tokio::task::spawn_blocking(move || filter.lock().ensure()).await;
        ensured.map_err(|error| NetworkError::kernel("install the nftables rule of the virtual address", error))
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

/// Load balancer IPs on the links of this process's network namespace. Each goes on the interface with the host's
/// address of the same family.
pub struct LoadBalancerVips {
    uplinks: Uplinks,
}

impl LoadBalancerVips {
    /// Changes nothing yet.
    ///
    /// # Errors
    /// `Kernel` if rtnetlink cannot be opened.
    pub async fn new(host_ips: Vec<IpAddr>) -> Result<Self, NetworkError> {
        Ok(Self { uplinks: Uplinks::new(host_ips, raftsman_sys::send_frame).await? })
    }
}

#[async_trait::async_trait]
impl SharedAddresses for LoadBalancerVips {
    async fn hold(&self, address: IpAddr, lifetime: Duration) -> Result<(), NetworkError> {
        self.uplinks.hold(address, lifetime).await
    }

    async fn announce(&self, address: IpAddr) -> Result<(), NetworkError> {
        self.uplinks.announce(address).await
    }

    async fn release(&self, address: IpAddr) -> Result<(), NetworkError> {
        self.uplinks.release(address).await
    }

    async fn find_conflicts(&self, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, NetworkError> {
        let mut in_use = Vec::new();
        for family in IpFamily::BOTH {
            let probed: Vec<IpAddr> = addresses.iter().copied().filter(|ip| IpFamily::of(*ip) == family).collect();
            let Some(&first) = probed.first() else { continue };
            let link = self.uplinks.uplink_for(first).await?;
            let Some(mac) = link.mac else { continue };

            let frames: Vec<Vec<u8>> = probed
                .iter()
                .map(|ip| match ip {
                    IpAddr::V4(ip) => arp::probe(mac, *ip).to_vec(),
                    IpAddr::V6(ip) => ndp::probe(mac, *ip),
                })
                .collect();

            let listen = move || {
                let mut conflicts = Vec::new();
                let mut on_frame = |frame: &[u8]| {
                    let claimed = arp::claimed_address(frame, mac)
                        .map(IpAddr::V4)
                        .or_else(|| ndp::claimed_address(frame, mac).map(IpAddr::V6));
                    conflicts.extend(claimed.filter(|ip| probed.contains(ip)));
                };
                raftsman_sys::exchange_frames(link.index, &frames, PROBE_TIMEOUT, &mut on_frame).map(|()| conflicts)
            };
            in_use.extend(blocking("probe the link for address conflicts", listen).await?);
        }

        in_use.sort_unstable();
        in_use.dedup();
        Ok(in_use)
    }

    async fn connections(
        &self,
        addresses: &[IpAddr],
    ) -> Result<BoxStream<'static, Vec<ConnectionEvent>>, NetworkError> {
        let addresses = addresses.to_vec();
        blocking("watch the connections to load balancers", || connections::watch(addresses)).await
    }

    async fn flush_connections(
        &self,
        addresses: &[IpAddr],
        backend_cidrs: &[IpNet],
    ) -> Result<Vec<TcpConnection>, NetworkError> {
        let addresses = addresses.to_vec();
        let backend_cidrs = backend_cidrs.to_vec();
        blocking("flush connections to load balancers", move || connections::flush(&addresses, &backend_cidrs)).await
    }

    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError> {
        tickle(connections).await
    }
}
