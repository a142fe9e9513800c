//! Policy routing rules (`ip rule`) for traffic sent by pods.

use crate::interface::{IpFamily, NetworkError};
use crate::links::conn::{POD_ROUTE_TABLE, PROTOCOL, RouteConn, errno};
use futures::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::IpVersion;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

/// After the rule for the local table and before that for the main table.
const PRIORITY: u32 = 8200;

/// Makes the kernel consult [`POD_ROUTE_TABLE`] first for traffic from exactly these CIDRs.
pub async fn set(conn: &RouteConn, pods: &[IpNet]) -> Result<(), NetworkError> {
    for (family, version) in [(IpFamily::V4, IpVersion::V4), (IpFamily::V6, IpVersion::V6)] {
        let desired: Vec<IpNet> = pods.iter().copied().filter(|range| IpFamily::of_cidr(*range) == family).collect();
        let all = conn.handle.rule().get(version).execute();
        let all: Vec<RuleMessage> = match all.try_collect().await {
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
    let request =
        conn.handle.rule().add().table_id(POD_ROUTE_TABLE.into()).priority(PRIORITY).action(RuleAction::ToTable);
    let protocol = RuleAttribute::Protocol(PROTOCOL);

    match range {
        IpNet::V4(range) => {
            let mut request = request.v4().source_prefix(range.network(), range.prefix_len());
            request.message_mut().attributes.push(protocol);
            request.execute().await
        }
        IpNet::V6(range) => {
            let mut request = request.v6().source_prefix(range.network(), range.prefix_len());
            request.message_mut().attributes.push(protocol);
            request.execute().await
        }
    }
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
