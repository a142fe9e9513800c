//! Test helpers: fake pods on localhost, a proxy in front of them, and a client.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::plan::Plan;
use crate::plan::hosts::HostPattern;
use crate::plan::route::{Route, WeightedBackend};
use crate::plan::table::{Backend, ListenerId, ListenerProtocol, Stream, Table, TableBuilder};
use crate::plan::testing::{BASE_OBJECTS, plan};
use crate::serve::{AccessLogFormat, AccessLogger, ListenerConfig, Proxy, SharedState};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream, UdpSocket};

pub type Body = BoxBody<Bytes, Infallible>;

pub fn full(text: impl Into<Bytes>) -> Body {
    Full::new(text.into()).boxed()
}

/// A fake pod that counts its requests.
pub struct FakePod {
    pub address: SocketAddr,
    pub requests: Arc<AtomicUsize>,
}

impl FakePod {
    pub async fn start<F, R>(handler: F) -> Self
    where
        F: Fn(Request<Incoming>) -> R + Clone + Send + 'static,
        R: Future<Output = Response<Body>> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&requests);

        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let handler = handler.clone();
                let count = Arc::clone(&count);
                let service = service_fn(move |request| {
                    count.fetch_add(1, Ordering::Relaxed);
                    let handler = handler(request);
                    async move { Ok::<_, Infallible>(handler.await) }
                });

                tokio::spawn(async move {
                    let builder = auto::Builder::new(TokioExecutor::new());
                    let _ = builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
                });
            }
        });

        Self { address, requests }
    }

    /// Echoes the method, URI, host and client address.
    pub async fn echo() -> Self {
        Self::start(|request| async move {
            let header =
                |name: &str| request.headers().get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
            let text =
                format!("{} {} {} {}", request.method(), request.uri(), header("host"), header("x-forwarded-for"));
            Response::new(full(text))
        })
        .await
    }

    /// Reads each request and closes the connection without responding.
    pub async fn crashing() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&requests);

        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                // EOF and spurious readiness do not count as requests.
                if stream.read(&mut [0; 1024]).await.is_ok_and(|read| read > 0) {
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
        });

        Self { address, requests }
    }

    /// An address that refuses connections.
    pub async fn dead() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self { address: listener.local_addr().unwrap(), requests: Arc::default() }
    }

    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }
}

/// Starts a proxy with one worker. Every backend gets `pods` as its endpoints.
pub fn start_proxy(objects: &str, pods: &[&FakePod]) -> Proxy {
    let shared = SharedState::new(AccessLogger::start(AccessLogFormat::Off, 1).unwrap(), false, 1);
    let address = "127.0.0.1:0".parse().unwrap();
    let listeners =
        [ListenerConfig { port: 80, address, tls: false }, ListenerConfig { port: 443, address, tls: true }];
    let proxy = Proxy::start(shared, &listeners).unwrap();
    update(&proxy, plan(&format!("{BASE_OBJECTS}{objects}")), pods);
    proxy
}

/// Replaces the routing table and the endpoints.
pub fn update(proxy: &Proxy, plan: Plan, pods: &[&FakePod]) {
    let addresses: Vec<SocketAddr> = pods.iter().map(|pod| pod.address).collect();
    proxy.shared.replace_table(plan.table, |pool| pool.set_endpoints(&addresses));
}

/// An Ingress that routes everything to one Service.
pub const CATCH_ALL_INGRESS: &str = "
kind: Ingress
metadata: { name: all, namespace: default }
spec: { defaultBackend: { service: { name: web, port: { number: 1 } } } }
";

/// Sends a request on a new connection and returns the buffered response.
pub async fn send(proxy: &Proxy, request: http::request::Builder, body: impl Into<Bytes>) -> Response<String> {
    let stream = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);

    let mut request = request.body(Full::new(body.into())).unwrap();
    request.headers_mut().entry(http::header::HOST).or_insert(http::HeaderValue::from_static("a.com"));

    let (parts, body) = sender.send_request(request).await.unwrap().into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    Response::from_parts(parts, String::from_utf8_lossy(&bytes).into_owned())
}

/// Its local port is assigned by the kernel.
pub const UDP_LISTENER: ListenerId = ListenerId { port: 53, local_port: Some(0) };

/// Routes [`UDP_LISTENER`] to one weighted backend for each pod. The backend has the pod's port.
pub fn udp_table(pods: &[(&UdpSocket, u32)]) -> Table {
    let mut draft = TableBuilder::default();
    let mut route = Route::default();
    for &(pod, weight) in pods {
        let backend = draft.add_backend(Backend { port: pod.local_addr().unwrap().port(), ..Backend::default() });
        route.backends.push(WeightedBackend { backend: Some(backend), weight, ..WeightedBackend::default() });
    }
    let stream = Stream { route: draft.add_route(route), terminate: false };
    draft.add_stream(UDP_LISTENER, &HostPattern::Any, stream);
    draft.open_listener(UDP_LISTENER, ListenerProtocol::Udp);
    draft.finish()
}
