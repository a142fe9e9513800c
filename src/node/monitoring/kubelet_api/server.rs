//! Terminates TLS for the kubelet API, and passes authorized requests to the endpoints.

use super::auth::{Authorizer, Credential, Denial};
use super::endpoints::{Endpoints, NodeEndpoints};
use super::reviews::MasterReviews;
use super::route::Route;
use crate::http_server::{Body, Handler, Transport, reject_method, serve_http, text};
use crate::listener::{NodeWarnings, host_addresses, listen};
use futures::FutureExt as _;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode};
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_pki::{Derived, HostCredentials, Pems, RetirementGuard};
use raftsman_util::connection_slots::Slots;
use raftsman_util::tls::{ClientVerifier, Identity, server_config};
use rustls::ServerConfig;
use rustls::server::Acceptor;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections of clients other than masters and administrators, on all ports. gRPC connections do not count.
pub(super) const MAX_UNPRIVILEGED_CONNECTIONS: usize = 128;

pub struct KubeletApi {
    authorizer: Authorizer,
    endpoints: Arc<dyn Endpoints>,
    credentials: HostCredentials,
    tls: Derived<Arc<ServerConfig>>,
    /// Otherwise the handshake requires a client certificate.
    accepts_tokens: bool,
    unprivileged: Arc<Slots>,
}

impl KubeletApi {
    /// `masters` has the known masters' peer addresses, as `ip:port`, and `cache` the revoked certificates.
    pub fn for_node(
        config: &HostConfig,
        credentials: &HostCredentials,
        masters: Arc<RwLock<Vec<String>>>,
        cache: Arc<RwLock<ObjectCache>>,
        endpoints: NodeEndpoints,
    ) -> Arc<Self> {
        let reviews = MasterReviews::new(config.name.clone(), masters, config.ports.api, credentials.clone());
        let authorizer = Authorizer::new(Arc::new(reviews), cache);

        Self::new(authorizer, Arc::new(endpoints), credentials.clone(), config.kubelet.api_port() != 0)
    }

    pub(super) fn new(
        authorizer: Authorizer,
        endpoints: Arc<dyn Endpoints>,
        credentials: HostCredentials,
        accepts_tokens: bool,
    ) -> Arc<Self> {
        let tls = Derived::new(credentials.clone());
        let unprivileged = Slots::new(MAX_UNPRIVILEGED_CONNECTIONS);
        Arc::new(Self { authorizer, endpoints, credentials, tls, accepts_tokens, unprivileged })
    }

    /// Serves `kubelet.port` until it is dropped.
    pub async fn listen(self: Arc<Self>, config: &HostConfig, warnings: &dyn NodeWarnings) {
        let mut addresses = host_addresses(config, config.kubelet.api_port());
        // `ports.node` may be the same port, and serves the API already.
        addresses.remove(&SocketAddr::new(config.address, config.ports.node));

        let handler = move |stream: TcpStream, source: IpAddr| Arc::clone(&self).accept(stream, source).boxed();
        listen(warnings, "kubelet.port", addresses, &handler).await;
    }

    pub(super) async fn accept(self: Arc<Self>, stream: TcpStream, source: IpAddr) {
        if let Ok(Ok(hello)) = timeout(HANDSHAKE_TIMEOUT, LazyConfigAcceptor::new(Acceptor::default(), stream)).await {
            self.serve(hello, source).await;
        }
    }

    /// Completes the handshake of a connection whose ClientHello has been read, and serves it.
    pub async fn serve<T: Transport + 'static>(self: Arc<Self>, hello: StartHandshake<T>, source: IpAddr) {
        if let Err(error) = self.try_serve(hello, source).await {
            tracing::debug!(%error, "rejected a kubelet API connection");
        }
    }

    async fn try_serve<T: Transport + 'static>(
        self: Arc<Self>,
        hello: StartHandshake<T>,
        source: IpAddr,
    ) -> io::Result<()> {
        let config = self.tls.get(|pems| tls_config(pems, self.accepts_tokens))?;
        let stream = timeout(HANDSHAKE_TIMEOUT, hello.into_stream(config)).await??;

        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|leaf| leaf.to_vec());
        let is_privileged = certificate.as_ref().is_some_and(|der| self.authorizer.is_privileged(der));

        let stream = Box::new(RetirementGuard::new(stream, &self.credentials));
        let serving = serve_http(stream, Arc::new(Connection { api: Arc::clone(&self), source, certificate }));
        if is_privileged {
            serving.await;
        } else {
            let slot = self.unprivileged.acquire(source).ok_or_else(|| io::Error::other("too many connections"))?;
            slot.evicted().run_until_cancelled(serving).await;
        }
        Ok(())
    }
}

fn tls_config(pems: &Pems, accepts_tokens: bool) -> io::Result<Arc<ServerConfig>> {
    let identity = Identity { certificate: pems.certificate.as_bytes(), key: pems.key.as_bytes() };
    let clients = ClientVerifier::from_pem(pems.ca.as_bytes()).map_err(io::Error::other)?;
    let clients = if accepts_tokens { clients.allow_unauthenticated() } else { clients };

    let config = server_config(identity, Arc::new(clients), &[b"http/1.1"]).map_err(io::Error::other)?;
    Ok(Arc::new(config))
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    Some(token.trim()).filter(|token| scheme.eq_ignore_ascii_case("bearer") && !token.is_empty())
}

struct Connection {
    api: Arc<KubeletApi>,
    source: IpAddr,
    /// The client's verified certificate, as DER. It takes precedence over a token.
    certificate: Option<Vec<u8>>,
}

#[async_trait::async_trait]
impl Handler for Connection {
    async fn handle(&self, request: &Parts) -> Response<Body> {
        let certificate = self.certificate.as_deref().map(Credential::Certificate);
        let Some(credential) = certificate.or_else(|| bearer_token(&request.headers).map(Credential::Token)) else {
            return denied(&Denial::Unauthenticated);
        };

        if let Some(response) = reject_method(request) {
            return response;
        }

        let route = Route::parse(request.uri.path());
        match self.api.authorizer.authorize(self.source, credential, route.subresources()).await {
            Ok(()) => self.api.endpoints.respond(route, request.uri.query().unwrap_or_default()).await,
            Err(denial) => denied(&denial),
        }
    }
}

fn denied(denial: &Denial) -> Response<Body> {
    let status = match denial {
        Denial::Unauthenticated => StatusCode::UNAUTHORIZED,
        Denial::Forbidden { .. } => StatusCode::FORBIDDEN,
        Denial::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Denial::Overloaded => StatusCode::TOO_MANY_REQUESTS,
    };
    text(status, &denial.to_string())
}
