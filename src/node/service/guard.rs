//! Who may ask for what, by the organisation in their certificate.

use super::{AgentService, LayersService, StoreService};
use crate::error::AgentError;
use crate::promise::FencingService;
use crate::stream::Identity;
use crate::witness::WitnessService;
use crate::world::World;
use parking_lot::RwLock;
use raftsman_api::config::Role;
use raftsman_pki::HostIdentity;
use raftsman_proto::v1::agent_server::AgentServer;
use raftsman_proto::v1::fencing_server::FencingServer;
use raftsman_proto::v1::image_store_server::ImageStoreServer;
use raftsman_proto::v1::layers_server::LayersServer;
use raftsman_proto::v1::witness_server::WitnessServer;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Certificate, Identity as TlsIdentity, Server, ServerTlsConfig};
use tonic::{Request, Status};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The organisation that masters' certificates have.
const MASTERS: &str = "raftsman:masters";
/// That of nodes.
const NODES: &str = "system:nodes";
/// That of administrators, who may do everything by the API too.
const ADMINISTRATORS: &str = "system:masters";

/// All that a node serves.
#[derive(Clone)]
pub struct Services {
    /// For masters.
    pub agent: AgentService,
    /// For masters and administrators.
    pub store: StoreService,
    /// For masters and nodes.
    pub layers: LayersService,
    /// For masters and nodes.
    pub witness: WitnessService,
    /// For masters and nodes.
    pub fencing: FencingService,
}

/// Who connects and does not finish the handshake is let go after this.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Checks that a certificate (DER) is of one of these organisations, and that its host has not lost that role.
fn check(der: &[u8], organizations: &[&str], world: &RwLock<World>, who: &str) -> Result<(), String> {
    let mut why = format!("only {who} may use this service of a node");
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return Err(why) };
    let host = HostIdentity::from_der(der).unwrap_or_default();
    let own = certificate.subject().iter_organization().filter_map(|organization| organization.as_str().ok());
    for organization in own.filter(|organization| organizations.contains(organization)) {
        let role = match organization {
            MASTERS => Role::Master,
            NODES => Role::Node,
            _ => return Ok(()),
        };
        match world.read().revocations.check(&host, role) {
            Ok(()) => return Ok(()),
            Err(rejection) => why = rejection.to_string(),
        }
    }
    Err(why)
}

/// Lets in masters, and whoever else is of this organisation.
fn interceptor(
    world: Arc<RwLock<World>>,
    other: Option<&'static str>,
    who: &'static str,
) -> impl Fn(Request<()>) -> Result<Request<()>, Status> + Clone {
    let organizations: Vec<&str> = [MASTERS].into_iter().chain(other).collect();
    move |request| {
        let certificates = request.peer_certs();
        let own = certificates.as_ref().and_then(|certificates| certificates.first());
        let own = own.ok_or_else(|| Status::unauthenticated("a client certificate is needed"))?;
        check(own, &organizations, &world, who).map_err(Status::permission_denied)?;
        Ok(request)
    }
}

/// Listens at `address`, and serves until `shutdown`.
///
/// # Errors
/// The address is in use, or certificate and key do not fit.
pub async fn serve(
    services: Services,
    identity: &Identity,
    address: SocketAddr,
    shutdown: CancellationToken,
) -> Result<impl Future<Output = ()> + Send + use<>, AgentError> {
    let failed = |reason: String| AgentError::Listen { address: address.to_string(), reason };
    let tls = ServerTlsConfig::new()
        .identity(TlsIdentity::from_pem(&identity.certificate, &identity.key))
        .client_ca_root(Certificate::from_pem(&identity.ca))
        .timeout(HANDSHAKE);
    let mut server = Server::builder().tcp_nodelay(true).tls_config(tls).map_err(|error| failed(error.to_string()))?;
    let listener = TcpListener::bind(address).await.map_err(|error| failed(error.to_string()))?;
    raftsman_runtime::resend_soon(listener.as_fd());
    let world = Arc::clone(&services.agent.world);
    let only = |other, who| interceptor(Arc::clone(&world), other, who);
    let administrators = only(Some(ADMINISTRATORS), "masters and administrators");
    let router = server
        .add_service(ImageStoreServer::with_interceptor(services.store, administrators))
        .add_service(AgentServer::with_interceptor(services.agent, only(None, "masters")))
        .add_service(LayersServer::with_interceptor(services.layers, only(Some(NODES), "masters and nodes")))
        .add_service(FencingServer::with_interceptor(services.fencing, only(Some(NODES), "masters and nodes")))
        .add_service(WitnessServer::with_interceptor(services.witness, only(Some(NODES), "masters and nodes")));
    Ok(async move {
        let served =
            router.serve_with_incoming_shutdown(TcpListenerStream::new(listener), shutdown.cancelled_owned()).await;
        if let Err(error) = served {
            tracing::error!(%error, "the node's service has ended");
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::reach;
    use crate::testing::{FakeImages, FakeNetwork, FakePods, TestPki};
    use raftsman_proto::v1::agent_client::AgentClient;
    use raftsman_proto::v1::layers_client::LayersClient;
    use raftsman_proto::v1::{ListImagesRequest, MeetRequest};
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpStream;

    /// Serves on loopback; gives the address.
    async fn serving(pki: &TestPki) -> SocketAddr {
        serving_with(pki, Arc::default()).await
    }

    async fn serving_with(pki: &TestPki, world: Arc<RwLock<World>>) -> SocketAddr {
        let images: Arc<dyn raftsman_runtime::border::Images> = Arc::new(FakeImages);
        let services = Services {
            agent: AgentService {
                pods: Arc::new(FakePods::new()),
                images: Arc::clone(&images),
                network: Arc::new(FakeNetwork::default()),
                past: Arc::default(),
                host_ips: Vec::new(),
                world,
            },
            store: StoreService { images: Arc::clone(&images) },
            layers: LayersService { images, meeting: Arc::default() },
            fencing: FencingService::new("n1"),
            witness: WitnessService {
                addresses: Arc::new(FakeNetwork::default()),
                silent: tokio::sync::watch::Sender::default().subscribe(),
            },
        };
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        tokio::spawn(serve(services, &identity(pki, NODES), address, CancellationToken::new()).await.unwrap());
        address
    }

    fn identity(pki: &TestPki, organization: &str) -> Identity {
        let (ca, certificate, key) = pki.host(organization);
        Identity { ca, certificate, key }
    }

    #[tokio::test]
    async fn who_says_nothing_is_let_go() {
        let address = serving(&TestPki::new()).await;
        let mut silent = TcpStream::connect(address).await.unwrap();
        tokio::time::pause();
        let mut rest = [0];
        let read = tokio::time::timeout(Duration::from_secs(60), silent.read(&mut rest)).await;
        assert_eq!(read.unwrap().unwrap_or(0), 0);
    }

    #[tokio::test]
    async fn removed_hosts_are_refused_on_open_connections() {
        let (pki, world) = (TestPki::new(), Arc::<RwLock<World>>::default());
        let address = serving_with(&pki, Arc::clone(&world)).await.to_string();
        for (organization, table, key, record) in [
            (MASTERS, raftsman_pki::MEMBER_RECORDS, "2", r#"{"name": "n1", "wants": "gone"}"#),
            (NODES, raftsman_pki::REVOCATIONS, "node.n1", r#"{"issuedUntil": 1700000000000}"#),
        ] {
            let channel = reach(&identity(&pki, organization).channel(&address).unwrap()).await.unwrap();
            let mut client = LayersClient::new(channel);
            let request = MeetRequest { digest: "sha256:a".to_owned(), node: "n1".to_owned() };
            client.meet(request.clone()).await.unwrap();
            world.write().put(table, &(String::new(), key.to_owned()), record.as_bytes()).unwrap();
            assert_eq!(client.meet(request).await.unwrap_err().code(), tonic::Code::PermissionDenied, "{organization}");
        }
    }

    #[tokio::test]
    async fn nodes_get_layers_and_nothing_else() {
        let pki = TestPki::new();
        let address = serving(&pki).await.to_string();
        for (organization, layers, rest) in [(MASTERS, true, true), (NODES, true, false), ("others", false, false)] {
            let channel = reach(&identity(&pki, organization).channel(&address).unwrap()).await.unwrap();
            let request = MeetRequest { digest: "sha256:a".to_owned(), node: "n1".to_owned() };
            let met = LayersClient::new(channel.clone()).meet(request).await;
            let listed = AgentClient::new(channel).list_images(ListImagesRequest {}).await;
            assert_eq!((met.is_ok(), listed.is_ok()), (layers, rest), "{organization}");
        }
    }
}
