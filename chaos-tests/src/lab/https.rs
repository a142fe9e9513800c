//! A test HTTPS server on this machine that the masters of a local cluster can reach, for use as a webhook or an
//! aggregated API server.

use crate::cluster::Cluster;
use anyhow::{Context, Result};
use http::{HeaderMap, Request, Response, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::Value;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

/// Maps a URI, headers and a JSON body to a status code and a JSON body.
pub type Handler = fn(&Uri, &HeaderMap, Value) -> (u16, Value);

/// A running server, stopped on drop.
pub struct HttpsServer {
    /// The server's address on the bridge.
    pub ip: IpAddr,
    pub port: u16,
    /// The server's self-signed certificate (PEM).
    pub certificate: String,
    _runtime: Runtime,
}

impl HttpsServer {
    /// Starts a server whose certificate covers its IP address and `names`.
    ///
    /// # Errors
    /// The cluster has no bridge on this machine.
    pub fn start(c: &Cluster, names: &[&str], handler: Handler) -> Result<Self> {
        let config: Value = serde_yaml::from_str(&std::fs::read_to_string(c.dir().join("n1/config.yaml"))?)?;
        let gateway = config["insecureRegistries"][0]
            .as_str()
            .context("the bridge address is not in the node's configuration")?;
        let ip: IpAddr = gateway.parse().context("invalid bridge address")?;

        let mut alt_names = vec![ip.to_string()];
        alt_names.extend(names.iter().map(|name| (*name).to_owned()));
        let certified = rcgen::generate_simple_self_signed(alt_names)?;
        let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).map_err(anyhow::Error::msg)?;

        let config = ServerConfig::builder_with_provider(raftsman_util::tls::provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key)?;

        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((ip, 0))).context("failed to listen on the bridge")?;
        let port = listener.local_addr()?.port();
        runtime.spawn(serve(listener, TlsAcceptor::from(Arc::new(config)), handler));

        Ok(Self { ip, port, certificate: certified.cert.pem(), _runtime: runtime })
    }
}

async fn serve(listener: TcpListener, tls: TlsAcceptor, handler: Handler) {
    while let Ok((stream, _)) = listener.accept().await {
        let tls = tls.clone();
        tokio::spawn(async move {
            let Ok(stream) = tls.accept(stream).await else { return };
            let service = service_fn(move |request| async move { Ok::<_, Infallible>(handle(request, handler).await) });
            // Ignore clients that disconnect.
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn handle(request: Request<Incoming>, handler: Handler) -> Response<Full<Bytes>> {
    let (parts, body) = request.into_parts();
    let body = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    let (code, handler) = handler(&parts.uri, &parts.headers, serde_json::from_slice(&body).unwrap_or_default());
    let mut response = Response::new(Full::new(handler.to_string().into()));
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap_or_default();
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    response
}
