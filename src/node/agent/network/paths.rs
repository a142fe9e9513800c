//! Tests this node's paths to other nodes: the agent's port, which witnesses use, and the pod network.
//!
//! Each round takes the next few nodes in the order of their names, so its cost does not depend on the cluster's size.

use super::NetworkStatus;
use super::nodes::{pod_cidrs, reachability};
use futures::future::join_all;
use parking_lot::RwLock;
use raftsman_api::nat::private_network;
use raftsman_config::BackendName;
use raftsman_network::interface::{Network, PathTest};
use raftsman_node_objects::cache::{ObjectCache, internal_ips};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(30);
/// The interval at the start, and while a test fails.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Lets the other nodes learn of a new one.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const NODES_PER_ROUND: usize = 3;

struct Check {
    test: PathTest,
    failure: String,
}

#[derive(Clone)]
pub struct PathMonitor {
    pub node: String,
    pub network: Arc<dyn Network>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub status: Arc<NetworkStatus>,
}

impl PathMonitor {
    /// Reports the paths that fail in two consecutive rounds.
    pub async fn run(self) {
        let mut cursor = self.node.clone();
        let mut failing = BTreeMap::<String, String>::new();
        let mut delay = FIRST_DELAY;

        self.status.wait_until_ready().await;

        loop {
            tokio::time::sleep(delay).await;

            let mut peers: BTreeSet<String> = failing.keys().cloned().collect();
            for _ in 0..NODES_PER_ROUND {
                cursor = self.cache.read().node_after(&cursor).cloned().unwrap_or_default();
                peers.insert(cursor.clone());
            }

            let tests: Vec<_> = peers.iter().map(|peer| self.test_peer(peer)).collect();
            let results = join_all(tests).await;
            let failures = peers.into_iter().zip(results).filter_map(|(peer, failure)| Some((peer, failure?)));
            let previous = std::mem::replace(&mut failing, failures.take(NODES_PER_ROUND).collect());

            let has_result = self.status.has_path_result();
            let confirmed = confirmed_failures(&previous, &failing).or_else(|| has_result.then(Vec::new));
            self.status.set_path_failures(confirmed);

            delay = if has_result && failing.is_empty() { INTERVAL } else { RECHECK_INTERVAL };
        }
    }

    async fn test_peer(&self, peer: &str) -> Option<String> {
        let checks = checks(&self.cache.read(), &self.node, peer)?;

        for check in checks {
            if !self.network.test_path(check.test).await {
                return Some(check.failure);
            }
        }

        None
    }
}

/// `None` if tests have failed, but none of them twice.
fn confirmed_failures(previous: &BTreeMap<String, String>, failing: &BTreeMap<String, String>) -> Option<Vec<String>> {
    let repeated = failing.iter().filter(|(peer, _)| previous.contains_key(*peer));
    let confirmed: Vec<String> = repeated.map(|(_, failure)| failure.clone()).collect();

    (failing.is_empty() || !confirmed.is_empty()).then_some(confirmed)
}

/// `None` for a node that is not expected to respond.
fn checks(cache: &ObjectCache, own: &str, name: &str) -> Option<Vec<Check>> {
    let peer = cache.node(name).filter(|_| name != own && !cache.is_unresponsive(name))?;
    let own = cache.node(own)?;
    let status = peer.status.as_ref()?;

    let is_ready = status.conditions.iter().flatten().any(|item| item.type_ == "Ready" && item.status == "True");
    if !is_ready || private_network(peer) != private_network(own) {
        return None;
    }

    let address = internal_ips(peer).next()?;
    let port = u16::try_from(status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port).ok()?;
    let mut checks = vec![Check {
        test: PathTest::Accepts(SocketAddr::new(address, port)),
        failure: format!("cannot reach the agent of {name}: open TCP port {port} on {address}"),
    }];

    let backend = cache.backend();
    let ranges = pod_cidrs(peer);
    let cause = format!("pods cannot reach those of {name}");

    if reachability(own).accepts.is_disjoint(&reachability(peer).accepts) || backend.name == BackendName::HostGw {
        checks.extend(ranges.first().map(|range| Check {
            test: PathTest::HasRoute(SocketAddr::new(range.network(), port)),
            failure: format!("{cause}: {} has no route to it; set another network.backend", backend.name),
        }));
    } else if let Some(udp_port) = backend.overlay.port(backend.name)
        && reachability(peer).accepts.contains(&backend.name)
    {
        // The peer's overlay interface has the network address of its IPv4 pod CIDR.
        checks.extend(ranges.iter().find(|range| range.addr().is_ipv4()).map(|range| Check {
            test: PathTest::Responds(SocketAddr::new(range.network(), port)),
            failure: format!("{cause}: open UDP port {udp_port} between both nodes"),
        }));
    }

    Some(checks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_failure_is_no_result() {
        let passing = BTreeMap::new();
        let failing = BTreeMap::from([("n2".to_owned(), "blocked".to_owned())]);

        assert_eq!(confirmed_failures(&passing, &failing), None);
        assert_eq!(confirmed_failures(&failing, &failing), Some(vec!["blocked".to_owned()]));
        assert_eq!(confirmed_failures(&failing, &passing), Some(Vec::new()));
    }
}
