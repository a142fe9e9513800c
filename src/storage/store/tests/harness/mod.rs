//! Test harness: runs the members of a cluster in one process, over loopback with mutual TLS.

use raftsman_pki::Pems;
use raftsman_state::store::{ChangeError, ChangeOutcome, MemberChange, Store};
use raftsman_state::{Body, Compare, Key, Meta, Op, Outcome, Resource, Txn, View};
use raftsman_store::{MASTERS, MemberAddress, Profile, RaftStore, StoreConfig};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tonic::Request;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};

/// Returns a loopback address unique to this process, so that no other process takes a port that was found free.
pub fn loopback_ip() -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(127, 0, 0, 0).to_bits() | std::process::id()).into()
}

/// A running member: the store and the server for its peer port.
pub struct RunningMember {
    pub store: Arc<RaftStore>,
    server: Option<Runtime>,
}

impl Drop for RunningMember {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.shutdown_background();
        }
        let store = self.store.clone();
        // One runtime must not be blocked on from a thread of another.
        std::thread::spawn(move || store.crash()).join().unwrap();
    }
}

pub struct Cluster {
    root: PathBuf,
    pub addresses: Vec<MemberAddress>,
    ca: TestCa,
    tls: Vec<Pems>,
    pub running: Vec<Option<RunningMember>>,
    pub settings: fn(&mut StoreConfig),
    /// How many members are listed in the configuration of a starting member.
    pub configured_members: usize,
    /// The member that speaks the protocol of release 0.2.0 and before; 0 if none does.
    old_member: Arc<AtomicU64>,
    // Declared last, so that it is removed after the members have stopped.
    _directory: tempfile::TempDir,
}

impl Cluster {
    /// Starts `size` voters and waits until all are ready and a leader is elected.
    pub async fn start(size: u64, settings: fn(&mut StoreConfig)) -> Self {
        let _ = tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_test_writer()
            .try_init();

        let directory = tempfile::tempdir().unwrap();
        let ca = test_ca();
        let listeners: Vec<TcpListener> = (0..size).map(|_| TcpListener::bind((loopback_ip(), 0)).unwrap()).collect();
        let addresses: Vec<MemberAddress> = (1..=size)
            .zip(&listeners)
            .map(|(id, port)| MemberAddress { id, name: format!("m{id}"), address: port.local_addr().unwrap() })
            .collect();
        let tls = addresses.iter().map(|member| certificate(&ca, &member.name)).collect();
        drop(listeners);

        let root = directory.path().to_owned();
        let running = (0..size).map(|_| None).collect();
        let mut cluster = Self {
            _directory: directory,
            root,
            addresses,
            ca,
            tls,
            running,
            settings,
            configured_members: usize::MAX,
            old_member: Arc::default(),
        };

        for id in 1..=size {
            cluster.run(id).await;
        }
        cluster.leader().await;
        for id in 1..=size {
            cluster.ready(id).await;
        }

        cluster
    }

    pub fn config(&self, id: u64) -> StoreConfig {
        let index = id as usize - 1;
        let directory = self.root.join(format!("m{id}"));
        let members = self.addresses.iter().take(self.configured_members.max(index + 1)).cloned().collect();
        let mut config = StoreConfig::new("test", id, members, directory, self.tls[index].clone());
        (self.settings)(&mut config);
        config
    }

    /// Opens a store, in its own directory, that does not belong to the cluster: a member of another cluster, or not a
    /// master.
    pub async fn open_outsider(&self, cluster: &str, organisation: &str) -> Arc<RaftStore> {
        let mut config = self.config(1);
        config.cluster_id = cluster.to_owned();
        config.data_dir = self.root.join("foreign");
        config.profile = Profile::Lan;
        config.tls = certificate_with_org(&self.ca, "m1", organisation).into();
        RaftStore::open(config).await.unwrap()
    }

    pub fn directory(&self, id: u64) -> PathBuf {
        self.root.join(format!("m{id}"))
    }

    /// Starts a member, with whatever its directory holds.
    pub async fn run(&mut self, id: u64) {
        let config = self.config(id);
        let store = RaftStore::open(config).await.unwrap();
        let server =
            serve(&store, self.addresses[id as usize - 1].address, &self.tls[id as usize - 1], self.old_member.clone());
        self.running[id as usize - 1] = Some(RunningMember { store, server: Some(server) });
    }

    /// Starts a member that sends and accepts requests as release 0.2.0 and those before it do.
    pub async fn run_old(&mut self, id: u64) {
        self.old_member.store(id, Ordering::Release);
        self.run(id).await;
        self.store(id).confirm_cluster_level();
    }

    /// Restarts the member from [`Self::run_old`] with the current protocol.
    pub async fn upgrade_old(&mut self) {
        let id = self.old_member.load(Ordering::Acquire);
        self.crash(id).await;
        self.old_member.store(0, Ordering::Release);
        self.run(id).await;
    }

    pub fn store(&self, id: u64) -> Arc<RaftStore> {
        self.running[id as usize - 1].as_ref().unwrap().store.clone()
    }

    pub fn ids(&self) -> Vec<u64> {
        self.addresses.iter().map(|m| m.id).filter(|id| self.running[*id as usize - 1].is_some()).collect()
    }

    /// Stops a member abruptly, as in a crash.
    pub async fn crash(&mut self, id: u64) {
        let running = self.running[id as usize - 1].take().unwrap();
        tokio::task::spawn_blocking(move || drop(running)).await.unwrap();
    }

    /// Waits until all running members agree on a leader that is established.
    pub async fn leader(&self) -> u64 {
        let started = Instant::now();
        loop {
            let leaderships: Vec<_> = self.ids().iter().map(|id| *self.store(*id).leadership().borrow()).collect();
            if let Some(leader) = leaderships[0].leader
                && leaderships.iter().all(|s| s.leader == Some(leader) && s.term == leaderships[0].term)
                && self.running[leader as usize - 1].is_some()
                && self.store(leader).leadership().borrow().leading == Some(leaderships[0].term)
            {
                return leader;
            }

            assert!(started.elapsed() < Duration::from_secs(20), "no leader: {leaderships:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Allocates an address and a certificate for one more member, without starting it.
    pub fn add_host(&mut self, id: u64) -> MemberAddress {
        self.add_named_host(id, format!("m{id}"))
    }

    pub fn add_named_host(&mut self, id: u64, name: String) -> MemberAddress {
        let port = TcpListener::bind((loopback_ip(), 0)).unwrap();
        let member = MemberAddress { id, name, address: port.local_addr().unwrap() };
        assert_eq!(self.addresses.len() as u64 + 1, id);
        self.tls.push(certificate(&self.ca, &member.name));
        self.addresses.push(member.clone());
        self.running.push(None);
        member
    }

    /// Sends a change to the current leader, retrying until it succeeds or is rejected.
    pub async fn try_change(&self, change: &MemberChange) -> Result<ChangeOutcome, ChangeError> {
        let started = Instant::now();
        loop {
            let leader = self.ids().into_iter().find(|id| self.store(*id).leadership().borrow().leading.is_some());
            let result = match leader {
                Some(leader) => self.store(leader).change_members(change.clone()).await,
                None => Err(ChangeError::NotLeader { leader: None }),
            };

            match result {
                Err(ChangeError::NotLeader { .. } | ChangeError::NotYet(_) | ChangeError::OutcomeUnknown(_))
                    if started.elapsed() < Duration::from_secs(30) =>
                {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                result => return result,
            }
        }
    }

    pub async fn change(&self, change: MemberChange) -> ChangeOutcome {
        match self.try_change(&change).await {
            Ok(changed) => changed,
            Err(error) => panic!("{change:?}: {error}"),
        }
    }

    /// Adds a voter and starts it.
    pub async fn join(&mut self, replaces: Option<u64>) -> u64 {
        let id = self.addresses.len() as u64 + 1;
        let MemberAddress { name, address, .. } = self.add_host(id);
        let address = address.to_string();
        let key = format!("key of {name}");
        let added = self.change(MemberChange::Add { name, address, voter: true, replaces, key }).await;
        assert_eq!(added.member, id);
        self.run(id).await;
        id
    }

    /// Starts a learner that is to replace a stopped member, with that member's name and address.
    pub async fn join_at_address_of(&mut self, old: u64) -> u64 {
        let id = self.addresses.len() as u64 + 1;
        let MemberAddress { name, address, .. } = self.addresses[old as usize - 1].clone();
        self.add_named_host(id, name.clone());
        self.addresses[id as usize - 1].address = address;
        let address = address.to_string();
        let key = format!("key of member {id}");
        self.change(MemberChange::Add { name, address, voter: false, replaces: Some(old), key }).await;
        self.run(id).await;
        id
    }

    /// Waits until every running member sees exactly `voters` as members, all voting.
    pub async fn wait_for_voters(&self, voters: &[u64]) {
        self.wait_for_voters_except(0, voters).await;
    }

    /// Like `wait_for_voters`, but ignores the member `except`.
    pub async fn wait_for_voters_except(&self, except: u64, voters: &[u64]) {
        for id in self.ids().into_iter().filter(|id| *id != except) {
            let mut members = self.store(id).members();
            let converged = members.wait_for(|members| {
                members.all.iter().map(|member| member.id).eq(voters.iter().copied())
                    && members.all.iter().all(|member| member.voter)
            });
            let waited = tokio::time::timeout(Duration::from_secs(30), converged).await.map(drop);
            assert!(waited.is_ok(), "member {id} knows {:?}", self.store(id).members().borrow());
        }
    }

    /// Waits until a member serves and votes.
    pub async fn ready(&self, id: u64) {
        let mut health = self.store(id).health();
        let ready = health.wait_for(|health| health.ready);
        let waited = tokio::time::timeout(Duration::from_secs(30), ready).await.map(drop);
        assert!(waited.is_ok(), "member {id}: {:?}", self.store(id).health().borrow());
    }

    pub async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        self.ids().into_iter().find(|id| *id != leader).unwrap()
    }
}

/// Removes what an old member would neither send nor read.
fn as_old_member_sees(mut request: Request<()>, old_member: u64) -> Request<()> {
    let old_member = old_member.to_string();
    let is_old = |key: &str| request.metadata().get(key).is_some_and(|member| *member == *old_member);

    if is_old("raftsman-member") || is_old("raftsman-target") {
        request.metadata_mut().remove("raftsman-cluster-v2");
    }
    request
}

fn serve(store: &RaftStore, address: SocketAddr, tls: &Pems, old_member: Arc<AtomicU64>) -> Runtime {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let service = InterceptedService::new(store.peers_service(), move |request| {
        Ok(as_old_member_sees(request, old_member.load(Ordering::Acquire)))
    });
    let settings = ServerTlsConfig::new()
        .identity(Identity::from_pem(&tls.certificate, &tls.key))
        .client_ca_root(Certificate::from_pem(&tls.ca));
    let serving = Server::builder().tls_config(settings).unwrap().tcp_nodelay(true).add_service(service);
    runtime.spawn(async move { serving.serve(address).await.unwrap() });
    runtime
}

pub struct TestCa {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

pub fn test_ca() -> TestCa {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "test authority");
    let pem = params.self_signed(&key).unwrap().pem();
    TestCa { pem, issuer: Issuer::new(params, key) }
}

pub fn certificate(ca: &TestCa, name: &str) -> Pems {
    certificate_with_org(ca, name, MASTERS)
}

pub fn certificate_with_org(ca: &TestCa, name: &str, organisation: &str) -> Pems {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(vec![name.to_owned(), loopback_ip().to_string()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, organisation);
    let certificate = params.signed_by(&key, &ca.issuer).unwrap().pem();
    Pems { ca: ca.pem.clone(), certificate, key: key.serialize_pem() }
}

/// Settings for tests that expect no election: a busy machine can exceed the LAN profile's election timeout.
pub fn stable_leader(config: &mut StoreConfig) {
    config.profile = Profile::Wan;
}

pub fn key(name: &str) -> Key {
    Key::new(&Resource::from("configmaps"), "default", name)
}

/// Creates an object; fails if it exists.
pub fn create(name: &str, text: &str) -> Txn {
    Txn { compares: vec![Compare::Absent(key(name))], ..put(name, text) }
}

pub fn put(name: &str, text: &str) -> Txn {
    let op = Op::Put { key: key(name), meta: Arc::new(Meta::default()), body: Body::plain(text.to_owned()) };
    Txn { ops: vec![op], ..Txn::default() }
}

pub fn committed(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Committed(_))
}

/// Dumps the objects and history of the test resource, for comparing views.
pub fn content(view: &View) -> Vec<String> {
    let Some(table) = view.table(&Resource::from("configmaps")) else {
        return Vec::new();
    };
    let objects = table.list(None, None).map(|o| format!("{o:?} {}", String::from_utf8_lossy(&o.json())));
    let history = table.changes_after(table.floor()).unwrap().map(|c| format!("{c:?}"));
    objects.chain(history).chain([format!("revision {} floor {}", view.revision(), table.floor())]).collect()
}

pub async fn wait_until(failure_message: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(20), "{failure_message}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
