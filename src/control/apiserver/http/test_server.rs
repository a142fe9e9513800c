//! A test server on loopback with its own CA.
#![allow(clippy::unwrap_used, reason = "tests")]

use crate::config::ApiConfig;
use crate::http::{Operation, Operations, Server, ServerTls};
use crate::stream::NodeClients;
use crate::write::{Api, Caller};
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftsman_apimachinery::status::Status;
use raftsman_state::memory::MemoryStore;
use raftsman_util::tls::{Identity, Trust, client_config};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(super) struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl TestCa {
    pub(super) fn new() -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "authority");
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    pub(super) fn sign(&self, name: &str, organisation: &str, hosts: &[&str]) -> (String, String) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, organisation);
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Issues an administrator's certificate that expires `not_after` after the Unix epoch.
    pub(super) fn sign_admin_until(&self, not_after: std::time::Duration) -> (String, String) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "admin");
        params.distinguished_name.push(DnType::OrganizationName, "system:masters");
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + not_after;
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }
}

/// Serves no cluster operations.
struct NoOperations;

#[async_trait::async_trait]
impl Operations for NoOperations {
    fn is_open(&self, _: &[&str]) -> bool {
        false
    }

    fn moves_service(&self, _: &Method, _: &[&str]) -> bool {
        false
    }

    async fn execute(&self, _: Operation) -> Result<Option<(u16, Value)>, Status> {
        Ok(None)
    }
}

pub(super) struct TestServer {
    pub ca: TestCa,
    pub address: SocketAddr,
    pub api: Arc<Api>,
    pub shutdown: CancellationToken,
    pub drain_tracker: TaskTracker,
    pub task: tokio::task::JoinHandle<()>,
}

/// Creates a new cluster's initial objects, and the default roles that all users have.
pub(super) async fn bootstrap(api: &Api) {
    let caller = Caller { term: None, ..Caller::leader(0) };
    crate::bootstrap(api, &caller).await.unwrap();
    let basic = |name: &str| matches!(name, "system:basic-user" | "system:discovery" | "system:public-info-viewer");
    crate::create_default_roles(api, &caller, basic).await.unwrap();
}

pub(super) async fn start_server() -> TestServer {
    start_server_with(ApiConfig::default()).await
}

pub(super) async fn start_server_with(config: ApiConfig) -> TestServer {
    start_server_with_operations(config, Arc::new(NoOperations)).await
}

pub(super) async fn start_server_with_operations(config: ApiConfig, operations: Arc<dyn Operations>) -> TestServer {
    let ca = TestCa::new();
    let (certificate, key) = ca.sign("m1", "raftsman:masters", &["127.0.0.1"]);
    let tls = ServerTls::new(raftsman_pki::Pems { ca: ca.pem.clone(), certificate, key }.into());

    let api = Api::new(Arc::new(MemoryStore::default()), config);
    bootstrap(&api).await;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let shutdown = CancellationToken::new();
    let nodes = Arc::new(NodeClients::plain());
    let server = Server::new(api.clone(), &tls, nodes, operations, address.to_string(), None).unwrap();
    let drain_tracker = server.drain_tracker();

    let serving = server.run(listener, shutdown.clone());
    let task = tokio::spawn(async { serving.await.unwrap() });

    TestServer { ca, address, api, shutdown, drain_tracker, task }
}

impl TestServer {
    pub(super) async fn connect(&self, identity: Option<(String, String)>, alpn: &[u8]) -> TlsStream<TcpStream> {
        let identity = identity
            .as_ref()
            .map(|(certificate, key)| Identity { certificate: certificate.as_bytes(), key: key.as_bytes() });
        let config = client_config(Trust::CaBundle(self.ca.pem.as_bytes()), identity, &[alpn]).unwrap();
        let stream = TcpStream::connect(self.address).await.unwrap();
        TlsConnector::from(Arc::new(config))
            .connect(ServerName::IpAddress(self.address.ip().into()), stream)
            .await
            .unwrap()
    }

    pub(super) async fn send(&self, stream: TlsStream<TcpStream>, alpn: &[u8], path: &str) -> Response<Incoming> {
        let io = TokioIo::new(stream);
        let request = Request::builder().uri(format!("https://{}{path}", self.address)).header("host", "x");
        let request = request.body(Empty::<Bytes>::new()).unwrap();

        if alpn == b"h2" {
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await.unwrap()
        } else {
            let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await.unwrap()
        }
    }

    pub(super) async fn get(&self, identity: Option<(String, String)>, alpn: &[u8], path: &str) -> (u16, Value) {
        let stream = self.connect(identity, alpn).await;
        let response = self.send(stream, alpn, path).await;
        let code = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (code, serde_json::from_slice(&body).unwrap_or_default())
    }

    pub(super) fn admin(&self) -> Option<(String, String)> {
        Some(self.ca.sign("admin", "system:masters", &[]))
    }
}
