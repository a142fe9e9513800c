//! The cluster's bridge, and a veth pair from it into each host's namespace.

use crate::net::namespace::enter;
use crate::plan::{LocalCluster, LocalHost};
use futures::{Stream, TryStreamExt};
use ipnet::IpNet;
use raftsman_util::error::error_chain;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::AddressFlags;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use rtnetlink::{AddressMessageBuilder, Handle, LinkBridge, LinkUnspec, RouteMessageBuilder};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The name of the host's end of the veth pair.
const HOST_INTERFACE: &str = "eth0";
/// Prefix length of the bridge's IPv6 range.
const IPV6_PREFIX_LEN: u8 = 64;
const DUMP_ATTEMPTS: u32 = 50;
const DUMP_RETRY_DELAY: Duration = Duration::from_millis(20);

/// A failed netlink operation.
#[derive(Debug, thiserror::Error)]
#[error("{operation}: {source}")]
pub struct LinksError {
    operation: String,
    source: LinkFailure,
}

#[derive(Debug, thiserror::Error)]
enum LinkFailure {
    /// The socket failed, or the kernel rejected the request.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Netlink(Box<rtnetlink::Error>),
    #[error("{}: {source}", .path.display())]
    OpenNamespace { path: PathBuf, source: io::Error },
    #[error("{}", error_chain(.0.as_ref()))]
    EnterNamespace(anyhow::Error),
    #[error("not found")]
    NotFound,
    #[error("not found; try `raftsman up`")]
    NotStarted,
    #[error("not found after creation")]
    NotCreated,
    #[error("not found after configuration")]
    Vanished,
}

fn failed(operation: String) -> impl FnOnce(rtnetlink::Error) -> LinksError {
    move |error| {
        let source = match error {
            rtnetlink::Error::NetlinkError(message) => LinkFailure::Io(message.to_io()),
            other => LinkFailure::Netlink(Box::new(other)),
        };

        LinksError { operation, source }
    }
}

fn is_errno(error: &rtnetlink::Error, errno: i32) -> bool {
    matches!(error, rtnetlink::Error::NetlinkError(message) if message.to_io().raw_os_error() == Some(errno))
}

/// Collects a dump. Repeats one that a concurrent change has interrupted, for example another cluster's start, because it
/// may lack entries.
async fn collect_dump<T, S>(start: impl Fn() -> S) -> Result<Vec<T>, rtnetlink::Error>
where
    S: Stream<Item = Result<T, rtnetlink::Error>>,
{
    for _ in 1..DUMP_ATTEMPTS {
        match start().try_collect().await {
            Err(rtnetlink::Error::IncompleteDump) => {}
            result => return result,
        }
        tokio::time::sleep(DUMP_RETRY_DELAY).await;
    }

    start().try_collect().await
}

/// A locally administered MAC address derived from the IP address, so that a recreated host matches its neighbours' ARP
/// caches.
fn mac(ip: Ipv4Addr) -> Vec<u8> {
    [0x02, 0x52].into_iter().chain(ip.octets()).collect()
}

/// A netlink connection in one namespace.
pub struct Links {
    handle: Handle,
    task: tokio::task::AbortHandle,
}

impl Drop for Links {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Links {
    /// Connects in the current namespace.
    pub fn new() -> Result<Self, LinksError> {
        let socket = |error: io::Error| LinksError { operation: "netlink".to_owned(), source: error.into() };
        let (connection, handle, _) = rtnetlink::new_connection().map_err(socket)?;
        Ok(Self { handle, task: tokio::spawn(connection).abort_handle() })
    }

    /// Connects in a pinned namespace. A thread enters it to open the socket, which stays bound to that namespace.
    pub async fn in_namespace(namespace: &Path) -> Result<Self, LinksError> {
        let path = namespace.to_owned();
        let operation = format!("netlink in {}", namespace.display());
        let link_error = |source: LinkFailure| LinksError { operation: operation.clone(), source };

        let runtime = tokio::runtime::Handle::current();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            let _entered = runtime.enter();
            let opened = enter(&path)
                .map_err(LinkFailure::EnterNamespace)
                .and_then(|()| rtnetlink::new_connection().map_err(LinkFailure::Io));
            // The receiver may have been dropped.
            let _ = sender.send(opened);
        });

        let opened = receiver.await.map_err(|error| link_error(io::Error::other(error).into()))?;
        let (connection, handle, _) = opened.map_err(link_error)?;
        Ok(Self { handle, task: tokio::spawn(connection).abort_handle() })
    }

    /// The destinations of this machine's routes.
    pub async fn used_ranges(&self) -> Result<Vec<IpNet>, LinksError> {
        let destination = |route: &RouteMessage| {
            let to = route.attributes.iter().find_map(|attribute| match attribute {
                RouteAttribute::Destination(RouteAddress::Inet(ip)) => Some(IpAddr::V4(*ip)),
                RouteAttribute::Destination(RouteAddress::Inet6(ip)) => Some(IpAddr::V6(*ip)),
                _ => None,
            })?;
            IpNet::new(to, route.header.destination_prefix_length).ok()
        };

        let mut used = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let routes = collect_dump(|| self.handle.route().dump().match_family(family).execute()).await;
            used.extend(routes.map_err(failed("list routes".to_owned()))?.iter().filter_map(destination));
        }

        Ok(used)
    }

    async fn find(&self, name: &str) -> Result<Option<LinkMessage>, LinksError> {
        match self.handle.link().dump().match_name(name).execute().try_next().await {
            Ok(link) => Ok(link),
            Err(error) if is_errno(&error, libc::ENODEV) => Ok(None),
            Err(error) => Err(failed(format!("look up interface {name}"))(error)),
        }
    }

    async fn set(&self, message: LinkMessage, operation: String) -> Result<(), LinksError> {
        self.handle.link().set(message).execute().await.map_err(failed(operation))
    }

    async fn add_ipv4(&self, index: u32, name: &str, ip: Ipv4Addr, prefix_len: u8) -> Result<(), LinksError> {
        let request = self.handle.address().replace_ip(index, IpAddr::V4(ip), prefix_len);
        request.execute().await.map_err(failed(format!("add to interface {name} the address {ip}/{prefix_len}")))
    }

    /// Adds an IPv6 address without duplicate address detection: nothing else assigns addresses on the bridge.
    async fn add_ipv6(&self, index: u32, name: &str, ip: Option<Ipv6Addr>) -> Result<(), LinksError> {
        let Some(ip) = ip else { return Ok(()) };

        let address = AddressMessageBuilder::<Ipv6Addr>::new().ifindex(index).address(ip, IPV6_PREFIX_LEN);
        let request = self.handle.address().replace(address.flags(AddressFlags::NoDad).build());
        request.execute().await.map_err(failed(format!("add to interface {name} the address {ip}/{IPV6_PREFIX_LEN}")))
    }

    /// Ensures that the bridge exists, is up and has the machine's addresses. Returns its index.
    pub async fn ensure_bridge(&self, cluster: &LocalCluster) -> Result<u32, LinksError> {
        let name = cluster.bridge_name();
        if self.find(&name).await?.is_none() {
            // Set a fixed MAC address. Otherwise it would change with the ports, and hosts would keep sending to the
            // old one.
            let message = LinkBridge::new(&name).address(mac(cluster.gateway())).build();
            let request = self.handle.link().add(message);
            request.execute().await.map_err(failed(format!("create bridge {name}")))?;
        }

        let index = self.find(&name).await?.map(|link| link.header.index).ok_or_else(|| LinksError {
            operation: format!("create bridge {name}"),
            source: LinkFailure::NotCreated,
        })?;

        self.set(LinkUnspec::new_with_ifindex(index).up().build(), format!("bring up bridge {name}")).await?;
        self.add_ipv4(index, &name, cluster.gateway(), cluster.subnet.prefix_len()).await?;
        self.add_ipv6(index, &name, cluster.ipv6_for(cluster.gateway())).await?;

        Ok(index)
    }

    /// Ensures that the host's veth pair exists, is configured and is attached to the bridge. A disconnected host stays
    /// disconnected.
    pub async fn ensure_host(
        &self,
        cluster: &LocalCluster,
        host: &LocalHost,
        namespace: &Path,
        bridge: u32,
    ) -> Result<(), LinksError> {
        let inside = Self::in_namespace(namespace).await?;
        let outer = cluster.link_name(host);

        let mut created = false;
        let existing = self.find(&outer).await?;
        if existing.is_none() || inside.find(HOST_INTERFACE).await?.is_none() {
            if let Some(stale) = existing {
                self.delete(stale.header.index, &outer).await?;
            }
            self.create_veth(&outer, namespace, host.address).await?;
            created = true;
        }

        let Some(link) = self.find(&outer).await? else {
            return Err(LinksError { operation: format!("create interface {outer}"), source: LinkFailure::NotCreated });
        };
        let mut message = LinkUnspec::new_with_ifindex(link.header.index).controller(bridge);
        if created {
            message = message.up();
        }
        self.set(message.build(), format!("attach interface {outer} to the bridge")).await?;

        inside.configure(host.address, cluster.subnet.prefix_len(), cluster.gateway()).await?;
        let Some(link) = inside.find(HOST_INTERFACE).await? else {
            return Err(LinksError { operation: format!("interface {HOST_INTERFACE}"), source: LinkFailure::Vanished });
        };
        inside.add_ipv6(link.header.index, HOST_INTERFACE, cluster.ipv6_for(host.address)).await
    }

    async fn create_veth(&self, outer: &str, namespace: &Path, ip: Ipv4Addr) -> Result<(), LinksError> {
        let operation = format!("create interface {outer}");
        let file = File::open(namespace).map_err(|source| LinksError {
            operation: operation.clone(),
            source: LinkFailure::OpenNamespace { path: namespace.to_owned(), source },
        })?;

        let mut peer = LinkMessage::default();
        peer.attributes.push(LinkAttribute::IfName(HOST_INTERFACE.to_owned()));
        peer.attributes.push(LinkAttribute::NetNsFd(file.as_raw_fd()));
        peer.attributes.push(LinkAttribute::Address(mac(ip)));

        let mut link = LinkMessage::default();
        link.attributes.push(LinkAttribute::IfName(outer.to_owned()));
        link.attributes.push(LinkAttribute::LinkInfo(vec![
            LinkInfo::Kind(InfoKind::Veth),
            LinkInfo::Data(InfoData::Veth(vec![InfoVeth::Peer(peer)])),
        ]));

        self.handle.link().add(link).execute().await.map_err(failed(operation))
    }

    /// Configures loopback, address and default route inside a host's namespace.
    async fn configure(&self, ip: Ipv4Addr, prefix_len: u8, gateway: Ipv4Addr) -> Result<(), LinksError> {
        for name in ["lo", HOST_INTERFACE] {
            let Some(link) = self.find(name).await? else {
                return Err(LinksError { operation: format!("interface {name}"), source: LinkFailure::NotFound });
            };
            let index = link.header.index;
            self.set(LinkUnspec::new_with_ifindex(index).up().build(), format!("bring up interface {name}")).await?;
            if name == HOST_INTERFACE {
                self.add_ipv4(index, name, ip, prefix_len).await?;
            }
        }

        let route = RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(gateway).build();
        let request = self.handle.route().replace(route);
        request.execute().await.map_err(failed(format!("add default route via {gateway}")))
    }

    /// Sets the host's bridge port up or down. While it is down, all packets are dropped without a reset.
    pub async fn set_connected(&self, name: &str, connected: bool) -> Result<(), LinksError> {
        let Some(link) = self.find(name).await? else {
            return Err(LinksError { operation: format!("interface {name}"), source: LinkFailure::NotStarted });
        };
        let message = LinkUnspec::new_with_ifindex(link.header.index);
        let message = if connected { message.up() } else { message.down() };
        let state = if connected { "up" } else { "down" };
        self.set(message.build(), format!("bring interface {name} {state}")).await
    }

    /// Whether the interface exists and is down, which means that the host is disconnected.
    pub async fn is_cut(&self, name: &str) -> Result<bool, LinksError> {
        Ok(self.find(name).await?.is_some_and(|link| !link.header.flags.contains(LinkFlags::Up)))
    }

    pub async fn exists(&self, name: &str) -> Result<bool, LinksError> {
        Ok(self.find(name).await?.is_some())
    }

    /// Removes an interface; returns whether it existed.
    pub async fn remove(&self, name: &str) -> Result<bool, LinksError> {
        let Some(link) = self.find(name).await? else {
            return Ok(false);
        };
        self.delete(link.header.index, name).await?;
        Ok(true)
    }

    /// The names of all interfaces with this prefix.
    pub async fn names(&self, prefix: &str) -> Result<Vec<String>, LinksError> {
        let all = collect_dump(|| self.handle.link().dump().execute()).await;
        let all = all.map_err(failed("list interfaces".to_owned()))?;

        let name = |link: LinkMessage| {
            link.attributes.into_iter().find_map(|attribute| match attribute {
                LinkAttribute::IfName(name) => Some(name),
                _ => None,
            })
        };
        Ok(all.into_iter().filter_map(name).filter(|name| name.starts_with(prefix)).collect())
    }

    async fn delete(&self, index: u32, name: &str) -> Result<(), LinksError> {
        match self.handle.link().del_ifindex(index).execute().await {
            Err(error) if !is_errno(&error, libc::ENODEV) => Err(failed(format!("remove interface {name}"))(error)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use std::cell::Cell;

    async fn dump_with_interruptions(interruptions: u32) -> Result<Vec<u32>, rtnetlink::Error> {
        let attempts = Cell::new(0);

        collect_dump(|| {
            attempts.update(|count| count + 1);
            let last = if attempts.get() > interruptions { Ok(2) } else { Err(rtnetlink::Error::IncompleteDump) };
            stream::iter([Ok(1), last])
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn an_interrupted_dump_is_repeated_and_never_returned() {
        assert_eq!(dump_with_interruptions(DUMP_ATTEMPTS - 1).await.unwrap(), [1, 2]);
        assert!(matches!(dump_with_interruptions(DUMP_ATTEMPTS).await, Err(rtnetlink::Error::IncompleteDump)));
    }
}
