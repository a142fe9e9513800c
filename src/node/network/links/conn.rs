//! An rtnetlink connection to one network namespace, with the requests for links and addresses.

use crate::interface::{IpFamily, NetworkError};
use crate::links::namespace::Namespace;
use futures::{Stream, TryStreamExt};
use netlink_sys::AsyncSocket as _;
use raftsman_util::task;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope};
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage, State};
use rtnetlink::proto::NetlinkProtoError;
use rtnetlink::{AddressMessageBuilder, Handle, LinkUnspec, NeighbourMessageBuilder};
use std::net::IpAddr;
use std::time::Duration;

/// Attempts at a dump that concurrent changes keep interrupting.
const MAX_DUMP_ATTEMPTS: u32 = 20;
/// Multiplied by the number of attempts so far.
const DUMP_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The link attributes that raftsman uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub name: String,
    pub alias: Option<String>,
    /// The peer's index, for a veth.
    pub peer: Option<u32>,
    pub mtu: u32,
    /// The operational state is up.
    pub operational: bool,
}

/// An rtnetlink connection, closed on drop.
pub struct RouteConn {
    /// For one-off requests.
    pub handle: Handle,
    port: u32,
    /// Its error also fails the pending requests, whose callers report it.
    task: tokio::task::JoinHandle<Result<(), NetlinkProtoError>>,
}

impl Drop for RouteConn {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl RouteConn {
    /// Opens a connection in a namespace.
    pub async fn open(namespace: &Namespace) -> Result<Self, NetworkError> {
        let failed = |error: std::io::Error| NetworkError::kernel("open a route netlink socket", error);

        let (connection, handle, _) = namespace.run(move || rtnetlink::new_connection().map_err(failed)).await?;
        let port = connection.socket_ref().socket_ref().bind_auto().map_err(failed)?.port_number();

        Ok(Self { handle, port, task: task::spawn(connection) })
    }

    /// The netlink port ID, which notifications of this connection's changes carry.
    pub fn port(&self) -> u32 {
        self.port
    }

    pub async fn links(&self) -> Result<Vec<Link>, NetworkError> {
        let all = dump(|| self.handle.link().dump().execute()).await;
        let all = all.map_err(|error| NetworkError::kernel("list links", error))?;
        Ok(all.into_iter().map(parse_link).collect())
    }

    pub async fn link(&self, name: &str) -> Result<Option<Link>, NetworkError> {
        let mut links = self.handle.link().dump().match_name(name).execute();
        match links.try_next().await {
            Ok(message) => Ok(message.map(parse_link)),
            Err(error) if errno(&error) == Some(libc::ENODEV) => Ok(None),
            Err(error) => Err(NetworkError::kernel(format!("look for interface {name}"), error)),
        }
    }

    pub async fn set_up(&self, index: u32, name: &str) -> Result<(), NetworkError> {
        let message = LinkUnspec::new_with_ifindex(index).up().build();
        self.handle
            .link()
            .set(message)
            .execute()
            .await
            .map_err(|error| NetworkError::kernel(format!("bring up interface {name}"), error))
    }

    pub async fn set_mtu(&self, index: u32, name: &str, mtu: u32) -> Result<(), NetworkError> {
        let message = LinkUnspec::new_with_ifindex(index).mtu(mtu).build();
        let set = self.handle.link().set(message).execute().await;
        set.map_err(|error| NetworkError::kernel(format!("set the MTU of interface {name} to {mtu}"), error))
    }

    /// Sets the link's alias, which records its purpose.
    pub async fn set_alias(&self, index: u32, name: &str, alias: &str) -> Result<(), NetworkError> {
        let alias = LinkAttribute::IfAlias(alias.to_owned());
        let message = LinkUnspec::new_with_ifindex(index).append_attribute(alias).build();
        let set = self.handle.link().set(message).execute().await;
        set.map_err(|error| NetworkError::kernel(format!("set the alias of interface {name}"), error))
    }

    /// Deletes a link. Succeeds if it does not exist.
    pub async fn delete_link(&self, index: u32, name: &str) -> Result<(), NetworkError> {
        match self.handle.link().del_ifindex(index).execute().await {
            Err(error) if errno(&error) != Some(libc::ENODEV) => {
                Err(NetworkError::kernel(format!("delete interface {name}"), error))
            }
            _ => Ok(()),
        }
    }

    /// Lists the addresses of all links.
    pub async fn addresses(&self) -> Result<Vec<AddressMessage>, NetworkError> {
        let all = dump(|| self.handle.address().dump().execute()).await;
        all.map_err(|error| NetworkError::kernel("list addresses", error))
    }

    /// Adds a single-host address (/32 or /128) to a link.
    pub async fn add_address(
        &self,
        index: u32,
        ip: IpAddr,
        scope: AddressScope,
        label: Option<&str>,
    ) -> Result<(), NetworkError> {
        let mut message = host_address(index, ip, scope).build();
        message.attributes.extend(label.map(|label| AddressAttribute::Label(label.to_owned())));

        let added = self.handle.address().replace(message).execute().await;
        added.map_err(|error| NetworkError::kernel(format!("add address {ip} to interface {index}"), error))
    }

    /// Adds or renews a single-host address that expires after `lifetime` (whole seconds).
    pub async fn hold_address(
        &self,
        index: u32,
        ip: IpAddr,
        scope: AddressScope,
        lifetime: Duration,
    ) -> Result<(), NetworkError> {
        let valid = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
        // The host never picks an IPv6 address without a preferred lifetime as a source (RFC 6724, rule 3).
        let preferred = if ip.is_ipv6() { 0 } else { valid };
        let message = host_address(index, ip, scope).lifetimes(preferred, valid).build();

        let held = self.handle.address().replace(message).execute().await;
        held.map_err(|error| NetworkError::kernel(format!("hold address {ip} on interface {index}"), error))
    }

    /// Deletes an address. Succeeds if it does not exist.
    pub async fn delete_address(&self, message: AddressMessage) -> Result<(), NetworkError> {
        let operation = format!("delete address {:?} of interface {}", address_of(&message), message.header.index);
        match self.handle.address().del(message).execute().await {
            Err(error) if errno(&error) != Some(libc::EADDRNOTAVAIL) => Err(NetworkError::kernel(operation, error)),
            _ => Ok(()),
        }
    }

    /// Adds a permanent neighbour entry.
    pub async fn add_neighbour(&self, index: u32, ip: IpAddr, mac: &[u8; 6]) -> Result<(), NetworkError> {
        let message = NeighbourMessageBuilder::new().ifindex(index).destination(ip).link_layer_address(mac).build();
        let request = self.handle.neighbour().replace(message);
        request
            .execute()
            .await
            .map_err(|error| NetworkError::kernel(format!("add neighbour {ip} of interface {index}"), error))
    }
}

/// Collects the dump that `request` starts, and repeats it while concurrent changes make it inconsistent. That is common
/// while pods start or stop.
pub async fn dump<T, S>(request: impl Fn() -> S) -> Result<Vec<T>, rtnetlink::Error>
where
    S: Stream<Item = Result<T, rtnetlink::Error>>,
{
    // A socket is busy until the rest of an interrupted dump has been read.
    let is_transient = |error: &rtnetlink::Error| {
        matches!(error, rtnetlink::Error::IncompleteDump) || errno(error) == Some(libc::EBUSY)
    };

    for attempt in 1..MAX_DUMP_ATTEMPTS {
        match collect_decodable(request()).await {
            Err(error) if is_transient(&error) => {}
            result => return result,
        }
        tokio::time::sleep(DUMP_RETRY_DELAY * attempt).await;
    }

    collect_decodable(request()).await
}

/// Skips entries that cannot be decoded, such as an interface whose alias is not UTF-8. They belong to other software, which
/// must not be able to stop the node's networking.
async fn collect_decodable<T>(
    responses: impl Stream<Item = Result<T, rtnetlink::Error>>,
) -> Result<Vec<T>, rtnetlink::Error> {
    let mut responses = std::pin::pin!(responses);
    let mut entries = Vec::new();

    loop {
        match responses.try_next().await {
            Ok(Some(entry)) => entries.push(entry),
            Ok(None) => return Ok(entries),
            // Lower types are control messages, which may carry the dump's error.
            Err(rtnetlink::Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage { header, error, .. }))
                if i32::from(header.message_type) >= libc::NLMSG_MIN_TYPE =>
            {
                tracing::debug!(%error, "skipping an undecodable entry of a netlink dump");
            }
            Err(error) => return Err(error),
        }
    }
}

/// A single-host address (/32 or /128).
fn host_address(index: u32, ip: IpAddr, scope: AddressScope) -> AddressMessageBuilder<IpAddr> {
    let mut address =
        AddressMessageBuilder::<IpAddr>::new().ifindex(index).address(ip, IpFamily::of(ip).bits()).scope(scope);
    if ip.is_ipv6() {
        // The address is unique, so skip duplicate address detection and use it immediately.
        address.get_mut().header.flags |= AddressHeaderFlags::NoDad;
    }

    address
}

/// Returns the local IP address in an address message.
pub fn address_of(message: &AddressMessage) -> Option<IpAddr> {
    let find = |pick: fn(&AddressAttribute) -> Option<IpAddr>| message.attributes.iter().find_map(pick);
    let local = find(|a| if let AddressAttribute::Local(ip) = a { Some(*ip) } else { None });
    local.or_else(|| find(|a| if let AddressAttribute::Address(ip) = a { Some(*ip) } else { None }))
}

/// The kernel's errno.
pub fn errno(error: &rtnetlink::Error) -> Option<i32> {
    match error {
        rtnetlink::Error::NetlinkError(message) => Some(message.code.saturating_neg()),
        _ => None,
    }
}

fn parse_link(message: LinkMessage) -> Link {
    let index = message.header.index;
    let mut link = Link { index, name: String::new(), alias: None, peer: None, mtu: 1500, operational: false };

    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::IfAlias(alias) => link.alias = Some(alias),
            LinkAttribute::Link(peer) => link.peer = Some(peer),
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::OperState(state) => link.operational = state == State::Up,
            _ => {}
        }
    }

    link
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use rtnetlink::packet_core::NetlinkHeader;
    use std::cell::Cell;

    fn malformed(message_type: u16) -> Result<u32, rtnetlink::Error> {
        let mut header = NetlinkHeader::default();
        header.message_type = message_type;
        let source = netlink_sys::SocketAddr::new(0, 0);

        Err(rtnetlink::Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage {
            header,
            source,
            error: "invalid".into(),
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn an_interrupted_dump_is_repeated_but_not_forever() {
        let attempts = Cell::new(0);
        let interrupted_twice = || {
            attempts.update(|count| count + 1);
            let last = if attempts.get() <= 2 { Err(rtnetlink::Error::IncompleteDump) } else { Ok(0) };
            stream::iter([Ok(attempts.get()), last])
        };
        assert_eq!(dump(interrupted_twice).await.unwrap(), [3, 0]);

        let always_interrupted = || stream::iter([Ok(1), Err(rtnetlink::Error::IncompleteDump)]);
        assert!(matches!(dump(always_interrupted).await, Err(rtnetlink::Error::IncompleteDump)));
    }

    #[tokio::test]
    async fn a_dump_skips_undecodable_entries_but_no_errors() {
        assert_eq!(dump(|| stream::iter([Ok(1), malformed(libc::RTM_NEWLINK), Ok(2)])).await.unwrap(), [1, 2]);
        assert!(dump(|| stream::iter([Ok(1), malformed(libc::NLMSG_ERROR as u16)])).await.is_err());
    }
}
