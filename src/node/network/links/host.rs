//! Host configuration: IP forwarding, the DNS address and the route to the service CIDR.

use crate::interface::{IpFamily, NetworkError};
use crate::links::conn::{Link, RouteConn, address_of};
use crate::links::namespace::Namespace;
use crate::links::routes::Route;
use crate::links::sysctl;
use crate::rules::FamilyConfig;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use std::net::IpAddr;

/// Enables forwarding and routes the service CIDRs. Returns the uplink: the interface with the node's primary address.
pub async fn configure(
    host: &RouteConn,
    namespace: &Namespace,
    configs: &[FamilyConfig],
) -> Result<Link, NetworkError> {
    let links = host.links().await?;
    let lo = links.iter().find(|l| l.name == "lo").ok_or(NetworkError::NoLoopback)?;
    host.set_up(lo.index, &lo.name).await?;

    let addresses = host.addresses().await?;
    ensure_resolver_address(host, lo, configs, &addresses).await?;

    let mut uplinks = Vec::new();
    for config in configs {
        let uplink_index = addresses.iter().find(|a| address_of(a) == Some(config.node_ip)).map(|a| a.header.index);
        let uplink = uplink_index
            .and_then(|index| links.iter().find(|l| l.index == index))
            .ok_or(NetworkError::NodeAddressNotAssigned(config.node_ip))?;

        let family = config.family;
        let name = uplink.name.clone();
        namespace.run(move || enable_forwarding(family, &name)).await?;

        // Service addresses are translated on output, but the kernel needs a route and a source address before that.
        let destination = config.service_cidr;
        let source = Some(config.node_ip);
        host.replace_route(&Route { destination, link: uplink.index, source, ..Route::default() }).await?;
        uplinks.push(uplink);
    }

    let federation = links.iter().find(|link| link.name == crate::federation::DEVICE).map(|link| link.index);
    for stale in host.routes().await?.into_iter().filter(|route| Some(route.link) != federation) {
        if is_service_route(&stale, configs) && !configs.iter().any(|config| config.service_cidr == stale.destination) {
            host.delete_route(&stale).await?;
        }
    }

    uplinks.first().map(|uplink| (*uplink).clone()).ok_or(NetworkError::NoUplink)
}

/// Sets the sysctls of the calling thread's namespace.
fn enable_forwarding(family: IpFamily, uplink: &str) -> Result<(), NetworkError> {
    match family {
        IpFamily::V4 => {
            sysctl::set("net/ipv4/ip_forward", "1")?;
            // Disable ICMP redirects. A node port client whose endpoint is on another node would get one, translated
            // back by NAT to say that this node's address is at that node, and would then fail.
            let redirects = ["all", uplink].map(|name| format!("net/ipv4/conf/{name}/send_redirects"));
            redirects.iter().try_for_each(|name| sysctl::set_best_effort(name, "0"))
        }
        IpFamily::V6 => {
            // A forwarding host ignores router advertisements unless `accept_ra` is 2, and would lose its default
            // route.
            let accept = format!("net/ipv6/conf/{uplink}/accept_ra");
            if sysctl::has_value(&accept, "1") {
                sysctl::set_best_effort(&accept, "2")?;
            }

            sysctl::set("net/ipv6/conf/all/forwarding", "1")
        }
    }
}

fn is_service_route(route: &Route, configs: &[FamilyConfig]) -> bool {
    let is_pod_route =
        route.pod_traffic_only || configs.iter().any(|config| config.cluster_cidr.contains(&route.destination));
    !is_pod_route && route.gateway.is_none() && route.destination.prefix_len() != route.destination.max_prefix_len()
}

/// Adds the DNS address to `lo` and removes earlier ones. It has host scope, so that it is not chosen as the source of
/// other traffic.
async fn ensure_resolver_address(
    host: &RouteConn,
    lo: &Link,
    configs: &[FamilyConfig],
    addresses: &[AddressMessage],
) -> Result<(), NetworkError> {
    let Some(resolver) = configs.iter().find_map(|config| config.resolver) else {
        return Ok(());
    };

    let mut exists = false;
    for message in addresses.iter().filter(|a| a.header.index == lo.index) {
        match address_of(message) {
            Some(ip) if ip == resolver => exists = true,
            Some(ip) if is_resolver_address(message, ip, configs) => host.delete_address(message.clone()).await?,
            _ => {}
        }
    }

    if exists {
        return Ok(());
    }
    // IPv6 addresses have no labels.
    host.add_address(lo.index, resolver, AddressScope::Host, resolver.is_ipv4().then_some(RESOLVER_ADDRESS_LABEL)).await
}

/// Marks the DNS address as raftsman's.
const RESOLVER_ADDRESS_LABEL: &str = "lo:raftsman";

fn is_resolver_address(message: &AddressMessage, ip: IpAddr, configs: &[FamilyConfig]) -> bool {
    let labelled = message
        .attributes
        .iter()
        .any(|a| matches!(a, AddressAttribute::Label(label) if label == RESOLVER_ADDRESS_LABEL));
    labelled || (ip.is_ipv6() && configs.iter().any(|config| config.service_cidr.contains(&ip)))
}

/// Removes the routes and the DNS address.
pub async fn teardown(host: &RouteConn, configs: &[FamilyConfig]) -> Result<(), NetworkError> {
    let mut errors = Vec::new();
    errors.extend(host.set_blackholes(&[]).await.err());
    for route in host.routes().await? {
        errors.extend(host.delete_route(&route).await.err());
    }

    let links = host.links().await?;
    let lo = links.iter().find(|l| l.name == "lo").map(|l| l.index);
    for message in host.addresses().await?.into_iter().filter(|a| Some(a.header.index) == lo) {
        if address_of(&message).is_some_and(|ip| is_resolver_address(&message, ip, configs)) {
            errors.extend(host.delete_address(message).await.err());
        }
    }

    NetworkError::combine("teardown of routes and addresses", errors)
}
