//! Policy routing rules (`ip rule`) for traffic sent by pods.

use crate::interface::{IpFamily, NetworkError};
use crate::links::conn::{RouteConn, dump, errno};
use crate::links::routes::{POD_ROUTE_TABLE, PROTOCOL};
use ipnet::IpNet;
use rtnetlink::RuleMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use std::net::IpAddr;

/// After the rule for the local table and before that for the main table.
const PRIORITY: u32 = 8200;

/// Makes the kernel consult [`POD_ROUTE_TABLE`] first for traffic from exactly these CIDRs.
pub async fn set(conn: &RouteConn, pods: &[IpNet]) -> Result<(), NetworkError> {
    for (family, address_family) in [(IpFamily::V4, AddressFamily::Inet), (IpFamily::V6, AddressFamily::Inet6)] {
        let desired: Vec<IpNet> = pods.iter().copied().filter(|range| IpFamily::of_cidr(*range) == family).collect();
        let all = match dump(|| conn.handle.rule().dump().match_family(address_family).execute()).await {
            Ok(all) => all,
            // A kernel without IPv6.
            Err(error) if desired.is_empty() && errno(&error).is_some() => continue,
            Err(error) => return Err(NetworkError::kernel("list routing rules", error)),
        };

        let ours: Vec<&RuleMessage> = all.iter().filter(|rule| is_ours(rule)).collect();
        for stale in ours.iter().filter(|rule| !source_cidr(rule).is_some_and(|range| desired.contains(&range))) {
            let deleted = conn.handle.rule().del((*stale).clone()).execute().await;
            deleted.map_err(|error| NetworkError::kernel("delete a routing rule", error))?;
        }

        for range in desired.iter().filter(|range| !ours.iter().any(|rule| source_cidr(rule) == Some(**range))) {
            add(conn, *range)
                .await
                .map_err(|error| NetworkError::kernel(format!("add a routing rule for pods of {range}"), error))?;
        }
    }

    Ok(())
}

async fn add(conn: &RouteConn, range: IpNet) -> Result<(), rtnetlink::Error> {
    let rule = RuleMessageBuilder::<IpAddr>::new()
        .source_prefix(range.network(), range.prefix_len())
        .table_id(POD_ROUTE_TABLE.into())
        .priority(PRIORITY)
        .action(RuleAction::ToTable)
        .protocol(PROTOCOL);

    conn.handle.rule().add(rule.build()).execute().await
}

fn is_ours(rule: &RuleMessage) -> bool {
    rule.attributes.contains(&RuleAttribute::Protocol(PROTOCOL))
}

fn source_cidr(rule: &RuleMessage) -> Option<IpNet> {
    let source = rule.attributes.iter().find_map(|a| match a {
        RuleAttribute::Source(ip) => Some(*ip),
        _ => None,
    });
    IpNet::new(source?, rule.header.src_len).ok()
}
