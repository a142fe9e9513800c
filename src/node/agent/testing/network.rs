use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use ipnet::IpNet;
use parking_lot::Mutex;
use raftsman_api::backend::{Backend, Reachability};
use raftsman_network::interface::{Blockage, DroppedTraffic, PodAddresses};
use raftsman_network::interface::{
    ClusterHosts, ConnectionEvent, HostPort, Network, NetworkError, NodeNetwork, PeerNode, PeerUpdate, PodInterface,
    PolicyUpdate, RemoteClusters, RemoteHealth, ServiceEntry, ServiceUpdate, SharedAddresses, TcpConnection,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A fake network that records the calls it receives.
#[derive(Default)]
pub struct FakeNetwork {
    pub node: Mutex<Option<NodeNetwork>>,
    pub backend: Mutex<Backend>,
    pub peers: Mutex<Vec<PeerNode>>,
    pub remote_clusters: Mutex<RemoteClusters>,
    pub remote_health: watch::Sender<RemoteHealth>,
    pub attached: Mutex<BTreeMap<String, IpAddr>>,
    pub services: Mutex<Vec<Arc<ServiceEntry>>>,
    /// The number of Services in each update.
    pub service_update_sizes: Mutex<Vec<usize>>,
    pub service_cidrs: Mutex<Vec<IpNet>>,
    pub host_ports: Mutex<Vec<HostPort>>,
    /// Each policy update, with the pods attached at that time.
    pub policies: Mutex<Vec<(PolicyUpdate, Vec<String>)>>,
    /// Simulates a kernel that rejects network policies.
    pub rejects_policies: Mutex<bool>,
    /// Set to a reason to simulate a host firewall that drops forwarded traffic.
    pub blocked: Mutex<Option<String>>,
    /// Signals a change by another process.
    pub external_change: tokio::sync::Notify,
    /// Signals a change of the host's firewall.
    pub firewall_change: tokio::sync::Notify,
    pub verify_calls: Mutex<usize>,
    pub fails_repairs: Mutex<bool>,
    /// Addresses held by this host, each with its expiry time.
    pub held_addresses: Mutex<BTreeMap<IpAddr, Instant>>,
    /// Addresses that another host on the link answers for.
    pub conflicts: Mutex<BTreeSet<IpAddr>>,
    /// Connections through this host, each with its destination.
    pub tracked_connections: Mutex<BTreeMap<TcpConnection, IpAddr>>,
    pub tickled: Mutex<Vec<TcpConnection>>,
    /// Hold this lock to simulate a slow kernel.
    pub busy: tokio::sync::Mutex<()>,
}

#[async_trait]
impl Network for FakeNetwork {
    async fn configure(&self, node: &NodeNetwork) -> Result<(), NetworkError> {
        let _guard = self.busy.lock().await;
        *self.node.lock() = Some(node.clone());
        Ok(())
    }

    async fn set_hosts(&self, _: &ClusterHosts) -> Result<(), NetworkError> {
        Ok(())
    }

    async fn set_backend(&self, backend: &Backend) -> Result<(), NetworkError> {
        *self.backend.lock() = backend.clone();
        Ok(())
    }

    async fn test_path(&self, _: raftsman_network::interface::PathTest) -> bool {
        true
    }

    async fn reach(&self) -> Reachability {
        let only = BTreeSet::from([self.backend.lock().name]);
        Reachability { accepts: only.clone(), sends: only, key: None, problem: None }
    }

    async fn set_peers(&self, peers: PeerUpdate) -> Result<(), NetworkError> {
        let mut current = self.peers.lock();

        match peers {
            PeerUpdate::All(all) => *current = all,
            PeerUpdate::Changed(changed) => {
                current.retain(|peer| !changed.contains_key(&peer.name));
                current.extend(changed.into_values().flatten());
            }
        }

        Ok(())
    }

    async fn set_remote_clusters(&self, remote: &RemoteClusters) -> Result<Vec<String>, NetworkError> {
        *self.remote_clusters.lock() = remote.clone();
        Ok(Vec::new())
    }

    fn remote_health(&self) -> watch::Receiver<RemoteHealth> {
        self.remote_health.subscribe()
    }

    async fn attach(&self, pod: &PodInterface) -> Result<Vec<IpAddr>, NetworkError> {
        let mut attached = self.attached.lock();
        let next = u8::try_from(attached.len()).unwrap() + 2;
        let fresh = pod.previous.first().copied().unwrap_or(IpAddr::V4(Ipv4Addr::new(10, 244, 1, next)));
        Ok(vec![*attached.entry(pod.uid.clone()).or_insert(fresh)])
    }

    async fn detach(&self, uid: &str) -> Result<(), NetworkError> {
        self.attached.lock().remove(uid);
        Ok(())
    }

    async fn attached(&self) -> Result<Vec<PodAddresses>, NetworkError> {
        Ok(self.attached.lock().iter().map(|(uid, ip)| PodAddresses { uid: uid.clone(), ips: vec![*ip] }).collect())
    }

    async fn set_services(&self, services: ServiceUpdate) -> Result<(), NetworkError> {
        let mut current = self.services.lock();
        self.service_update_sizes.lock().push(match &services {
            ServiceUpdate::All(all) => all.len(),
            ServiceUpdate::Changed(changed) => changed.len(),
        });

        match services {
            ServiceUpdate::All(all) => *current = all,
            ServiceUpdate::Changed(changed) => {
                current.retain(|service| !changed.iter().any(|(key, _)| *key == service.key()));
                current.extend(changed.into_iter().filter_map(|(_, service)| service));
            }
        }

        Ok(())
    }

    async fn set_service_cidrs(&self, cidrs: &[IpNet]) -> Result<(), NetworkError> {
        *self.service_cidrs.lock() = cidrs.to_vec();
        Ok(())
    }

    async fn set_host_ports(&self, ports: &[HostPort]) -> Result<(), NetworkError> {
        *self.host_ports.lock() = ports.to_vec();
        Ok(())
    }

    async fn set_policies(&self, policies: PolicyUpdate) -> Result<(), NetworkError> {
        let attached = self.attached.lock().keys().cloned().collect();
        self.policies.lock().push((policies, attached));
        match *self.rejects_policies.lock() {
            true => Err(NetworkError::Invalid("no such rules here".to_owned())),
            false => Ok(()),
        }
    }

    async fn verify(&self) -> Result<(), NetworkError> {
        *self.verify_calls.lock() += 1;
        if *self.fails_repairs.lock() { Err(NetworkError::Invalid("the link is down".to_owned())) } else { Ok(()) }
    }

    async fn changed_externally(&self) {
        self.external_change.notified().await;
    }

    async fn firewall_changed(&self) {
        self.firewall_change.notified().await;
    }

    async fn ensure_forwarding(&self) -> Result<(), NetworkError> {
        let Some(firewall) = self.blocked.lock().clone() else { return Ok(()) };
        let dropped = vec![DroppedTraffic::Forwarded { suspects: vec![firewall], cluster_cidrs: Vec::new() }];

        Err(NetworkError::Blocked(Blockage { dropped }))
    }

    async fn dns_metrics(&self) -> Result<String, NetworkError> {
        Ok("coredns_cache_misses_total 7\n".to_owned())
    }

    async fn teardown(&self) -> Result<(), NetworkError> {
        Ok(())
    }
}

impl FakeNetwork {
    /// Whether the address is held and has not expired.
    pub fn holds_address(&self, address: IpAddr) -> bool {
        self.held_addresses.lock().get(&address).is_some_and(|until| Instant::now() < *until)
    }
}

#[async_trait]
impl SharedAddresses for FakeNetwork {
    async fn hold(&self, address: IpAddr, lifetime: Duration) -> Result<(), NetworkError> {
        self.held_addresses.lock().insert(address, Instant::now() + lifetime);
        Ok(())
    }

    async fn announce(&self, _: IpAddr) -> Result<(), NetworkError> {
        Ok(())
    }

    async fn release(&self, address: IpAddr) -> Result<(), NetworkError> {
        self.held_addresses.lock().remove(&address);
        Ok(())
    }

    async fn find_conflicts(&self, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, NetworkError> {
        let conflicts = self.conflicts.lock();
        Ok(addresses.iter().copied().filter(|address| conflicts.contains(address)).collect())
    }

    async fn connections(&self, _: &[IpAddr]) -> Result<BoxStream<'static, Vec<ConnectionEvent>>, NetworkError> {
        let existing: Vec<ConnectionEvent> =
            self.tracked_connections.lock().keys().copied().map(ConnectionEvent::Established).collect();
        Ok(futures::stream::iter([existing]).chain(futures::stream::pending()).boxed())
    }

    async fn flush_connections(
        &self,
        addresses: &[IpAddr],
        destinations: &[IpNet],
    ) -> Result<Vec<TcpConnection>, NetworkError> {
        let mut flushed = Vec::new();
        self.tracked_connections.lock().retain(|connection, to| {
            let matches_filter =
                addresses.contains(&connection.server.ip()) && destinations.iter().any(|range| range.contains(&*to));
            flushed.extend(matches_filter.then_some(*connection));
            !matches_filter
        });

        Ok(flushed)
    }

    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError> {
        self.tickled.lock().extend(connections);
        Ok(())
    }
}
