use super::pending::MAX_PENDING;
use super::streams::Registration;
use super::*;
use raftsman_config::Role;
use raftsman_master_base::revocations::revoke;
use raftsman_pki::{CertificateAuthority, HostProfile, Pems};
use raftsman_proto::v1::master_message::Message;
use raftsman_proto::v1::tunnels_server::TunnelsServer;
use raftsman_proto::v1::{MasterMessage, TunnelData};
use raftsman_state::memory::MemoryStore;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::Streaming;
use tonic::transport::{Certificate, Channel, Endpoint, Identity, Server, ServerTlsConfig};

type Messages = mpsc::Receiver<Result<MasterMessage, Status>>;

/// Masters m1 and m2 on loopback, with one store.
struct Fixture {
    ca: CertificateAuthority,
    store: Arc<MemoryStore>,
    members: Vec<MemberInfo>,
    brokers: Vec<Arc<TunnelBroker>>,
}

impl Fixture {
    async fn start() -> Self {
        let ca = CertificateAuthority::generate("test").unwrap();
        let mut fixture = Self { ca, store: Arc::default(), members: Vec::new(), brokers: Vec::new() };

        let mut listeners = Vec::new();
        for id in 1..=2 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            fixture.members.push(MemberInfo { id, name: format!("m{id}"), address, voter: true });
            listeners.push(listener);
        }

        let (_, members) = watch::channel(Arc::new(Members { all: fixture.members.clone() }));
        let router = Arc::new(Router::default());
        for (member, listener) in fixture.members.clone().into_iter().zip(listeners) {
            let pems = fixture.issue(&member.name, Role::Master);
            let tls = ServerTlsConfig::new()
                .identity(Identity::from_pem(&pems.certificate, &pems.key))
                .client_ca_root(Certificate::from_pem(&pems.ca));

            let store = fixture.store.clone();
            let router = router.clone();
            let credentials = HostCredentials::from(pems);
            let broker = Arc::new(TunnelBroker::new(member.id, &credentials, members.clone(), store, router));

            let service = TunnelsServer::new(TunnelService(broker.clone()));
            let server = Server::builder().tls_config(tls).unwrap().add_service(service);
            tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
            fixture.brokers.push(broker);
        }

        let store = fixture.store.clone();
        tokio::spawn(async move { router.follow(&*store).await });
        fixture
    }

    fn issue(&self, name: &str, role: Role) -> Pems {
        let profile = HostProfile {
            name: name.to_owned(),
            roles: vec![role],
            addresses: Vec::new(),
            kubernetes_service_ip: None,
            domain: "cluster.local".to_owned(),
            extra_sans: Vec::new(),
        };
        let issued = self.ca.issue_host(&profile).unwrap();
        Pems { ca: self.ca.certificate().to_owned(), certificate: issued.certificate, key: issued.key }
    }

    /// Gives m2 the stream of node n1.
    fn connect_node(&self) -> (Registration, Messages) {
        let (out, requests) = mpsc::channel(8);
        (self.brokers[1].streams.register("n1", out), requests)
    }

    /// Lets m1 request a tunnel to n1.
    fn request_tunnel(&self, wait_for_stream: bool) -> JoinHandle<Result<Box<dyn Io>, String>> {
        let broker = self.brokers[0].clone();
        tokio::spawn(async move { broker.open("n1", wait_for_stream).await.map_err(|error| error.to_string()) })
    }
}

async fn client(pems: &Pems, master: &str) -> TunnelsClient<Channel> {
    let endpoint = Endpoint::new(format!("https://{master}")).unwrap().tls_config(pems.client_tls_by_address());
    TunnelsClient::new(endpoint.unwrap().connect().await.unwrap())
}

async fn next_dial_back(requests: &mut Messages) -> DialBack {
    match requests.recv().await.unwrap().unwrap().message {
        Some(Message::DialBack(request)) => request,
        other => panic!("{other:?}"),
    }
}

async fn dial_back(host: &Pems, request: &DialBack) -> Result<(mpsc::Sender<TunnelData>, Streaming<TunnelData>), Code> {
    let (to_master, outbound) = mpsc::channel(8);
    to_master.try_send(TunnelData { id: request.id, ..TunnelData::default() }).unwrap();
    let response = client(host, &request.master).await.open(ReceiverStream::new(outbound)).await;
    Ok((to_master, response.map_err(|status| status.code())?.into_inner()))
}

#[tokio::test]
async fn only_the_requested_node_opens_a_tunnel_and_only_once() {
    let fixture = Fixture::start().await;
    let requested = fixture.request_tunnel(true);
    tokio::task::yield_now().await;
    let (_registration, mut requests) = fixture.connect_node();
    let request = next_dial_back(&mut requests).await;
    assert_eq!(request.master, fixture.members[0].address);
    assert_eq!(dial_back(&fixture.issue("n2", Role::Node), &request).await.err(), Some(Code::NotFound));
    assert_eq!(dial_back(&fixture.issue("n1", Role::Master), &request).await.err(), Some(Code::PermissionDenied));
    let node = fixture.issue("n1", Role::Node);
    let (to_master, mut from_master) = dial_back(&node, &request).await.unwrap();
    assert_eq!(dial_back(&node, &request).await.err(), Some(Code::NotFound));

    let mut tunnel = requested.await.unwrap().unwrap();
    tunnel.write_u8(1).await.unwrap();
    assert_eq!(&from_master.message().await.unwrap().unwrap().data[..], [1]);
    to_master.send(TunnelData { id: 0, data: vec![2].into() }).await.unwrap();
    assert_eq!(tunnel.read_u8().await.unwrap(), 2);
    drop(tunnel);
    assert!(!matches!(from_master.message().await, Ok(Some(_))), "the tunnel has ended");
}

#[tokio::test]
async fn a_revoked_node_loses_its_tunnel_and_opens_no_other() {
    let fixture = Fixture::start().await;
    let (_registration, mut requests) = fixture.connect_node();
    let node = fixture.issue("n1", Role::Node);
    let requested = fixture.request_tunnel(true);
    let _open = dial_back(&node, &next_dial_back(&mut requests).await).await.unwrap();
    let mut tunnel = requested.await.unwrap().unwrap();
    revoke(&*fixture.store, Role::Node, "n1", "").await.unwrap();
    assert_eq!(timeout(Duration::from_secs(60), tunnel.read(&mut [0])).await.unwrap().unwrap(), 0);

    let requested = fixture.request_tunnel(true);
    assert_eq!(dial_back(&node, &next_dial_back(&mut requests).await).await.err(), Some(Code::PermissionDenied));
    let error = requested.await.unwrap().err().unwrap();
    assert!(error.contains("did not connect back") && error.contains("master m1"), "{error}");
}

#[tokio::test]
async fn only_a_master_requests_a_tunnel_and_only_to_itself() {
    let fixture = Fixture::start().await;
    let (_registration, mut requests) = fixture.connect_node();
    let m1 = &fixture.members[0].address;
    let m2 = &fixture.members[1].address;
    for (role, target, allowed) in [(Role::Node, m1, false), (Role::Master, m2, false), (Role::Master, m1, true)] {
        let dial_back = Some(DialBack { master: target.clone(), id: 1 });
        let request = TunnelRequest { node: "n1".to_owned(), dial_back, wait_for_stream: false };
        let response = client(&fixture.issue("m1", role), m2).await.request_tunnel(request).await;
        assert_eq!(response.err().map(|status| status.code()), (!allowed).then_some(Code::PermissionDenied));
        assert_eq!(requests.try_recv().is_ok(), allowed, "{role:?} to {target}");
    }
}

#[tokio::test]
async fn a_failure_names_its_cause() {
    let fixture = Fixture::start().await;
    let error = fixture.request_tunnel(false).await.unwrap().err().unwrap();
    assert!(error.starts_with("no master that responded is connected to the node"), "{error}");

    let results = [Err(Status::not_found("")), Err(Status::unavailable("it is down"))];
    assert!(explain(&fixture.members, &results).ends_with("; master m2 could not be asked: it is down"));
}

#[tokio::test]
async fn the_end_of_a_replaced_stream_leaves_the_new_one_registered() {
    let fixture = Fixture::start().await;
    let replaced = fixture.connect_node();
    let (_registration, mut requests) = fixture.connect_node();
    drop(replaced);

    let _requested = fixture.request_tunnel(false);
    assert_eq!(next_dial_back(&mut requests).await.master, fixture.members[0].address);
}

#[test]
fn pending_tunnels_are_bounded_and_withdrawn_on_drop() {
    let table = PendingTunnels::default();
    let mut all: Vec<_> = (0..MAX_PENDING).map(|_| table.insert("n1").unwrap()).collect();
    assert!(table.insert("n2").is_none());
    let withdrawn = all.pop().unwrap().id;
    assert!(table.take("n1", withdrawn).is_none() && table.insert("n2").is_some());
}
