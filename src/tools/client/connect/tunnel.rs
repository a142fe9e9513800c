//! Clients that reach their server through an HTTP `CONNECT` or SOCKS5 proxy. TLS to the server runs inside the tunnel.

use crate::connect::transport::{client_with, with_tls};
use futures::FutureExt as _;
use http::Uri;
use hyper::rt::{Read, Write};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connection, HttpConnector};
use hyper_util::client::proxy::matcher::Intercept;
use kube::{Client, Config};
use raftsman_util::error::error_chain;
use raftsman_util::proxy::server_port;
use std::io;
use std::time::Duration;
use tower::{Service, ServiceExt as _};

const SOCKS_PORT: u16 = 1080;

/// Builds a client for the server of `config`.
pub(super) fn client(config: &Config, proxy: &Intercept) -> anyhow::Result<Client> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);

    match proxy.uri().scheme_str() {
        Some("http") => client_over(http_tunnel(proxy, tcp), config, proxy),
        Some("https") => {
            // As in kubectl, the kubeconfig's CA also verifies the proxy.
            let mut trust = config.clone();
            trust.tls_server_name = None;
            client_over(http_tunnel(proxy, with_tls(&trust, tcp)?), config, proxy)
        }
        _ => {
            let socks = SocksV5::new(with_port(proxy.uri(), proxy.uri().port_u16().unwrap_or(SOCKS_PORT))?, tcp);
            let socks = match proxy.raw_auth() {
                Some((user, password)) => socks.with_auth(user.to_owned(), password.to_owned()),
                None => socks,
            };
            client_over(socks, config, proxy)
        }
    }
}

fn http_tunnel<C>(proxy: &Intercept, connector: C) -> Tunnel<C> {
    let tunnel = Tunnel::new(proxy.uri().clone(), connector);
    match proxy.basic_auth() {
        Some(credentials) => tunnel.with_auth(credentials.clone()),
        None => tunnel,
    }
}

fn with_port(url: &Uri, port: u16) -> Result<Uri, http::uri::InvalidUri> {
    format!("{}://{}:{port}", url.scheme_str().unwrap_or_default(), url.host().unwrap_or_default()).parse()
}

fn client_over<T>(tunnel: T, config: &Config, proxy: &Intercept) -> anyhow::Result<Client>
where
    T: Service<Uri> + Clone + Send + Sync + 'static,
    T::Response: Connection + Read + Write + Send + Unpin + 'static,
    T::Future: Send + 'static,
    T::Error: std::error::Error + Send + Sync + 'static,
{
    let tls = with_tls(config, tunnel)?;
    let server = with_port(&config.cluster_url, server_port(&config.cluster_url))?;
    let proxy = proxy.uri().clone();
    let limit = config.connect_timeout.unwrap_or(Duration::MAX);

    let connector = tower::service_fn(move |_: Uri| {
        let connecting = tls.clone().oneshot(server.clone());
        let proxy = proxy.clone();
        async move {
            let reason = match tokio::time::timeout(limit, connecting).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => error_chain(&*error),
                Err(_) => format!("no connection within {} s", limit.as_secs()),
            };
            // Without a source: callers show only the innermost cause, and must not blame the server for it.
            Err(io::Error::other(format!("through proxy {proxy}: {reason}")))
        }
        .boxed()
    });

    client_with(config, connector)
}

#[cfg(test)]
mod tests {
    use crate::connect::Cluster;
    use crate::connect::fake::{FakeCluster, FakeResponse};
    use crate::kubeconfig::{Access, Target};
    use http::Method;
    use serde_json::json;
    use std::net::{Ipv4Addr, SocketAddr};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    /// Serves one `CONNECT` request. Requires the credentials `user:p@ss`.
    async fn http_handshake(client: &mut TcpStream) -> Option<TcpStream> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read_u8().await.ok()?.into());
        }

        if !head.contains("Proxy-Authorization: Basic dXNlcjpwQHNz\r\n") {
            client.write_all(b"HTTP/1.1 407 No\r\n\r\n").await.ok()?;
            return None;
        }

        let server = TcpStream::connect(head.strip_prefix("CONNECT ")?.split(' ').next()?).await.ok();
        let status = if server.is_some() { 200 } else { 502 };
        client.write_all(format!("HTTP/1.1 {status} Status\r\n\r\n").as_bytes()).await.ok()?;
        server
    }

    /// Serves one SOCKS5 request for an IPv4 address, without authentication (RFC 1928).
    async fn socks_handshake(client: &mut TcpStream) -> Option<TcpStream> {
        client.read_exact(&mut [0; 3]).await.ok()?;
        client.write_all(&[5, 0]).await.ok()?;
        client.read_exact(&mut [0; 4]).await.ok()?;
        let address = (Ipv4Addr::from(client.read_u32().await.ok()?), client.read_u16().await.ok()?);
        let server = TcpStream::connect(address).await.ok()?;
        client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await.ok()?;
        Some(server)
    }

    async fn proxy(is_socks: bool) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();

        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let server =
                        if is_socks { socks_handshake(&mut client).await } else { http_handshake(&mut client).await };
                    tokio::io::copy_bidirectional(&mut client, &mut server?).await.ok()
                });
            }
        });

        address
    }

    async fn cluster(fake: &FakeCluster, servers: &[SocketAddr], proxy_url: &str) -> Cluster {
        let mut kubeconfig = fake.kubeconfig(servers);
        kubeconfig["clusters"][0]["cluster"]["proxy-url"] = json!(proxy_url);
        let kubeconfig = serde_json::from_value(kubeconfig).unwrap();
        Cluster::from_access(&Access::from_kubeconfig(kubeconfig, &Target::default(), "test").await.unwrap()).unwrap()
    }

    #[tokio::test]
    async fn write_fails_over_through_a_proxy() {
        let fake = FakeCluster::new();
        let dead = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let server = fake.server(|_| FakeResponse::Json(200, json!({ "ok": true }).to_string())).await;
        for url in [format!("http://user:p%40ss@{}", proxy(false).await), format!("socks5://{}", proxy(true).await)] {
            let cluster = cluster(&fake, &[dead, server.address], &url).await;
            let created = cluster.write(Method::POST, "/api/v1/namespaces", "application/json", &json!({})).await;
            assert_eq!(created.unwrap()["ok"], true, "{url}");
        }
    }

    #[tokio::test]
    async fn bypassed_proxy_is_not_parsed() {
        let fake = FakeCluster::new();
        let server = fake.server(|_| FakeResponse::Json(200, "{}".to_owned())).await;
        let mut kubeconfig = fake.kubeconfig(&[server.address]);
        kubeconfig["clusters"][0]["cluster"]["proxy-url"] = json!("not a URL");
        let target = Target { bypass_proxy: true, ..Target::default() };
        let access = Access::from_kubeconfig(serde_json::from_value(kubeconfig).unwrap(), &target, "test").await;
        Cluster::from_access(&access.unwrap()).unwrap().read("/version").await.unwrap();
    }

    #[tokio::test]
    async fn rejection_names_the_proxy_and_is_not_bypassed() {
        let fake = FakeCluster::new();
        let proxy = proxy(false).await;
        let server = fake.server(|_| FakeResponse::Json(200, "{}".to_owned())).await;
        let cluster = cluster(&fake, &[server.address], &format!("http://user:wrong@{proxy}")).await;
        let error = cluster.read("/version").await.unwrap_err().to_string();
        assert!(error.contains(&format!("through proxy http://{proxy}/")), "{error}");
        assert!(error.contains("authorization required") && !error.contains("wrong"), "{error}");
        assert!(server.requests.lock().unwrap().is_empty());
    }
}
