//! Names outside the cluster: what upstream says, asked for once however many want to know, and kept.

use crate::border::OutsideNames;
use crate::dns::cache::{Cache, Found, Wanted};
use crate::dns::figures::{Figures, Kept};
use crate::dns::slots::{Slot, Slots};
use crate::dns::upstream::{Server, Upstream, helps};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use hickory_proto::op::Message;
use hickory_proto::rr::Name;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Upstream queries in flight, and requests that wait for one.
const WAITING: usize = 512;
/// Who has an old answer waits for a new one no longer than this (RFC 8767).
const FOR_A_NEW_ONE: Duration = Duration::from_millis(1800);

/// What is asked, while it is.
type Asking = Shared<BoxFuture<'static, Option<Message>>>;

/// The servers outside, and what they said.
pub struct Outside {
    routes: RwLock<Routes>,
    cache: Mutex<Cache>,
    asked: Mutex<HashMap<Wanted, Asking>>,
    waiting: Slots,
    /// Charged to the client that began the query, until it ends: a query outlasts a client that stops waiting.
    in_flight: Slots,
    figures: Arc<Figures>,
}

#[derive(Default)]
struct Routes {
    names: OutsideNames,
    upstream: Arc<Upstream>,
    /// Domains with servers of their own, the longest first.
    stubs: Vec<(Name, Arc<Upstream>)>,
}

impl Routes {
    fn to(&self, name: &Name) -> Arc<Upstream> {
        let stub = self.stubs.iter().find(|(domain, _)| domain.zone_of(name));
        Arc::clone(stub.map_or(&self.upstream, |(_, upstream)| upstream))
    }
}

impl Outside {
    /// Knows nobody yet.
    pub fn new(figures: Arc<Figures>) -> Self {
        let (routes, cache, asked) = Default::default();
        Self { routes, cache, asked, waiting: Slots::new(WAITING), in_flight: Slots::new(WAITING), figures }
    }

    /// Has these servers asked.
    pub fn configure(&self, names: &OutsideNames) {
        let mut routes = self.routes.write();
        if routes.names == *names {
            return;
        }
        // Whose silence is known need not be found out again.
        let stubs = routes.stubs.iter().map(|(_, upstream)| upstream);
        let all = stubs.chain([&routes.upstream]).flat_map(|upstream| &upstream.servers);
        let mut servers: HashMap<SocketAddr, Arc<Server>> =
            all.map(|server| (server.address, Arc::clone(server))).collect();
        let mut upstream = |addresses: &[SocketAddr]| {
            let server = |address: &SocketAddr| {
                let new = || Arc::new(Server::new(*address, Arc::clone(&self.figures)));
                Arc::clone(servers.entry(*address).or_insert_with(new))
            };
            Arc::new(Upstream { servers: addresses.iter().map(server).collect(), race: names.race })
        };
        let mut stubs = Vec::new();
        for (domain, addresses) in &names.stub_domains {
            match Name::from_ascii(domain) {
                Ok(mut domain) => {
                    domain.set_fqdn(true);
                    stubs.push((domain, upstream(addresses)));
                }
                Err(error) => tracing::warn!(domain, %error, "no domain name: its name servers are not asked"),
            }
        }
        stubs.sort_by_key(|(domain, _)| std::cmp::Reverse(domain.num_labels()));
        let upstream = upstream(&names.upstreams);
        *routes = Routes { names: names.clone(), upstream, stubs };
        *self.cache.lock() = Cache::new(names.cache);
        self.asked.lock().clear();
    }

    /// The answer that is known.
    pub fn at_once(self: &Arc<Self>, wanted: &Wanted, client: IpAddr) -> Option<Message> {
        let found = self.cache.lock().get(wanted, Instant::now());
        match found {
            Found::Fresh { message, renew } => {
                self.figures.kept(if message.answers.is_empty() { Kept::Denial } else { Kept::Success });
                if renew && self.begin(wanted, client).is_some() {
                    self.figures.kept(Kept::Renewed);
                }
                Some(message)
            }
            Found::Old { message, tried: true, again } => {
                if again {
                    self.begin(wanted, client);
                }
                self.figures.kept(Kept::Old);
                Some(message)
            }
            Found::Old { tried: false, .. } | Found::Nothing => None,
        }
    }

    /// The answer; none if nobody has one. To be asked where [`Outside::at_once`] knows none.
    pub async fn ask(self: &Arc<Self>, wanted: &Wanted, client: IpAddr) -> Option<Message> {
        self.figures.kept(Kept::Missed);
        let found = self.cache.lock().get(wanted, Instant::now());
        let old = match found {
            Found::Fresh { message, .. } => return Some(message),
            Found::Old { message, .. } => Some(message),
            Found::Nothing => None,
        };
        let Some((_slot, asking)) =
            self.waiting.try_acquire(client).and_then(|slot| Some((slot, self.begin(wanted, client)?)))
        else {
            self.figures.kept(Kept::TooMany);
            return old;
        };
        let Some(old) = old else { return asking.await };
        match timeout(FOR_A_NEW_ONE, asking).await {
            Ok(Some(new)) if helps(&new) => Some(new),
            _ => {
                self.cache.lock().tried(wanted, Instant::now());
                self.figures.kept(Kept::Old);
                Some(old)
            }
        }
    }

    /// For Prometheus.
    pub fn figures(&self) -> String {
        let (successes, denials) = self.cache.lock().entries();
        self.figures.text(successes, denials)
    }

    /// Has upstream asked, if it is not asked already.
    fn begin(self: &Arc<Self>, wanted: &Wanted, client: IpAddr) -> Option<Asking> {
        let mut asked = self.asked.lock();
        if let Some(asking) = asked.get(wanted) {
            return Some(asking.clone());
        }
        let slot = self.in_flight.try_acquire(client)?;
        let asking = Arc::clone(self).find(wanted.clone(), slot).boxed().shared();
        // It comes to its end also when nobody waits any more.
        tokio::spawn(asking.clone());
        asked.insert(wanted.clone(), asking.clone());
        Some(asking)
    }

    async fn find(self: Arc<Self>, wanted: Wanted, _slot: Slot) -> Option<Message> {
        let upstream = self.routes.read().to(wanted.query.name());
        let mut found = upstream.find(&wanted).await;
        let now = Instant::now();
        match &mut found {
            // Others may be asked by now: what these said is not kept then.
            _ if !Arc::ptr_eq(&upstream, &self.routes.read().to(wanted.query.name())) => {}
            Some(message) if helps(message) => self.cache.lock().put(&wanted, message, now),
            _ => self.cache.lock().tried(&wanted, now),
        }
        self.asked.lock().remove(&wanted);
        found
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::border::CacheBounds;
    use futures::future::join_all;
    use hickory_proto::op::{MessageType, OpCode, Query};
    use hickory_proto::rr::rdata::A;
    use hickory_proto::rr::{RData, Record, RecordType};
    use tokio::net::UdpSocket;
    use tokio::sync::mpsc;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 244, 0, 2));

    /// A name server that knows one address for every name, and says what it is asked.
    async fn server(last: u8) -> (SocketAddr, mpsc::UnboundedReceiver<String>) {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (tell, asked) = mpsc::unbounded_channel();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 1500];
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let request = Message::from_vec(&buffer[..length]).unwrap();
                let mut answer = Message::new(request.metadata.id, MessageType::Response, OpCode::Query);
                answer.add_queries(request.queries.clone());
                let name = request.queries[0].name().clone();
                let _ = tell.send(name.to_string());
                answer.add_answer(Record::from_rdata(name, 60, RData::A(A::new(192, 0, 2, last))));
                socket.send_to(&answer.to_vec().unwrap(), client).await.unwrap();
            }
        });
        (address, asked)
    }

    fn wanted(name: &str) -> Wanted {
        let query = Query::query(Name::from_ascii(name).unwrap(), RecordType::A);
        Wanted { query, dnssec_ok: false, checking_disabled: false }
    }

    fn outside(names: &OutsideNames) -> Arc<Outside> {
        let outside = Arc::new(Outside::new(Arc::default()));
        outside.configure(names);
        outside
    }

    async fn ask(outside: &Arc<Outside>, name: &str) -> String {
        let found = outside.ask(&wanted(name), CLIENT).await;
        found.map_or_else(|| "nobody knows".to_owned(), |message| message.answers[0].data.to_string())
    }

    #[tokio::test]
    async fn each_domain_is_asked_of_its_own_servers() {
        let ((all, _), (corp, _), (lab, _)) = (server(1).await, server(2).await, server(3).await);
        let stubs = [("corp.example", corp), ("Lab.Corp.Example.", lab)].map(|(of, at)| (of.to_owned(), vec![at]));
        let mut names = OutsideNames { upstreams: vec![all], stub_domains: stubs.into(), ..OutsideNames::default() };
        let outside = outside(&names);
        for (name, address) in [
            ("www.example.", "192.0.2.1"),
            ("mycorp.example.", "192.0.2.1"),
            ("corp.example.", "192.0.2.2"),
            ("a.b.CORP.example.", "192.0.2.2"),
            ("a.lab.corp.example.", "192.0.2.3"),
        ] {
            assert_eq!(ask(&outside, name).await, address, "{name}");
        }
        names.stub_domains.clear();
        outside.configure(&names);
        assert_eq!(ask(&outside, "corp.example.").await, "192.0.2.1", "what was kept is forgotten");
    }

    #[tokio::test]
    async fn what_many_want_at_once_is_asked_once() {
        let (address, mut asked) = server(1).await;
        let outside = outside(&OutsideNames { upstreams: vec![address], ..OutsideNames::default() });
        let many = ["www.example.", "WWW.example."].into_iter().cycle().take(50).map(|name| ask(&outside, name));
        assert!(join_all(many).await.iter().all(|found| found == "192.0.2.1"));
        assert!(outside.at_once(&wanted("www.EXAMPLE."), CLIENT).is_some());
        assert_eq!(ask(&outside, "other.example.").await, "192.0.2.1");
        assert_eq!((asked.recv().await.unwrap(), asked.recv().await.unwrap()).1, "other.example.");
    }

    #[tokio::test]
    async fn one_client_leaves_slots_for_the_others() {
        let (address, _asked) = server(1).await;
        let mut outside = Outside::new(Arc::default());
        (outside.waiting, outside.in_flight) = (Slots::new(8), Slots::new(8));
        outside.configure(&OutsideNames { upstreams: vec![address], ..OutsideNames::default() });
        let outside = Arc::new(outside);
        // On this single-threaded runtime every request below is made before any query runs.
        let names: Vec<String> = (0..8).map(|number| format!("n{number}.example.")).collect();
        let greedy = join_all(names.iter().map(|name| ask(&outside, name)));
        let other = wanted("other.example.");
        let (greedy, modest) = futures::future::join(greedy, outside.ask(&other, IpAddr::from([10, 244, 0, 3]))).await;
        assert_eq!(greedy.iter().filter(|found| *found == "192.0.2.1").count(), 4);
        assert!(modest.is_some());
        assert_eq!(ask(&outside, "later.example.").await, "192.0.2.1", "slots are freed");
    }

    #[tokio::test]
    async fn servers_are_asked_in_their_order_or_all_at_once() {
        let ((first, mut one), (second, mut two)) = (server(1).await, server(1).await);
        let mut names = OutsideNames { upstreams: vec![first, second], ..OutsideNames::default() };
        let outside = outside(&names);
        ask(&outside, "in.order.").await;
        names.race = true;
        outside.configure(&names);
        ask(&outside, "in.a.race.").await;
        assert_eq!(one.recv().await.unwrap(), "in.order.");
        assert_eq!((one.recv().await.unwrap(), two.recv().await.unwrap()), ("in.a.race.".into(), "in.a.race.".into()));
    }

    #[tokio::test]
    async fn what_is_asked_for_often_is_asked_anew_before_it_is_too_old() {
        let (address, mut asked) = server(1).await;
        let cache = CacheBounds { max: 60, ..CacheBounds::default() };
        let outside = outside(&OutsideNames { upstreams: vec![address], cache, ..OutsideNames::default() });
        let then = Instant::now().checked_sub(Duration::from_secs(50)).unwrap();
        for name in ["few.example.", "many.example."] {
            let mut message = Message::new(1, MessageType::Response, OpCode::Query);
            message.add_answer(Record::from_rdata(Name::root(), 60, RData::A(A::new(192, 0, 2, 9))));
            outside.cache.lock().put(&wanted(name), &mut message, then);
        }
        assert!(outside.at_once(&wanted("few.example."), CLIENT).is_some());
        assert!((0..9).all(|_| outside.at_once(&wanted("many.example."), CLIENT).is_some()), "nobody waits for it");
        assert_eq!(asked.recv().await.unwrap(), "many.example.");
    }

    #[tokio::test]
    async fn an_old_answer_stands_in_while_nobody_answers() {
        // Nobody is there any more.
        let gone = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let cache = CacheBounds { max: 10, ..CacheBounds::default() };
        let mut names = OutsideNames { upstreams: vec![gone], cache, ..OutsideNames::default() };
        let outside = outside(&names);
        let mut message = Message::new(1, MessageType::Response, OpCode::Query);
        let record = Record::from_rdata(Name::root(), 60, RData::A(A::new(192, 0, 2, 9)));
        message.add_answer(record);
        let then = Instant::now().checked_sub(Duration::from_secs(11)).unwrap();
        outside.cache.lock().put(&wanted("old.example."), &mut message, then);
        assert!(outside.at_once(&wanted("old.example."), CLIENT).is_none(), "somebody may have a newer one");
        assert_eq!(ask(&outside, "old.example.").await, "192.0.2.9");
        assert!(outside.at_once(&wanted("old.example."), CLIENT).is_some(), "nobody waits again");
        assert_eq!(ask(&outside, "new.example.").await, "nobody knows");
        assert!(outside.figures().contains("coredns_cache_served_stale_total{server=\"dns://:53\"} 2\n"));
        names.upstreams = vec![server(1).await.0];
        outside.configure(&names);
        assert_eq!(ask(&outside, "old.example.").await, "192.0.2.1");
    }
}
