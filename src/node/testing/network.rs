use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use ipnet::IpNet;
use parking_lot::Mutex;
use raftsman_api::backend::{Backend, Reach};
use raftsman_network::border::{
    HostPort, Network, NetworkError, NodeNetwork, PeerNode, PodInterface, Policies, ServiceEntry, Services,
    SharedAddresses, TcpConnection, Tracked,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Remembers what it was asked for.
#[derive(Default)]
pub struct FakeNetwork {
    pub node: Mutex<Option<NodeNetwork>>,
    pub backend: Mutex<Backend>,
    pub peers: Mutex<Vec<PeerNode>>,
    pub attached: Mutex<BTreeMap<String, IpAddr>>,
    pub services: Mutex<Vec<Arc<ServiceEntry>>>,
    /// How many Services each word of them named.
    pub services_told: Mutex<Vec<usize>>,
    pub host_ports: Mutex<Vec<HostPort>>,
    /// What was told about network policies, and who was attached by then.
    pub policies: Mutex<Vec<(Policies, Vec<String>)>>,
    /// The kernel refuses network policies.
    pub refuses_policies: Mutex<bool>,
    /// The host's firewall drops what is forwarded: why.
    pub blocked: Mutex<Option<String>>,
    /// Signals a change by another program.
    pub external_change: tokio::sync::Notify,
    /// Counts the calls of `verify`.
    pub verified: Mutex<usize>,
    /// Addresses that this machine carries, each until the kernel takes it away.
    pub carried: Mutex<BTreeMap<IpAddr, Instant>>,
    /// Addresses that another machine on the link answers for.
    pub elsewhere: Mutex<BTreeSet<IpAddr>>,
    /// Connections that go through this machine, each with where it leads.
    pub led: Mutex<BTreeMap<TcpConnection, IpAddr>>,
    pub tickled: Mutex<Vec<TcpConnection>>,
    /// Held: the kernel is slow.
    pub busy: tokio::sync::Mutex<()>,
}

#[async_trait]
impl Network for FakeNetwork {
    async fn configure(&self, node: &NodeNetwork) -> Result<(), NetworkError> {
        let _turn = self.busy.lock().await;
        *self.node.lock() = Some(node.clone());
        Ok(())
    }

    async fn set_backend(&self, backend: &Backend) -> Result<(), NetworkError> {
        *self.backend.lock() = backend.clone();
        Ok(())
    }

    async fn reach(&self) -> Reach {
        let only = BTreeSet::from([self.backend.lock().name]);
        Reach { accepts: only.clone(), sends: only, key: None, problem: None }
    }

    async fn set_peers(&self, peers: &[PeerNode]) -> Result<(), NetworkError> {
        *self.peers.lock() = peers.to_vec();
        Ok(())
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

    async fn attached(&self) -> Result<Vec<(String, Vec<IpAddr>)>, NetworkError> {
        Ok(self.attached.lock().iter().map(|(uid, ip)| (uid.clone(), vec![*ip])).collect())
    }

    async fn set_services(&self, services: Services) -> Result<(), NetworkError> {
        let mut known = self.services.lock();
        self.services_told.lock().push(match &services {
            Services::All(all) => all.len(),
            Services::Changed(changed) => changed.len(),
        });
        match services {
            Services::All(all) => *known = all,
            Services::Changed(changed) => {
                known.retain(|service| !changed.iter().any(|(key, _)| *key == service.key()));
                known.extend(changed.into_iter().filter_map(|(_, service)| service));
            }
        }
        Ok(())
    }

    async fn set_host_ports(&self, ports: &[HostPort]) -> Result<(), NetworkError> {
        *self.host_ports.lock() = ports.to_vec();
        Ok(())
    }

    async fn set_policies(&self, policies: Policies) -> Result<(), NetworkError> {
        let attached = self.attached.lock().keys().cloned().collect();
        self.policies.lock().push((policies, attached));
        match *self.refuses_policies.lock() {
            true => Err(NetworkError::Invalid("no such rules here".to_owned())),
            false => Ok(()),
        }
    }

    async fn verify(&self) -> Result<(), NetworkError> {
        *self.verified.lock() += 1;
        Ok(())
    }

    async fn changed_externally(&self) {
        self.external_change.notified().await;
    }

    async fn forwards(&self) -> Result<(), NetworkError> {
        self.blocked.lock().clone().map_or(Ok(()), |by| Err(NetworkError::Blocked(by)))
    }

    async fn name_figures(&self) -> Result<String, NetworkError> {
        Ok("coredns_cache_misses_total 7\n".to_owned())
    }

    async fn teardown(&self) -> Result<(), NetworkError> {
        Ok(())
    }
}

impl FakeNetwork {
    /// The kernel has the address.
    pub fn carries(&self, address: IpAddr) -> bool {
        self.carried.lock().get(&address).is_some_and(|until| Instant::now() < *until)
    }
}

#[async_trait]
impl SharedAddresses for FakeNetwork {
    async fn hold(&self, address: IpAddr, lifetime: Duration) -> Result<(), NetworkError> {
        self.carried.lock().insert(address, Instant::now() + lifetime);
        Ok(())
    }

    async fn announce(&self, _: IpAddr) -> Result<(), NetworkError> {
        Ok(())
    }

    async fn release(&self, address: IpAddr) -> Result<(), NetworkError> {
        self.carried.lock().remove(&address);
        Ok(())
    }

    async fn elsewhere(&self, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, NetworkError> {
        let elsewhere = self.elsewhere.lock();
        Ok(addresses.iter().copied().filter(|address| elsewhere.contains(address)).collect())
    }

    async fn connections(&self, _: &[IpAddr]) -> Result<BoxStream<'static, Vec<Tracked>>, NetworkError> {
        let there: Vec<Tracked> = self.led.lock().keys().copied().map(Tracked::Established).collect();
        Ok(futures::stream::iter([there]).chain(futures::stream::pending()).boxed())
    }

    async fn forget(&self, addresses: &[IpAddr], led_to: &[IpNet]) -> Result<Vec<TcpConnection>, NetworkError> {
        let mut lost = Vec::new();
        self.led.lock().retain(|connection, to| {
            let goes = addresses.contains(&connection.server.ip()) && led_to.iter().any(|range| range.contains(&*to));
            lost.extend(goes.then_some(*connection));
            !goes
        });
        Ok(lost)
    }

    async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError> {
        self.tickled.lock().extend(connections);
        Ok(())
    }
}
