//! The rtnetlink requests for routes, including blackholes.

use crate::interface::{IpFamily, NetworkError};
use crate::links::conn::{RouteConn, dump, errno};
use ipnet::IpNet;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use std::net::IpAddr;

/// Protocol number of raftsman's routes (`proto 82` in `ip route`), used to find stale ones.
pub const PROTOCOL: RouteProtocol = RouteProtocol::Other(82);
/// Routing table for traffic sent by this host's pods.
pub const POD_ROUTE_TABLE: u8 = 82;
/// Higher than the metrics that network managers assign.
const BLACKHOLE_METRIC: u32 = 1 << 30;
/// Protocol of the blackholes that are added at boot. systemd-networkd may delete foreign routes of any other protocol
/// when it configures a link, and no agent runs yet that would restore them.
const BOOT_PROTOCOL: RouteProtocol = RouteProtocol::Kernel;

/// A route that raftsman manages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub destination: IpNet,
    pub gateway: Option<IpAddr>,
    /// Index of the output link. With 0, the kernel derives it from the gateway.
    pub link: u32,
    /// Preferred source address.
    pub source: Option<IpAddr>,
    /// Applies only to traffic from this host's pods, and lives in [`POD_ROUTE_TABLE`].
    pub pod_traffic_only: bool,
    /// The `onlink` flag: the gateway is directly reachable although no prefix covers it.
    pub on_link: bool,
}

impl RouteConn {
    /// Adds a route, replacing any to the same destination in its table.
    pub async fn replace_route(&self, route: &Route) -> Result<(), NetworkError> {
        let request = self.handle.route().replace(route_message(route));
        request.execute().await.map_err(|error| {
            let mut operation = format!("add route to {}", route.destination);
            if let Some(gateway) = route.gateway {
                operation.push_str(&format!(" via {gateway}"));
            }
            NetworkError::kernel(operation, error)
        })
    }

    /// Deletes a route. Succeeds if it does not exist.
    pub async fn delete_route(&self, route: &Route) -> Result<(), NetworkError> {
        match self.handle.route().del(route_message(route)).execute().await {
            Err(error) if errno(&error) != Some(libc::ESRCH) => {
                Err(NetworkError::kernel(format!("delete route to {}", route.destination), error))
            }
            _ => Ok(()),
        }
    }

    /// Lists raftsman's routes, except blackholes.
    pub async fn routes(&self) -> Result<Vec<Route>, NetworkError> {
        let tables = [RouteHeader::RT_TABLE_MAIN, POD_ROUTE_TABLE];
        self.routes_where(|header| {
            header.protocol == PROTOCOL && header.kind != RouteType::BlackHole && tables.contains(&header.table)
        })
        .await
    }

    /// Replaces raftsman's blackhole routes. Any other route to the same or a smaller range takes precedence.
    pub async fn set_blackholes(&self, ranges: &[IpNet]) -> Result<(), NetworkError> {
        let blackholes = self.route_messages(|header| header.kind == RouteType::BlackHole).await?;
        let ranges_of = |protocol: RouteProtocol| -> Vec<IpNet> {
            let messages = blackholes.iter().filter(|message| message.header.protocol == protocol);
            messages.filter_map(parse_route).map(|route| route.destination).collect()
        };

        let existing = ranges_of(PROTOCOL);
        let from_boot = ranges_of(BOOT_PROTOCOL);

        for range in ranges.iter().filter(|range| !existing.contains(range)) {
            let added = self.handle.route().replace(blackhole_message(*range, PROTOCOL)).execute().await;
            added.map_err(|error| NetworkError::kernel(format!("add a blackhole route for {range}"), error))?;
        }

        for range in existing.iter().filter(|range| !ranges.contains(range)) {
            self.delete_blackhole(*range, PROTOCOL).await?;
        }

        for range in from_boot {
            self.delete_blackhole(range, BOOT_PROTOCOL).await?;
        }

        Ok(())
    }

    /// Adds blackholes that last until [`Self::set_blackholes`]. Does nothing once raftsman manages this host's routes.
    pub async fn add_boot_blackholes(&self, ranges: &[IpNet]) -> Result<(), NetworkError> {
        if !self.routes_where(|header| header.protocol == PROTOCOL).await?.is_empty() {
            return Ok(());
        }

        for range in ranges {
            let added = self.handle.route().replace(blackhole_message(*range, BOOT_PROTOCOL)).execute().await;
            added.map_err(|error| NetworkError::kernel(format!("add a blackhole route for {range}"), error))?;
        }

        Ok(())
    }

    /// Leaves a blackhole with another metric, which is not raftsman's.
    async fn delete_blackhole(&self, range: IpNet, protocol: RouteProtocol) -> Result<(), NetworkError> {
        match self.handle.route().del(blackhole_message(range, protocol)).execute().await {
            Err(error) if errno(&error) != Some(libc::ESRCH) => {
                Err(NetworkError::kernel(format!("delete the blackhole route for {range}"), error))
            }
            _ => Ok(()),
        }
    }

    /// Lists the main table's routes that are not raftsman's, without cached ones such as path MTU exceptions.
    pub async fn foreign_routes(&self) -> Result<Vec<Route>, NetworkError> {
        self.routes_where(|header| {
            header.protocol != PROTOCOL
                && header.table == RouteHeader::RT_TABLE_MAIN
                && !header.flags.contains(RouteFlags::Cloned)
        })
        .await
    }

    async fn routes_where(&self, matches: impl Fn(&RouteHeader) -> bool) -> Result<Vec<Route>, NetworkError> {
        Ok(self.route_messages(matches).await?.iter().filter_map(parse_route).collect())
    }

    async fn route_messages(&self, matches: impl Fn(&RouteHeader) -> bool) -> Result<Vec<RouteMessage>, NetworkError> {
        let mut messages = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let all = dump(|| self.handle.route().dump().match_family(family).execute()).await;
            let all = all.map_err(|error| NetworkError::kernel("list routes", error))?;
            messages.extend(all.into_iter().filter(|message| matches(&message.header)));
        }

        Ok(messages)
    }
}

fn route_message(route: &Route) -> RouteMessage {
    let family = IpFamily::of_cidr(route.destination);

    let mut message = RouteMessage::default();
    message.header.address_family = match family {
        IpFamily::V4 => AddressFamily::Inet,
        IpFamily::V6 => AddressFamily::Inet6,
    };
    message.header.destination_prefix_length = route.destination.prefix_len();
    message.header.table = if route.pod_traffic_only { POD_ROUTE_TABLE } else { RouteHeader::RT_TABLE_MAIN };
    message.header.protocol = PROTOCOL;
    message.header.kind = RouteType::Unicast;
    // IPv6 routes have no scope.
    let direct = route.gateway.is_none() && family == IpFamily::V4;
    message.header.scope = if direct { RouteScope::Link } else { RouteScope::Universe };
    if route.on_link {
        message.header.flags |= RouteFlags::OnLink;
    }

    if route.destination.prefix_len() > 0 {
        message.attributes.push(RouteAttribute::Destination(route.destination.network().into()));
    }
    message.attributes.extend(route.gateway.map(|gateway| RouteAttribute::Gateway(gateway.into())));
    if route.link != 0 {
        message.attributes.push(RouteAttribute::Oif(route.link));
    }
    message.attributes.extend(route.source.map(|source| RouteAttribute::PrefSource(source.into())));

    message
}

fn blackhole_message(destination: IpNet, protocol: RouteProtocol) -> RouteMessage {
    let mut message = route_message(&Route { destination, ..Route::default() });
    message.header.protocol = protocol;
    message.header.kind = RouteType::BlackHole;
    message.header.scope = RouteScope::Universe;
    message.attributes.push(RouteAttribute::Priority(BLACKHOLE_METRIC));

    message
}

fn parse_route(message: &RouteMessage) -> Option<Route> {
    let family = if message.header.address_family == AddressFamily::Inet6 { IpFamily::V6 } else { IpFamily::V4 };
    let ip = |address: &RouteAddress| match address {
        RouteAddress::Inet(ip) => Some(IpAddr::V4(*ip)),
        RouteAddress::Inet6(ip) => Some(IpAddr::V6(*ip)),
        _ => None,
    };

    let mut destination = family.unspecified();
    let mut gateway = None;
    let mut link = 0;
    let mut source = None;
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(to) => destination = ip(to)?,
            RouteAttribute::Gateway(via) => gateway = ip(via),
            RouteAttribute::PrefSource(from) => source = ip(from),
            RouteAttribute::Oif(index) => link = *index,
            _ => {}
        }
    }

    let destination = IpNet::new(destination, message.header.destination_prefix_length).ok()?;
    let pod_traffic_only = message.header.table == POD_ROUTE_TABLE;
    let on_link = message.header.flags.contains(RouteFlags::OnLink);
    Some(Route { destination, gateway, link, source, pod_traffic_only, on_link })
}
