//! DNS forwarder for names outside the cluster: caches upstream responses and coalesces identical queries.

use crate::dns::cache::{CacheLookup, QueryKey};
use crate::dns::caches::Caches;
use crate::dns::metrics::{CacheOutcome, Metrics};
use crate::dns::slots::{Slot, Slots};
use crate::dns::upstream::{Server, Upstream, is_usable};
use crate::interface::ExternalDnsConfig;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use hickory_proto::op::Message;
use hickory_proto::rr::Name;
use parking_lot::{Mutex, RwLock};
use raftsman_util::task;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Limits both the upstream queries in flight and the requests waiting for one.
const MAX_CONCURRENT_QUERIES: usize = 512;
/// How long a request with a stale response available waits for a fresh one (RFC 8767).
const STALE_ANSWER_TIMEOUT: Duration = Duration::from_millis(1800);

/// An upstream query in flight, shared by all requests that wait for it.
type SharedQuery = Shared<BoxFuture<'static, Option<Message>>>;

pub struct Forwarder {
    routes: RwLock<Routes>,
    pub(super) cache: Mutex<Caches>,
    queries: Mutex<HashMap<QueryKey, SharedQuery>>,
    waiting: Slots,
    /// Charged to the client that began the query, until it ends: a query outlasts a client that stops waiting.
    in_flight: Slots,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct Routes {
    config: ExternalDnsConfig,
    upstream: Arc<Upstream>,
    /// Stub domains, longest first.
    stubs: Vec<(Name, Arc<Upstream>)>,
}

impl Routes {
    fn upstream_for(&self, name: &Name) -> Arc<Upstream> {
        let stub = self.stubs.iter().find(|(domain, _)| domain.zone_of(name));
        Arc::clone(stub.map_or(&self.upstream, |(_, upstream)| upstream))
    }
}

impl Forwarder {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        let (routes, cache, queries) = Default::default();
        Self {
            routes,
            cache,
            queries,
            waiting: Slots::new(MAX_CONCURRENT_QUERIES),
            in_flight: Slots::new(MAX_CONCURRENT_QUERIES),
            metrics,
        }
    }

    /// Applies the configuration. Any change clears the cache.
    pub fn configure(&self, config: &ExternalDnsConfig) {
        let mut routes = self.routes.write();
        if routes.config == *config {
            return;
        }

        // Reuse existing servers to keep their health state.
        let stubs = routes.stubs.iter().map(|(_, upstream)| upstream);
        let all = stubs.chain([&routes.upstream]).flat_map(|upstream| &upstream.servers);
        let mut servers: HashMap<SocketAddr, Arc<Server>> =
            all.map(|server| (server.address, Arc::clone(server))).collect();

        let mut upstream = |addresses: &[SocketAddr]| {
            let server = |address: &SocketAddr| {
                let new = || Arc::new(Server::new(*address, Arc::clone(&self.metrics)));
                Arc::clone(servers.entry(*address).or_insert_with(new))
            };
            Arc::new(Upstream { servers: addresses.iter().map(server).collect(), race: config.race })
        };

        let mut stubs = Vec::new();
        for (domain, addresses) in &config.stub_domains {
            match Name::from_ascii(domain) {
                Ok(mut domain) => {
                    domain.set_fqdn(true);
                    stubs.push((domain, upstream(addresses)));
                }
                Err(error) => tracing::warn!(domain, %error, "ignoring stub domain with an invalid name"),
            }
        }
        stubs.sort_by_key(|(domain, _)| std::cmp::Reverse(domain.num_labels()));

        let upstream = upstream(&config.upstreams);
        *routes = Routes { config: config.clone(), upstream, stubs };
        self.cache.lock().reset(config.cache);
        self.queries.lock().clear();
    }

    /// Returns a cached response that can be served without waiting, and starts a background refresh if one is due.
    pub fn cached(self: &Arc<Self>, key: &QueryKey, client: IpAddr) -> Option<Message> {
        let lookup = self.cache.lock().of(client).get(key, Instant::now());
        match lookup {
            CacheLookup::Fresh { message, prefetch } => {
                self.metrics.record_cache_outcome(if message.answers.is_empty() {
                    CacheOutcome::Denial
                } else {
                    CacheOutcome::Success
                });

                if prefetch && self.start_query(key, client).is_some() {
                    self.metrics.record_cache_outcome(CacheOutcome::Prefetch);
                }
                Some(message)
            }
            CacheLookup::Stale { message, refresh_failed: true, retry_due } => {
                if retry_due {
                    self.start_query(key, client);
                }
                self.metrics.record_cache_outcome(CacheOutcome::Stale);
                Some(message)
            }
            CacheLookup::Stale { refresh_failed: false, .. } | CacheLookup::Miss => None,
        }
    }

    /// Resolves through upstream; `None` if there is no response. Call it after [`Forwarder::cached`] returned `None`.
    pub async fn resolve(self: &Arc<Self>, key: &QueryKey, client: IpAddr) -> Option<Message> {
        self.metrics.record_cache_outcome(CacheOutcome::Miss);

        let lookup = self.cache.lock().of(client).get(key, Instant::now());
        let stale = match lookup {
            CacheLookup::Fresh { message, .. } => return Some(message),
            CacheLookup::Stale { message, .. } => Some(message),
            CacheLookup::Miss => None,
        };

        let Some((_slot, query)) =
            self.waiting.try_acquire(client).and_then(|slot| Some((slot, self.start_query(key, client)?)))
        else {
            self.metrics.record_cache_outcome(CacheOutcome::Rejected);
            return stale;
        };

        let Some(stale) = stale else { return query.await };
        match timeout(STALE_ANSWER_TIMEOUT, query).await {
            Ok(Some(new)) if is_usable(&new) => Some(new),
            _ => {
                self.cache.lock().of(client).mark_refresh_failed(key, Instant::now());
                self.metrics.record_cache_outcome(CacheOutcome::Stale);
                Some(stale)
            }
        }
    }

    /// Renders the Prometheus metrics.
    pub fn metrics(&self) -> String {
        let entries = self.cache.lock().entry_counts();
        self.metrics.render(entries.positive, entries.negative)
    }

    /// Starts an upstream query, or joins an identical one in flight.
    fn start_query(self: &Arc<Self>, key: &QueryKey, client: IpAddr) -> Option<SharedQuery> {
        let mut queries = self.queries.lock();
        if let Some(query) = queries.get(key) {
            return Some(query.clone());
        }
        let slot = self.in_flight.try_acquire(client)?;
        let query = Arc::clone(self).query_upstream(key.clone(), client, slot).boxed().shared();
        // Spawned so that it completes even if no request waits for it.
        task::spawn(query.clone());
        queries.insert(key.clone(), query.clone());
        Some(query)
    }

    async fn query_upstream(self: Arc<Self>, key: QueryKey, client: IpAddr, _slot: Slot) -> Option<Message> {
        let upstream = self.routes.read().upstream_for(key.query.name());
        let mut response = upstream.resolve(&key).await;

        let now = Instant::now();
        match &mut response {
            // The upstreams were reconfigured meanwhile: do not cache the old ones' response.
            _ if !Arc::ptr_eq(&upstream, &self.routes.read().upstream_for(key.query.name())) => {}
            Some(message) if is_usable(message) => self.cache.lock().of(client).put(&key, message, now),
            _ => self.cache.lock().of(client).mark_refresh_failed(&key, now),
        }

        self.queries.lock().remove(&key);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::CacheLimits;
    use futures::future::join_all;
    use hickory_proto::op::{MessageType, OpCode, Query};
    use hickory_proto::rr::rdata::A;
    use hickory_proto::rr::{RData, Record, RecordType};
    use tokio::net::UdpSocket;
    use tokio::sync::mpsc;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 244, 0, 2));

    /// Spawns a name server that returns one address for every name and reports the queried names.
    async fn spawn_server(last: u8) -> (SocketAddr, mpsc::UnboundedReceiver<String>) {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (sender, queries) = mpsc::unbounded_channel();
        let address = socket.local_addr().unwrap();

        tokio::spawn(async move {
            let mut buffer = [0; 1500];
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let request = Message::from_vec(&buffer[..length]).unwrap();

                let mut response = Message::new(request.metadata.id, MessageType::Response, OpCode::Query);
                response.add_queries(request.queries.clone());
                let name = request.queries[0].name().clone();
                let _ = sender.send(name.to_string());
                response.add_answer(Record::from_rdata(name, 60, RData::A(A::new(192, 0, 2, last))));
                socket.send_to(&response.to_vec().unwrap(), client).await.unwrap();
            }
        });

        (address, queries)
    }

    fn query_key(name: &str) -> QueryKey {
        let query = Query::query(Name::from_ascii(name).unwrap(), RecordType::A);
        QueryKey { query, dnssec_ok: false, checking_disabled: false }
    }

    fn forwarder(names: &ExternalDnsConfig) -> Arc<Forwarder> {
        let forwarder = Arc::new(Forwarder::new(Arc::default()));
        forwarder.configure(names);
        forwarder
    }

    async fn resolve(forwarder: &Arc<Forwarder>, name: &str) -> String {
        let response = forwarder.resolve(&query_key(name), CLIENT).await;
        response.map_or_else(|| "no response".to_owned(), |message| message.answers[0].data.to_string())
    }

    #[tokio::test]
    async fn routes_stub_domains_to_their_servers() {
        let (all, _) = spawn_server(1).await;
        let (corp, _) = spawn_server(2).await;
        let (lab, _) = spawn_server(3).await;

        let stubs = [("corp.example", corp), ("Lab.Corp.Example.", lab)]
            .map(|(domain, address)| (domain.to_owned(), vec![address]));
        let mut names =
            ExternalDnsConfig { upstreams: vec![all], stub_domains: stubs.into(), ..ExternalDnsConfig::default() };
        let forwarder = forwarder(&names);

        for (name, address) in [
            ("www.example.", "192.0.2.1"),
            ("mycorp.example.", "192.0.2.1"),
            ("corp.example.", "192.0.2.2"),
            ("a.b.CORP.example.", "192.0.2.2"),
            ("a.lab.corp.example.", "192.0.2.3"),
        ] {
            assert_eq!(resolve(&forwarder, name).await, address, "{name}");
        }

        names.stub_domains.clear();
        forwarder.configure(&names);
        assert_eq!(resolve(&forwarder, "corp.example.").await, "192.0.2.1", "reconfiguration clears the cache");
    }

    #[tokio::test]
    async fn coalesces_identical_queries() {
        let (address, mut queries) = spawn_server(1).await;
        let forwarder = forwarder(&ExternalDnsConfig { upstreams: vec![address], ..ExternalDnsConfig::default() });
        let many = ["www.example.", "WWW.example."].into_iter().cycle().take(50).map(|name| resolve(&forwarder, name));
        assert!(join_all(many).await.iter().all(|answer| answer == "192.0.2.1"));
        assert!(forwarder.cached(&query_key("www.EXAMPLE."), CLIENT).is_some());
        assert_eq!(resolve(&forwarder, "other.example.").await, "192.0.2.1");
        assert_eq!((queries.recv().await.unwrap(), queries.recv().await.unwrap()).1, "other.example.");
    }

    #[tokio::test]
    async fn one_client_leaves_slots_for_the_others() {
        let (address, _queries) = spawn_server(1).await;
        let mut forwarder = Forwarder::new(Arc::default());
        forwarder.waiting = Slots::new(8);
        forwarder.in_flight = Slots::new(8);
        forwarder.configure(&ExternalDnsConfig { upstreams: vec![address], ..ExternalDnsConfig::default() });
        let forwarder = Arc::new(forwarder);

        // On this single-threaded runtime every request below is made before any query runs.
        let names: Vec<String> = (0..8).map(|number| format!("n{number}.example.")).collect();
        let greedy = join_all(names.iter().map(|name| resolve(&forwarder, name)));
        let other = query_key("other.example.");
        let (greedy, modest) =
            futures::future::join(greedy, forwarder.resolve(&other, IpAddr::from([10, 244, 0, 3]))).await;

        assert_eq!(greedy.iter().filter(|answer| *answer == "192.0.2.1").count(), 4);
        assert!(modest.is_some());
        assert_eq!(resolve(&forwarder, "later.example.").await, "192.0.2.1", "slots are freed");
    }

    #[tokio::test]
    async fn queries_servers_in_order_or_concurrently() {
        let (first, mut first_queries) = spawn_server(1).await;
        let (second, mut second_queries) = spawn_server(1).await;
        let mut names = ExternalDnsConfig { upstreams: vec![first, second], ..ExternalDnsConfig::default() };
        let forwarder = forwarder(&names);

        resolve(&forwarder, "in.order.").await;
        names.race = true;
        forwarder.configure(&names);
        resolve(&forwarder, "in.a.race.").await;

        assert_eq!(first_queries.recv().await.unwrap(), "in.order.");
        assert_eq!(
            (first_queries.recv().await.unwrap(), second_queries.recv().await.unwrap()),
            ("in.a.race.".into(), "in.a.race.".into())
        );
    }

    #[tokio::test]
    async fn prefetches_popular_entries() {
        let (address, mut queries) = spawn_server(1).await;
        let cache = CacheLimits { max: 60, ..CacheLimits::default() };
        let forwarder =
            forwarder(&ExternalDnsConfig { upstreams: vec![address], cache, ..ExternalDnsConfig::default() });

        let stored_at = Instant::now().checked_sub(Duration::from_secs(50)).unwrap();
        for name in ["few.example.", "many.example."] {
            let mut message = Message::new(1, MessageType::Response, OpCode::Query);
            message.add_answer(Record::from_rdata(Name::root(), 60, RData::A(A::new(192, 0, 2, 9))));
            forwarder.cache.lock().of(CLIENT).put(&query_key(name), &mut message, stored_at);
        }

        assert!(forwarder.cached(&query_key("few.example."), CLIENT).is_some());
        assert!(
            (0..9).all(|_| forwarder.cached(&query_key("many.example."), CLIENT).is_some()),
            "prefetching does not block requests"
        );
        assert_eq!(queries.recv().await.unwrap(), "many.example.");
    }

    #[tokio::test]
    async fn serves_stale_while_upstream_is_down() {
        // The socket is dropped, so nothing listens on this port.
        let closed_port = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let cache = CacheLimits { max: 10, ..CacheLimits::default() };
        let mut names = ExternalDnsConfig { upstreams: vec![closed_port], cache, ..ExternalDnsConfig::default() };
        let forwarder = forwarder(&names);

        let mut message = Message::new(1, MessageType::Response, OpCode::Query);
        let record = Record::from_rdata(Name::root(), 60, RData::A(A::new(192, 0, 2, 9)));
        message.add_answer(record);
        let stored_at = Instant::now().checked_sub(Duration::from_secs(11)).unwrap();
        forwarder.cache.lock().of(CLIENT).put(&query_key("old.example."), &mut message, stored_at);

        assert!(forwarder.cached(&query_key("old.example."), CLIENT).is_none(), "a refresh is tried first");
        assert_eq!(resolve(&forwarder, "old.example.").await, "192.0.2.9");
        assert!(
            forwarder.cached(&query_key("old.example."), CLIENT).is_some(),
            "served without waiting after a failed refresh"
        );

        assert_eq!(resolve(&forwarder, "new.example.").await, "no response");
        assert!(forwarder.metrics().contains("coredns_cache_served_stale_total{server=\"dns://:53\"} 2\n"));

        names.upstreams = vec![spawn_server(1).await.0];
        forwarder.configure(&names);
        assert_eq!(resolve(&forwarder, "old.example.").await, "192.0.2.1");
    }
}
