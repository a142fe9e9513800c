//! Serves `healthCheckNodePort`: external load balancers ask each node over HTTP whether it has local endpoints of a
//! Service.

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_openapi::api::core::v1::Service;
use raftsman_network::interface::ServiceEntry;
use raftsman_node_objects::cache::Name;
use raftsman_util::task::SpawnBoxed;
use serde_json::json;
use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Retry delay when the port cannot be bound.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Concurrent connections per port.
const MAX_CONNECTIONS: usize = 64;

/// The health check of one Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealthCheck {
    port: u16,
    /// Number of ready endpoints on this node.
    local_endpoints: usize,
}

impl HealthCheck {
    /// `None` if the Service needs no health check on this node.
    pub fn from_service(service: &Service, entry: &ServiceEntry) -> Option<Self> {
        let port = service.spec.as_ref()?.health_check_node_port.filter(|_| !entry.foreign)?;
        let port = u16::try_from(port).ok().filter(|port| *port != 0)?;
        let endpoints = entry.ports.iter().flat_map(|port| &port.endpoints);
        let local_endpoints: HashSet<_> =
            endpoints.filter(|endpoint| endpoint.local && endpoint.ready).map(|endpoint| endpoint.ip).collect();
        Some(Self { port, local_endpoints: local_endpoints.len() })
    }
}

/// This node's health check servers, by Service.
#[derive(Default)]
pub struct HealthCheckServers(BTreeMap<Name, (u16, watch::Sender<usize>, JoinSet<()>)>);

impl HealthCheckServers {
    /// Starts, updates or stops the server of a Service.
    pub fn set(&mut self, name: &Name, check: Option<HealthCheck>) {
        let Some(HealthCheck { port, local_endpoints }) = check else {
            self.0.remove(name);
            return;
        };

        if let Some((_, count, _)) = self.0.get(name).filter(|(served, ..)| *served == port) {
            count.send_replace(local_endpoints);
            return;
        }

        // Stop the old server first, since it may hold the same port.
        self.0.remove(name);
        let (count, counted) = watch::channel(local_endpoints);
        let mut server = JoinSet::new();
        server.spawn_boxed(serve(name.clone(), port, counted));
        self.0.insert(name.clone(), (port, count, server));
    }
}

async fn listen(port: u16) -> std::io::Result<TcpListener> {
    // Dual-stack if possible, otherwise IPv4.
    match TcpListener::bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))).await {
        Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
            TcpListener::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))).await
        }
        bound => bound,
    }
}

async fn serve(name: Name, port: u16, count: watch::Receiver<usize>) {
    let mut warned = false;
    let listener = loop {
        match listen(port).await {
            Ok(listener) => break listener,
            Err(error) if !std::mem::replace(&mut warned, true) => {
                tracing::warn!(service = ?name, port, %error, "failed to listen on healthCheckNodePort; retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(BIND_RETRY_DELAY).await;
    };

    let mut connections = JoinSet::new();
    loop {
        while connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        while connections.try_join_next().is_some() {}

        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };

        let name = name.clone();
        let count = count.clone();
        let reply = service_fn(move |_: Request<Incoming>| {
            let reply = health_response(&name, *count.borrow());
            async move { Ok::<_, Infallible>(reply) }
        });

        connections.spawn_boxed(async move {
            let mut server = http1::Builder::new();
            server.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT).keep_alive(false);
            // Errors only mean that the client went away.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, server.serve_connection(TokioIo::new(stream), reply)).await;
        });
    }
}

/// The same response as kube-proxy's.
fn health_response((namespace, name): &Name, local_endpoints: usize) -> Response<Full<Bytes>> {
    let body = json!({
        "service": { "namespace": namespace, "name": name },
        "localEndpoints": local_endpoints,
        "serviceProxyHealthy": true,
    });

    let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
    if local_endpoints == 0 {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }

    for (header, value) in [
        ("content-type", "application/json".to_owned()),
        ("x-content-type-options", "nosniff".to_owned()),
        ("x-load-balancing-endpoint-weight", local_endpoints.to_string()),
    ] {
        if let Ok(value) = value.parse() {
            response.headers_mut().insert(header, value);
        }
    }

    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    async fn get(port: u16) -> Option<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.ok()?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.ok()?;
        Some(response)
    }

    #[tokio::test]
    async fn serves_local_endpoint_count_until_removed() {
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let mut checks = HealthCheckServers::default();
        let name = ("ns".to_owned(), "web".to_owned());

        checks.set(&name, Some(HealthCheck { port, local_endpoints: 0 }));
        let response = loop {
            match get(port).await {
                Some(response) => break response,
                None => tokio::task::yield_now().await,
            }
        };
        assert!(response.starts_with("HTTP/1.1 503") && response.contains(r#""localEndpoints":0"#), "{response}");

        checks.set(&name, Some(HealthCheck { port, local_endpoints: 2 }));
        let response = get(port).await.unwrap();
        assert!(
            response.starts_with("HTTP/1.1 200") && response.contains("x-load-balancing-endpoint-weight: 2"),
            "{response}"
        );
        assert!(response.contains(r#""name":"web""#) && response.contains(r#""namespace":"ns""#), "{response}");

        checks.set(&name, None);
        while get(port).await.is_some() {
            tokio::task::yield_now().await;
        }
    }
}
