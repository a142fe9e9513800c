//! The node's gRPC server. Authorizes each call by the organization in the client certificate.

use super::{AgentService, ImageStoreService, LayersService};
use crate::conn_sync::ConnSyncService;
use crate::error::AgentError;
use crate::fencing::FencingService;
use crate::stream::{Identity, Transport};
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use parking_lot::RwLock;
use raftsman_config::Role;
use raftsman_node_backups::VolumeJobService;
use raftsman_node_monitoring::kubelet_api::KubeletApi;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_pki::{Derived, HostIdentity, Pems, RetirementGuard};
use raftsman_proto::v1::agent_server::AgentServer;
use raftsman_proto::v1::fencing_server::FencingServer;
use raftsman_proto::v1::image_store_server::ImageStoreServer;
use raftsman_proto::v1::layers_server::LayersServer;
use raftsman_proto::v1::support_server::SupportServer;
use raftsman_proto::v1::witness_server::WitnessServer;
use raftsman_support::ReportService;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::{Request, Status};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The certificate organization of masters.
const MASTERS: &str = "raftsman:masters";
/// The certificate organization of nodes.
const NODES: &str = "system:nodes";
/// The certificate organization of administrators, who also have full API access.
const ADMINISTRATORS: &str = "system:masters";

/// The maximum of HTTP/2. Unread data also counts against this window, so with a smaller one a pod that does not read its
/// input would stop all other requests on the connection.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// Ends the streams of a master that has vanished. An attachment would otherwise block its container's output forever.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// The gRPC services of a node.
#[derive(Clone)]
pub struct Services {
    /// For masters.
    pub agent: AgentService,
    /// For masters and administrators.
    pub store: ImageStoreService,
    /// For masters and nodes.
    pub layers: LayersService,
    /// For masters and nodes.
    pub witness: ConnSyncService,
    /// For masters and nodes.
    pub fencing: FencingService,
    /// For masters.
    pub support: ReportService,
    /// For masters.
    pub volume_jobs: Option<VolumeJobService>,
    /// Not gRPC. It authorizes its own requests.
    pub kubelet_api: Arc<KubeletApi>,
}

/// Checks that a DER certificate has one of `organizations` and that its host's role has not been revoked.
fn authorize(der: &[u8], organizations: &[&str], cache: &RwLock<ObjectCache>, allowed: &str) -> Result<(), String> {
    let mut reason = format!("only {allowed} may use this service of a node");
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return Err(reason) };
    let host = HostIdentity::from_der(der).unwrap_or_default();

    let subject_organizations =
        certificate.subject().iter_organization().filter_map(|organization| organization.as_str().ok());
    for organization in subject_organizations.filter(|organization| organizations.contains(organization)) {
        let role = match organization {
            MASTERS => Role::Master,
            NODES => Role::Node,
            _ => return Ok(()),
        };
        match cache.read().check_host(&host, role) {
            Ok(()) => return Ok(()),
            Err(rejection) => reason = rejection.to_string(),
        }
    }

    Err(reason)
}

/// Admits masters and, if given, members of the organization `other`.
fn interceptor(
    cache: Arc<RwLock<ObjectCache>>,
    other: Option<&'static str>,
    allowed: &'static str,
) -> impl Fn(Request<()>) -> Result<Request<()>, Status> + Clone {
    let organizations: Vec<&str> = [MASTERS].into_iter().chain(other).collect();

    move |request| {
        let certificates = request.peer_certs();
        let leaf = certificates.as_ref().and_then(|certificates| certificates.first());
        let leaf = leaf.ok_or_else(|| Status::unauthenticated("a client certificate is required"))?;
        authorize(leaf, &organizations, &cache, allowed).map_err(Status::permission_denied)?;
        Ok(request)
    }
}

/// Binds `address` and returns a future that serves it and `tunnels` until `shutdown`.
///
/// # Errors
///
/// The address is in use, or the certificate does not match the key.
pub async fn serve(
    services: Services,
    identity: &Identity,
    address: SocketAddr,
    tunnels: BoxStream<'static, Box<dyn Transport>>,
    shutdown: CancellationToken,
) -> Result<impl Future<Output = ()> + Send + use<>, AgentError> {
    let failed = |reason: String| AgentError::Listen { address: address.to_string(), reason };
    let tls = Derived::new(identity.credentials().clone());
    tls.get(Pems::grpc_server_config).map_err(|error| failed(format!("host.crt, host.key or ca.crt: {error}")))?;

    let listener = TcpListener::bind(address).await.map_err(|error| failed(error.to_string()))?;
    raftsman_sys::cap_tcp_rto(listener.as_fd());

    let cache = Arc::clone(&services.agent.cache);
    let only = |other, allowed| interceptor(Arc::clone(&cache), other, allowed);
    let administrators = only(Some(ADMINISTRATORS), "masters and administrators");
    let logs = Some(&services.agent.logs).filter(|logs| logs.config.is_enabled());
    let log_search = logs.map(|logs| raftsman_logs::search::server(logs.store.clone(), only(None, "masters")));
    let volume_jobs = services.volume_jobs.map(|jobs| jobs.into_server(only(None, "masters")));

    let router = Server::builder()
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .add_optional_service(log_search)
        .add_optional_service(volume_jobs)
        .add_service(ImageStoreServer::with_interceptor(services.store, administrators))
        .add_service(AgentServer::with_interceptor(services.agent, only(None, "masters")))
        .add_service(SupportServer::with_interceptor(services.support, only(None, "masters")))
        .add_service(LayersServer::with_interceptor(services.layers, only(Some(NODES), "masters and nodes")))
        .add_service(FencingServer::with_interceptor(services.fencing, only(Some(NODES), "masters and nodes")))
        .add_service(WitnessServer::with_interceptor(services.witness, only(Some(NODES), "masters and nodes")));

    let credentials = identity.credentials().clone();
    let kubelet_api = services.kubelet_api;
    Ok(async move {
        let connections = super::tls::accept(listener, tunnels, tls, kubelet_api, shutdown.clone());
        let connections = connections.map_ok(move |stream| RetirementGuard::new(stream, &credentials));
        let served = router.serve_with_incoming_shutdown(connections, shutdown.cancelled_owned()).await;
        if let Err(error) = served {
            tracing::error!(%error, "node gRPC server failed");
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::connect_channel;
    use crate::testing::{FakeImages, FakeNetwork, FakePods, TestPki};
    use raftsman_logs::host::HostLogs;
    use raftsman_logs::store::{Limits, Store};
    use raftsman_node_monitoring::kubelet_api::fakes::{self, Login};
    use raftsman_proto::v1::agent_client::AgentClient;
    use raftsman_proto::v1::layers_client::LayersClient;
    use raftsman_proto::v1::support_client::SupportClient;
    use raftsman_proto::v1::{HostReportRequest, ListImagesRequest, MeetRequest};
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpStream;
    use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

    /// Starts a server on loopback and returns its address.
    async fn start_server(pki: &TestPki) -> SocketAddr {
        start_server_with(pki, Arc::default()).await
    }

    async fn start_server_with(pki: &TestPki, cache: Arc<RwLock<ObjectCache>>) -> SocketAddr {
        let images: Arc<dyn raftsman_runtime::interface::Images> = Arc::new(FakeImages);
        let log_store = Store::open(tempfile::tempdir().unwrap().path(), Limits::default()).unwrap();
        let services = Services {
            kubelet_api: fakes::api(pki, Arc::default(), Arc::clone(&cache), true),
            agent: AgentService {
                faults: Arc::default(),
                pods: Arc::new(FakePods::new()),
                images: Arc::clone(&images),
                history: Arc::default(),
                logs: HostLogs::new(log_store, "n1", "cluster", Default::default()),
                host_ips: Vec::new(),
                cache,
            },
            store: ImageStoreService { images: Arc::clone(&images) },
            layers: LayersService { images, rendezvous: Arc::default() },
            fencing: FencingService::new("n1"),
            support: ReportService(serde_json::Value::Null),
            volume_jobs: None,
            witness: ConnSyncService {
                addresses: Arc::new(FakeNetwork::default()),
                unresponsive: tokio::sync::watch::Sender::default().subscribe(),
            },
        };

        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let tunnels = Box::pin(futures::stream::empty::<Box<dyn Transport>>());
        tokio::spawn(serve(services, &identity(pki, NODES), address, tunnels, CancellationToken::new()).await.unwrap());
        address
    }

    fn identity(pki: &TestPki, organization: &str) -> Identity {
        let (ca, certificate, key) = pki.host(organization);
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("ca.crt", ca), ("host.crt", certificate), ("host.key", key)] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        Identity::load(dir.path()).unwrap()
    }

    #[tokio::test]
    async fn closes_connection_after_handshake_timeout() {
        let address = start_server(&TestPki::new()).await;
        let mut silent = TcpStream::connect(address).await.unwrap();
        tokio::time::pause();
        let mut rest = [0];
        let read = tokio::time::timeout(Duration::from_secs(60), silent.read(&mut rest)).await;
        assert_eq!(read.unwrap().unwrap_or(0), 0);
    }

    #[tokio::test]
    async fn http_clients_reach_the_kubelet_api_and_not_grpc() {
        let pki = TestPki::new();
        let address = start_server(&pki).await;
        let pods = fakes::request(&pki, address, Login::Token("in-pods"), "GET /pods").await;
        assert_eq!(pods, Some((200, "Pods".to_owned())));
        let call = fakes::request(&pki, address, Login::Anonymous, "POST /raftsman.v1.Agent/ListImages").await;
        assert_eq!(call.map(|(code, _)| code), Some(401));
    }

    #[tokio::test]
    async fn grpc_needs_a_certificate_also_from_a_client_with_a_token() {
        let pki = TestPki::new();
        let address = start_server(&pki).await;
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pki.host(NODES).0));
        let endpoint = Endpoint::from_shared(format!("https://{address}")).unwrap().tls_config(tls).unwrap();
        let mut request = Request::new(ListImagesRequest {});
        request.metadata_mut().insert("authorization", "Bearer in-proxy".parse().unwrap());
        assert!(AgentClient::new(endpoint.connect_lazy()).list_images(request).await.is_err());
        let call = fakes::request(&pki, address, Login::Token("in-proxy"), "GET /raftsman.v1.Agent/ListImages").await;
        assert_eq!(call, Some((200, "Unknown".to_owned())));
    }

    #[tokio::test]
    async fn anonymous_connections_lock_out_neither_masters_nor_other_addresses() {
        let pki = &TestPki::new();
        let address = start_server(pki).await;
        let get = move |source, login| async move {
            fakes::request_on(pki, fakes::connect_from(source, address).await, login, "GET /pods").await
        };

        let mut idle = Vec::new();
        for _ in 0..fakes::MAX_CONNECTIONS {
            idle.push(get([127, 0, 0, 1], Login::Anonymous).await.unwrap());
        }
        assert!(get([127, 0, 0, 1], Login::Anonymous).await.is_none());
        assert!(get([127, 0, 0, 1], Login::Certificate(pki, NODES)).await.is_none());

        // A master may share its address with pods.
        assert_eq!(get([127, 0, 0, 1], Login::Certificate(pki, MASTERS)).await.unwrap().0.0, 200);
        let channel = connect_channel(&identity(pki, MASTERS).endpoint(&address.to_string()).unwrap()).await.unwrap();
        AgentClient::new(channel).list_images(ListImagesRequest {}).await.unwrap();
        assert_eq!(get([127, 0, 0, 2], Login::Token("in-pods")).await.unwrap().0.0, 200);
    }

    #[tokio::test]
    async fn removed_hosts_are_refused_on_open_connections() {
        let pki = TestPki::new();
        let cache = Arc::<RwLock<ObjectCache>>::default();
        let address = start_server_with(&pki, Arc::clone(&cache)).await.to_string();

        for (organization, table, key, record) in [
            (MASTERS, raftsman_pki::MEMBER_RECORDS, "2", r#"{"name": "n1", "wants": "gone"}"#),
            (NODES, raftsman_pki::REVOCATIONS, "node.n1", r#"{"issuedUntil": 1700000000000}"#),
        ] {
            let channel = connect_channel(&identity(&pki, organization).endpoint(&address).unwrap()).await.unwrap();
            let mut client = LayersClient::new(channel);
            let request = MeetRequest { digest: "sha256:a".to_owned(), node: "n1".to_owned() };
            client.meet(request.clone()).await.unwrap();

            cache.write().put(table, &(String::new(), key.to_owned()), record.as_bytes()).unwrap();
            assert_eq!(client.meet(request).await.unwrap_err().code(), tonic::Code::PermissionDenied, "{organization}");
        }
    }

    #[tokio::test]
    async fn nodes_may_use_layers_but_not_agent_service() {
        let pki = TestPki::new();
        let address = start_server(&pki).await.to_string();
        for (organization, layers, rest) in [(MASTERS, true, true), (NODES, true, false), ("others", false, false)] {
            let channel = connect_channel(&identity(&pki, organization).endpoint(&address).unwrap()).await.unwrap();
            let request = MeetRequest { digest: "sha256:a".to_owned(), node: "n1".to_owned() };
            let meet_result = LayersClient::new(channel.clone()).meet(request).await;
            let report = SupportClient::new(channel.clone()).host_report(HostReportRequest {}).await;
            assert_eq!(report.is_ok(), rest, "{organization}");
            let listed = AgentClient::new(channel).list_images(ListImagesRequest {}).await;
            assert_eq!((meet_result.is_ok(), listed.is_ok()), (layers, rest), "{organization}");
        }
    }
}
