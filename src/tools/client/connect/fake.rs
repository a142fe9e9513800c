//! Scripted HTTPS servers for tests. Dropping a server simulates a killed process.

#![allow(clippy::unwrap_used)]

use crate::connect::Cluster;
use crate::kubeconfig::{Access, Target, admin_kubeconfig};
use raftsman_config::Role;
use raftsman_pki::{CertificateAuthority, HostProfile};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// How a fake server responds to a request.
#[derive(Clone)]
pub enum FakeResponse {
    /// A complete response.
    Json(u16, String),
    /// Starts a chunked response and keeps the connection open.
    Stream(String),
    /// Starts a chunked response, then closes the connection.
    Truncated(String),
    /// Sends nothing and keeps the connection open.
    Hang,
    /// Closes the connection without a response.
    Disconnect,
    /// Adds the header with the master's name to the inner response.
    FromMaster(&'static str, Box<FakeResponse>),
}

type Handler = dyn Fn(&str) -> FakeResponse + Send + Sync;

/// A fake server that stops when dropped.
pub struct Server {
    pub address: SocketAddr,
    /// Request lines, in order.
    pub requests: Arc<Mutex<Vec<String>>>,
    /// JSON bodies of the requests that had one.
    pub bodies: Arc<Mutex<Vec<Value>>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Creates servers that share one CA, and clients for them.
pub struct FakeCluster {
    ca: CertificateAuthority,
    /// Temporary kubeconfigs, deleted on drop.
    files: Mutex<Vec<tempfile::NamedTempFile>>,
}

impl Default for FakeCluster {
    fn default() -> Self {
        Self::new()
    }
}

impl FakeCluster {
    pub fn new() -> Self {
        let _ = rustls::crypto::CryptoProvider::clone(&raftsman_util::tls::provider()).install_default();
        Self { ca: CertificateAuthority::generate("fake").unwrap(), files: Mutex::default() }
    }

    pub fn ca_pem(&self) -> String {
        self.ca.certificate().to_owned()
    }

    pub fn pin(&self) -> String {
        raftsman_pki::pin(self.ca.certificate()).unwrap()
    }

    pub async fn server(&self, handler: impl Fn(&str) -> FakeResponse + Send + Sync + 'static) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();

        let profile = HostProfile {
            name: "m1".to_owned(),
            roles: vec![Role::Master],
            addresses: vec![address.ip()],
            kubernetes_service_ip: None,
            domain: "cluster.local".to_owned(),
            extra_sans: Vec::new(),
        };
        let issued = self.ca.issue_host(&profile).unwrap();
        let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).unwrap();
        let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).unwrap();

        let config = rustls::ServerConfig::builder_with_provider(raftsman_util::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));

        let requests: Arc<Mutex<Vec<String>>> = Arc::default();
        let bodies: Arc<Mutex<Vec<Value>>> = Arc::default();
        let recorded_bodies = Arc::clone(&bodies);
        let handler: Arc<Handler> = Arc::new(handler);
        let recorded_requests = Arc::clone(&requests);

        let task = tokio::spawn(async move {
            // Dropped with the task, which closes all connections.
            let mut connections = tokio::task::JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let acceptor = acceptor.clone();
                let handler = Arc::clone(&handler);
                let recorded_requests = Arc::clone(&recorded_requests);
                let recorded_bodies = Arc::clone(&recorded_bodies);
                connections.spawn(async move {
                    if let Ok(mut stream) = acceptor.accept(stream).await {
                        while let Some((line, body)) = read_request(&mut stream).await {
                            recorded_bodies.lock().unwrap().extend(serde_json::from_slice(&body));
                            recorded_requests.lock().unwrap().push(line.clone());
                            if !write_response(&mut stream, handler(&line)).await {
                                break;
                            }
                        }
                    }
                });
            }
        });

        Server { address, requests, bodies, task }
    }

    /// Flags that name a kubeconfig with these servers in this order.
    pub fn target(&self, servers: &[SocketAddr]) -> Target {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), self.kubeconfig(servers).to_string()).unwrap();
        let target = Target { kubeconfig: Some(file.path().to_owned()), ..Target::default() };
        self.files.lock().unwrap().push(file);
        target
    }

    /// A cluster whose kubeconfig lists these servers in this order.
    pub async fn cluster(&self, servers: &[SocketAddr]) -> Cluster {
        let kubeconfig = serde_json::from_value(self.kubeconfig(servers)).unwrap();
        Cluster::from_access(&Access::from_kubeconfig(kubeconfig, &Target::default(), "test").await.unwrap()).unwrap()
    }

    pub(super) fn kubeconfig(&self, servers: &[SocketAddr]) -> Value {
        let admin = self.ca.issue_client("kubernetes-admin", &["system:masters"]).unwrap();
        let urls: Vec<(String, String)> = servers
            .iter()
            .enumerate()
            .map(|(index, address)| (format!("m{index}"), format!("https://{address}")))
            .collect();
        admin_kubeconfig("fake", None, &urls, self.ca.certificate(), &admin)
    }
}

/// Serves discovery for pods, config maps, namespaces and deployments (with `scale`). `None` for other requests.
pub fn discovery_response(line: &str) -> Option<FakeResponse> {
    let resource = |plural: &str, singular: &str, kind: &str, namespaced: bool| {
        json!({
            "resource": plural, "singularResource": singular, "responseKind": {"kind": kind},
            "scope": if namespaced { "Namespaced" } else { "Cluster" },
            "subresources": if kind == "Deployment" { json!([{"subresource": "scale"}]) } else { json!([]) },
        })
    };
    let groups = |group: &str, resources: Value| {
        let group = json!({"metadata": {"name": group}, "versions": [{"version": "v1", "resources": resources}]});
        json!({"kind": "APIGroupDiscoveryList", "items": [group]}).to_string()
    };

    match line {
        "GET /api" => Some(FakeResponse::Json(
            200,
            groups(
                "",
                json!([
                    resource("pods", "pod", "Pod", true),
                    resource("configmaps", "configmap", "ConfigMap", true),
                    resource("namespaces", "namespace", "Namespace", false),
                ]),
            ),
        )),
        "GET /apis" => Some(FakeResponse::Json(
            200,
            groups("apps", json!([resource("deployments", "deployment", "Deployment", true),])),
        )),
        _ => None,
    }
}

/// Returns the request line without the HTTP version, and the body.
async fn read_request(stream: &mut (impl AsyncReadExt + Unpin)) -> Option<(String, Vec<u8>)> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    let head = String::from_utf8(head).unwrap();
    let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await.ok()?;
    let line = head.lines().next().unwrap();
    Some((line.trim_end_matches(" HTTP/1.1").to_owned(), body))
}

/// Returns `false` if the connection should be closed.
async fn write_response(stream: &mut (impl AsyncWriteExt + Unpin), response: FakeResponse) -> bool {
    let (master_header, response) = match response {
        FakeResponse::FromMaster(name, response) => {
            (format!("{}: {name}\r\n", crate::connect::masters::MASTER_HEADER), *response)
        }
        response => (String::new(), response),
    };

    let open = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n{master_header}transfer-encoding: chunked\r\n\r\n"
    );
    let chunk = |text: &str| {
        if text.is_empty() { String::new() } else { format!("{:x}\r\n{text}\r\n", text.len()) }
    };

    match response {
        FakeResponse::Json(code, body) => {
            let text = format!(
                "HTTP/1.1 {code} Code\r\ncontent-type: application/json\r\n{master_header}content-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(text.as_bytes()).await.is_ok() && stream.flush().await.is_ok()
        }
        FakeResponse::Stream(text) => {
            let _ = stream.write_all(format!("{open}{}", chunk(&text)).as_bytes()).await;
            let _ = stream.flush().await;
            std::future::pending::<()>().await;
            false
        }
        FakeResponse::Truncated(text) => {
            let _ = stream.write_all(format!("{open}{}", chunk(&text)).as_bytes()).await;
            let _ = stream.flush().await;
            false
        }
        FakeResponse::Hang => std::future::pending().await,
        FakeResponse::Disconnect | FakeResponse::FromMaster(..) => false,
    }
}
