//! Finds and removes what a stopped host has left in the calling process's network namespace.
//!
//! Everything is recognized in the kernel by its exact name, protocol number or comment, so no saved state is needed.
//! Local clusters use similar names (`raftsman-NAME`, `NAME-br`) in the same namespace and are not matched.

use crate::announcer::ADDRESS_TTL;
use crate::interface::{IpFamily, NetworkError};
use crate::links::backends::device_name;
use crate::links::pods::is_host_veth;
use crate::links::{Link, Namespace, RouteConn, address_of, host, routing_rules};
use crate::linux::LinuxConfig;
use crate::nft::{Attrs, Family, NftError, NftSocket, Op, attribute, parse_comment};
use raftsman_config::BackendName;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use std::net::IpAddr;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETRULE`.
const GET_RULES: u16 = (10 << 8) | 7;
/// The iptables filter table.
const FILTER: &str = "filter";
/// Starts the comment of every rule that a node adds to that table.
const RULE_TAG_PREFIX: &str = "raftsman: ";

/// The network state of one host. A master and a node may be separate hosts in one namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostNetwork {
    pub is_master: bool,
    pub is_node: bool,
    /// The control plane's virtual IP.
    pub vip: Option<IpAddr>,
    /// The address of the cluster's DNS.
    pub dns_ip: Option<IpAddr>,
}

impl HostNetwork {
    /// Describes what [`HostNetwork::remove`] would remove, one line per kind.
    ///
    /// # Errors
    /// The kernel rejects a request.
    pub async fn describe(&self) -> Result<Vec<String>, NetworkError> {
        let conn = RouteConn::open(&Namespace::new(None)).await?;
        let mut lines = Vec::new();
        if self.is_node {
            let links = own_links(&conn).await?.len();
            let routes = conn.routes().await?.len();
            lines.extend((links > 0).then(|| format!("network interfaces of pods and tunnels: {links}")));
            lines.extend((routes > 0).then(|| format!("routes with protocol 82, and their routing rules: {routes}")));
        }

        let addresses = self.addresses(&conn).await?;
        lines.extend(addresses.iter().filter_map(address_of).map(|ip| format!("address {ip}")));

        // A kernel without nf_tables has no rules either.
        let Some(mut socket) = open_nftables() else { return Ok(lines) };
        for (family, name) in [(Family::Ip, "ip"), (Family::Ip6, "ip6")] {
            for table in self.tables() {
                if socket.has_table(family, &table).map_err(nft_error)? {
                    lines.push(format!("nftables table {name} {table}"));
                }
            }
            let rules = self.firewall_rules(&mut socket, family).map_err(nft_error)?.len();
            lines.extend((rules > 0).then(|| format!("raftsman's rules in table {name} {FILTER}: {rules}")));
        }

        Ok(lines)
    }

    /// Removes the state. Continues after errors and returns them.
    pub async fn remove(&self) -> Vec<NetworkError> {
        let mut errors = match RouteConn::open(&Namespace::new(None)).await {
            Ok(conn) => self.remove_links_and_routes(&conn).await,
            Err(error) => vec![error],
        };
        let Some(mut socket) = open_nftables() else { return errors };
        for family in IpFamily::BOTH.map(Family::from) {
            let revoked = self.firewall_rules(&mut socket, family).and_then(|ops| socket.commit(family, FILTER, &ops));
            errors.extend(revoked.err().map(nft_error));
            errors.extend(self.tables().iter().filter_map(|table| delete_table(&mut socket, family, table).err()));
        }
        errors
    }

    async fn remove_links_and_routes(&self, conn: &RouteConn) -> Vec<NetworkError> {
        let mut errors = Vec::new();
        for address in or_record(self.addresses(conn).await, &mut errors) {
            errors.extend(conn.delete_address(address).await.err());
        }

        if self.is_node {
            for link in or_record(own_links(conn).await, &mut errors) {
                errors.extend(conn.delete_link(link.index, &link.name).await.err());
            }
            errors.extend(routing_rules::set(conn, &[]).await.err());
            errors.extend(host::teardown(conn, &[]).await.err());
        } else if self.is_master {
            errors.extend(conn.set_blackholes(&[]).await.err());
        }

        errors
    }

    async fn addresses(&self, conn: &RouteConn) -> Result<Vec<AddressMessage>, NetworkError> {
        Ok(conn.addresses().await?.into_iter().filter(|address| self.owns_address(address)).collect())
    }

    fn owns_address(&self, message: &AddressMessage) -> bool {
        let Some(ip) = address_of(message).filter(|ip| message.header.prefix_len == IpFamily::of(*ip).bits()) else {
            return false;
        };

        // The virtual IP and load balancer addresses have a lifetime that their holder keeps renewing.
        let is_held = message.attributes.iter().any(|attribute| {
            matches!(attribute, AddressAttribute::CacheInfo(times) if u64::from(times.ifa_valid) <= ADDRESS_TTL.as_secs())
        });
        if Some(ip) == self.vip {
            return self.is_master && is_held;
        }

        // The kernel derives the scope of an IPv6 address itself.
        let is_resolver = Some(ip) == self.dns_ip && (ip.is_ipv6() || message.header.scope == AddressScope::Host);
        self.is_node && (is_held || is_resolver)
    }

    fn tables(&self) -> Vec<String> {
        let table = LinuxConfig::default().table;
        let vip = self.vip.filter(|_| self.is_master).map(|vip| format!("{table}-vip-{vip}"));
        let suffixes = ["", "-policies-a", "-policies-b", crate::federation::TABLE_SUFFIX, crate::guard::TABLE_SUFFIX]
            .into_iter()
            .filter(|_| self.is_node);
        suffixes.map(|suffix| format!("{table}{suffix}")).chain(vip).collect()
    }

    /// The deletions of the rules that a node has added to other programs' chains.
    fn firewall_rules(&self, socket: &mut NftSocket, family: Family) -> Result<Vec<Op>, NftError> {
        let mut deletions = Vec::new();
        if self.is_node && socket.has_table(family, FILTER)? {
            let mut attrs = Attrs::default();
            attrs.text(1, FILTER);
            socket.dump(family, GET_RULES, &attrs, "list the firewall's rules", |_, rule| {
                deletions.extend(deletion_if_tagged(rule));
            })?;
        }
        Ok(deletions)
    }
}

fn deletion_if_tagged(rule: &[u8]) -> Option<Op> {
    attribute(rule, 7).and_then(parse_comment).filter(|comment| comment.starts_with(RULE_TAG_PREFIX))?;
    let chain = String::from_utf8_lossy(attribute(rule, 2)?).trim_end_matches('\0').to_owned();
    Some(Op::DeleteRule { chain, handle: u64::from_be_bytes(attribute(rule, 3)?.try_into().ok()?) })
}

async fn own_links(conn: &RouteConn) -> Result<Vec<Link>, NetworkError> {
    let prefix = LinuxConfig::default().prefix;
    let devices = BackendName::ALL.map(device_name);
    let is_own = |link: &Link| {
        is_host_veth(&link.name, &prefix) || devices.contains(&link.name) || link.name == crate::federation::DEVICE
    };
    Ok(conn.links().await?.into_iter().filter(is_own).collect())
}

fn open_nftables() -> Option<NftSocket> {
    let mut socket = NftSocket::open().ok()?;
    socket.probe().ok().map(|()| socket)
}

fn delete_table(socket: &mut NftSocket, family: Family, table: &str) -> Result<(), NetworkError> {
    let mut delete = || -> Result<(), NftError> {
        if socket.has_table(family, table)? { socket.commit(family, table, &[Op::DeleteTable]) } else { Ok(()) }
    };
    delete().map_err(|error| NetworkError::kernel(format!("nftables table {table}"), error))
}

fn nft_error(error: NftError) -> NetworkError {
    NetworkError::kernel("nftables", error)
}

fn or_record<T>(listed: Result<Vec<T>, NetworkError>, errors: &mut Vec<NetworkError>) -> Vec<T> {
    listed.map_err(|error| errors.push(error)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rtnetlink::packet_route::address::AddressCacheInfo;

    #[test]
    fn each_role_owns_only_its_addresses() {
        let vip = "192.0.2.9".parse().ok();
        let dns_ip = "10.96.0.10".parse().ok();

        for (cidr, lifetime, scope, owners) in [
            ("192.0.2.9/32", 2, AddressScope::Universe, [true, false]),
            ("192.0.2.9/32", u32::MAX, AddressScope::Universe, [false, false]),
            ("192.0.2.200/32", 1, AddressScope::Universe, [false, true]),
            ("10.96.0.10/32", u32::MAX, AddressScope::Host, [false, true]),
            // The host's own addresses, from DHCP.
            ("192.0.2.1/32", 3600, AddressScope::Universe, [false, false]),
            ("192.0.2.1/24", 1, AddressScope::Universe, [false, false]),
        ] {
            let cidr: ipnet::IpNet = cidr.parse().unwrap();
            let mut message = AddressMessage::default();
            let mut times = AddressCacheInfo::default();
            message.header.prefix_len = cidr.prefix_len();
            message.header.scope = scope;
            times.ifa_valid = lifetime;
            message.attributes = vec![AddressAttribute::Local(cidr.addr()), AddressAttribute::CacheInfo(times)];

            let owns =
                |is_master: bool| HostNetwork { is_master, is_node: !is_master, vip, dns_ip }.owns_address(&message);
            assert_eq!([owns(true), owns(false)], owners, "{cidr} {lifetime}");
        }
    }
}
