//! Detects that a node is behind NAT, and records that on its Node ([`NAT_ANNOTATION`]).
//!
//! A node is behind NAT if its stream comes from an address that is not its own and this master cannot dial it. The first
//! condition alone also holds for a host with several addresses, but it spares all other nodes the probe.

use crate::Router;
use crate::reports::Reports;
use crate::reports::target;
use raftsman_api::nat::NAT_ANNOTATION;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::write::Caller;
use raftsman_apiserver::{NodeAddress, NodeClients, node_address};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How often a node behind NAT is probed again, and a failed write is repeated.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Failed probes in a row before a node counts as behind NAT. One may fail because a host is overloaded.
const MAX_FAILED_PROBES: usize = 3;
const PROBE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Keeps the annotation true for one stream, and returns once the node is known not to be behind NAT. `foreign_source`
/// is the stream's source address, unless that is one of the node's own.
pub(crate) async fn track(
    nodes: &NodeClients,
    router: &Arc<Router>,
    reports: &Reports,
    foreign_source: Option<IpAddr>,
) {
    loop {
        let address = registered_address(router, reports).await;
        let nat = match foreign_source {
            Some(source) if !can_be_dialed(nodes, &address).await => Some(source),
            _ => None,
        };
        if nat.is_none() && !address.behind_nat {
            return;
        }

        match annotate(reports, nat).await {
            Ok(()) if nat.is_none() => return,
            Ok(()) => {}
            Err(status) => tracing::warn!(%status, "failed to record whether the node is behind NAT"),
        }

        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

async fn can_be_dialed(nodes: &NodeClients, address: &NodeAddress) -> bool {
    let retries = if address.behind_nat { 0 } else { MAX_FAILED_PROBES - 1 };
    for _ in 0..retries {
        if nodes.probe(address).await.is_ok() {
            return true;
        }
        tokio::time::sleep(PROBE_RETRY_DELAY).await;
    }
    nodes.probe(address).await.is_ok()
}

/// Waits until the node has reported its address.
async fn registered_address(router: &Arc<Router>, reports: &Reports) -> NodeAddress {
    let route = router.watch_node(&reports.node);
    loop {
        if let Ok(address) = node_address(&reports.api.store().view(), &reports.node, reports.api.config().node_port) {
            return address;
        }
        route.wait_for_change().await;
    }
}

async fn annotate(reports: &Reports, nat: Option<IpAddr>) -> Result<(), Status> {
    let target = target("", "nodes", "", &reports.node)?;
    let value = nat.map(|address| address.to_string());
    let caller = Caller { skips_admission: true, ..reports.caller.clone() };

    let mut changed = false;
    let written = reports.api.modify(&caller, &target, |node| {
        changed = meta::annotation(node, NAT_ANNOTATION) != value.as_deref();
        let mut node = changed.then(|| node.clone())?;
        let annotations = &mut node["metadata"]["annotations"];
        match &value {
            Some(value) => annotations[NAT_ANNOTATION] = value.as_str().into(),
            None => {
                annotations.as_object_mut()?.remove(NAT_ANNOTATION);
            }
        }
        Some(node)
    });
    written.await?;

    if let Some(address) = nat.filter(|_| changed) {
        let message = format!(
            "the node connects from {address} and masters cannot dial it: logs, exec and metrics use a tunnel, but pod traffic to and from nodes outside its network needs a VPN"
        );
        reports.warn("BehindNAT", message);
    }

    Ok(())
}
