//! Data plane tests over real sockets.

mod backends;
mod external_auth;
mod fixtures;
mod framing;
mod headers;
mod http2_backends;
mod policies;
mod raw_target;
mod tenants;
mod tls;
mod udp;

use crate::plan::testing::{BASE_OBJECTS, plan};
use crate::serve::testing::{CATCH_ALL_INGRESS, FakePod, full, send, start_proxy, update};
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftsman_util::tls::{Trust, client_config};
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio_tungstenite::tungstenite::Message;

#[tokio::test]
async fn forwards_request_with_client_address() {
    let pod = FakePod::echo().await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);
    let response = send(&proxy, Request::get("/x/../y?z"), "").await;
    assert_eq!(response.body(), "GET /y?z a.com 127.0.0.1");
    assert_eq!(response.headers()["content-length"], "24");
    proxy.stop(Duration::from_secs(5)).await;
}

#[test]
fn accepted_connections_have_keepalive() {
    let listener = super::listeners::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    listener.set_nonblocking(false).unwrap();
    let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (connection, _) = listener.accept().unwrap();
    assert!(socket2::SockRef::from(&connection).keepalive().unwrap());
}

#[tokio::test]
async fn rejects_malformed_hosts() {
    let pod = FakePod::echo().await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);

    for host in ["a.com:x", "a.com:80:80", "u@a.com", "a.com..", "a.com/x", "a.com,b.com", "%61.com", "[a.com]"] {
        let response = send(&proxy, Request::get("/").header("host", host), "").await;
        assert_eq!(response.status(), StatusCode::BAD_REQUEST, "{host}");
    }

    let repeated = Request::get("/").header("host", "a.com").header("host", "b.com");
    assert_eq!(send(&proxy, repeated, "").await.status(), StatusCode::BAD_REQUEST);

    for host in ["A.com.:80", "a_b", "127.0.0.1", "[::1]", "[::1]:80"] {
        let response = send(&proxy, Request::get("/").header("host", host), "").await;
        assert_eq!(response.status(), StatusCode::OK, "{host}");
    }

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn rejects_requests_without_route_or_endpoints() {
    let proxy = start_proxy("kind: Namespace\nmetadata: { name: x }", &[]);
    assert_eq!(send(&proxy, Request::get("/"), "").await.status(), StatusCode::NOT_FOUND);
    update(&proxy, plan(&format!("{BASE_OBJECTS}{CATCH_ALL_INGRESS}")), &[]);
    assert_eq!(send(&proxy, Request::get("/"), "").await.status(), StatusCode::SERVICE_UNAVAILABLE);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn retries_when_pod_refuses_connections() {
    let good = FakePod::echo().await;
    let dead = FakePod::dead().await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&dead, &good]);

    for _ in 0..10 {
        assert_eq!(send(&proxy, Request::get("/"), "").await.status(), StatusCode::OK);
        assert_eq!(
            send(&proxy, Request::post("/"), "body").await.status(),
            StatusCode::OK,
            "an unsent POST is safe to retry"
        );
    }
    assert_eq!(good.requests(), 20);

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn only_native_grpc_selects_http2() {
    let pod = FakePod::start(|request| async move { Response::new(full(format!("{:?}", request.version()))) }).await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);

    for (content_type, version) in [
        ("application/grpc-web+proto", "HTTP/1.1"),
        ("application/grpc-web-text", "HTTP/1.1"),
        ("application/grpc+proto", "HTTP/2.0"),
    ] {
        let response = send(&proxy, Request::post("/").header("content-type", content_type), "").await;
        assert_eq!(response.body(), version, "{content_type}");
    }

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn retries_only_idempotent_requests() {
    let good = FakePod::echo().await;
    let dying = FakePod::crashing().await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&dying, &good]);

    for _ in 0..4 {
        assert_eq!(send(&proxy, Request::put("/"), "body").await.status(), StatusCode::OK);
    }
    assert!(dying.requests() >= 1);

    update(&proxy, plan(&format!("{BASE_OBJECTS}{CATCH_ALL_INGRESS}")), &[]);
    update(&proxy, plan(&format!("{BASE_OBJECTS}{CATCH_ALL_INGRESS}")), &[&dying]);
    let before = dying.requests();
    assert_eq!(send(&proxy, Request::post("/"), "body").await.status(), StatusCode::BAD_GATEWAY);
    assert_eq!(dying.requests(), before + 1);

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn limits_retries_of_request_that_crashes_pods() {
    let pods = [
        FakePod::crashing().await,
        FakePod::crashing().await,
        FakePod::crashing().await,
        FakePod::crashing().await,
        FakePod::crashing().await,
    ];
    let proxy = start_proxy(CATCH_ALL_INGRESS, &pods.each_ref());
    assert_eq!(send(&proxy, Request::get("/"), "").await.status(), StatusCode::BAD_GATEWAY);
    assert_eq!(pods.iter().map(FakePod::requests).sum::<usize>(), 3);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn request_waits_for_replacement_pod() {
    let pod = FakePod::echo().await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);
    update(&proxy, plan(&format!("{BASE_OBJECTS}{CATCH_ALL_INGRESS}")), &[]);
    let (response, ()) = tokio::join!(send(&proxy, Request::post("/"), "x"), async {
        // Either order must succeed: the pod appears before the request, or while the request waits.
        tokio::task::yield_now().await;
        update(&proxy, plan(&format!("{BASE_OBJECTS}{CATCH_ALL_INGRESS}")), &[&pod]);
    });
    assert_eq!(response.status(), StatusCode::OK);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn skips_mirroring_when_limit_is_reached() {
    let mirrored = "
kind: Gateway
metadata: { name: all, namespace: default }
spec: { gatewayClassName: ours, listeners: [{ name: http, port: 80, protocol: HTTP }] }
---
kind: HTTPRoute
metadata: { name: all, namespace: default }
spec:
  parentRefs: [{ name: all }]
  rules:
  - filters: [{ type: RequestMirror, requestMirror: { backendRef: { name: web, port: 2 } } }]
    backendRefs: [{ name: web, port: 1 }]
";
    let (sender, mut received) = mpsc::unbounded_channel();
    let pod = FakePod::start(move |_| {
        let _ = sender.send(());
        async { Response::new(full("")) }
    })
    .await;
    let proxy = start_proxy(mirrored, &[&pod]);

    let permits: Vec<_> = (0..1024).map(|_| proxy.shared.mirror_slots.acquire("default", usize::MAX)).collect();
    assert_eq!(send(&proxy, Request::get("/"), "").await.status(), StatusCode::OK);
    drop(permits);
    assert_eq!(send(&proxy, Request::get("/"), "").await.status(), StatusCode::OK);
    for _ in 0..3 {
        received.recv().await.unwrap();
    }
    assert_eq!(pod.requests(), 3, "the first request was not mirrored");
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn streams_large_bodies() {
    let pod =
        FakePod::start(|request| async move { Response::new(full(request.collect().await.unwrap().to_bytes())) }).await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);
    let text = "0123456789abcdef".repeat(1 << 16);
    for request in [Request::post("/"), Request::put("/")] {
        assert!(*send(&proxy, request, text.clone()).await.body() == text);
    }
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_get_keeps_a_body_of_unknown_length() {
    let pod =
        FakePod::start(|request| async move { Response::new(full(request.collect().await.unwrap().to_bytes())) }).await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);
    let mut stream = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    let head = "GET /_search HTTP/1.1\r\nhost: a.com\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(format!("{head}5\r\nquery\r\n0\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("\r\n\r\nquery"), "{response}");
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn proxies_websocket() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let pod = FakePod { address: listener.local_addr().unwrap(), requests: Arc::default() };
    tokio::spawn(async move {
        let mut socket = tokio_tungstenite::accept_async(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok(message)) = socket.next().await {
            if message.is_text() {
                socket.send(message).await.unwrap();
            }
        }
    });

    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);
    let stream = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    let (mut socket, _) = tokio_tungstenite::client_async("ws://a.com/chat", stream).await.unwrap();
    let mut echo = async |text: &'static str| {
        socket.send(Message::text(text)).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::text(text));
    };
    echo("one").await;

    let address = proxy.listener_configs[0].address;
    let stopped = tokio::spawn(proxy.stop(Duration::from_secs(60)));
    // Wait until the proxy stops accepting connections.
    while TcpStream::connect(address).await.is_ok() {}
    echo("two").await;
    assert!(!stopped.is_finished(), "shutdown waits for open tunnels");

    drop(socket);
    stopped.await.unwrap();
}

#[tokio::test]
async fn proxies_grpc_with_trailers() {
    let pod = FakePod::start(|request| async move {
        assert_eq!(request.version(), http::Version::HTTP_2);
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", "0".parse().unwrap());
        let data = request.collect().await.unwrap().to_bytes();
        let frames = [Ok(Frame::data(data)), Ok(Frame::trailers(trailers))];
        Response::new(http_body_util::BodyExt::boxed(StreamBody::new(futures::stream::iter(frames))))
    })
    .await;

    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);
    let stream = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    let client = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = client.unwrap();
    tokio::spawn(connection);

    let request = Request::post("http://a.com/Service/Call").header("content-type", "application/grpc");
    let request = request.header("te", "trailers").body(Full::new(Bytes::from("hello"))).unwrap();
    let response = sender.send_request(request).await.unwrap().into_body().collect().await.unwrap();
    assert_eq!(response.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(response.to_bytes(), "hello");

    drop(sender);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn new_certificate_applies_to_next_handshake() {
    let with_tls = format!(
        "kind: Secret\nmetadata: {{ name: a.com, namespace: default }}\n---{}  \n",
        CATCH_ALL_INGRESS.replace("spec: {", "spec: { tls: [{ hosts: [a.com], secretName: a.com }],")
    );

    let proxy = start_proxy(&with_tls, &[]);
    let address = proxy.listener_configs[1].address;
    let served_certificate = || async move {
        let config = client_config(Trust::SkipVerify, None, &[]).unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let stream = TcpStream::connect(address).await.unwrap();
        let stream = connector.connect(ServerName::try_from("a.com").unwrap(), stream).await.unwrap();
        stream.get_ref().1.peer_certificates().unwrap()[0].to_vec()
    };

    let first = served_certificate().await;
    assert_eq!(served_certificate().await, first);

    // Each plan generates a new certificate for the Secret.
    update(&proxy, plan(&format!("{BASE_OBJECTS}{with_tls}")), &[]);
    assert_ne!(served_certificate().await, first);

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn tls_without_a_secret_is_served_with_the_default_certificate_and_reported() {
    let ingress = CATCH_ALL_INGRESS.replace("spec: {", "spec: { tls: [{ hosts: [a.com] }],");
    let warnings = plan(&format!("{BASE_OBJECTS}{ingress}")).warnings;
    assert_eq!(warnings.iter().map(|warning| warning.reason).collect::<Vec<_>>(), ["DefaultCertificate"]);

    let pod = FakePod::echo().await;
    let proxy = start_proxy(&ingress, &[&pod]);

    let connector = tokio_rustls::TlsConnector::from(Arc::new(client_config(Trust::SkipVerify, None, &[]).unwrap()));
    let stream = TcpStream::connect(proxy.listener_configs[1].address).await.unwrap();
    let stream = connector.connect(ServerName::try_from("a.com").unwrap(), stream).await.unwrap();
    assert_eq!(fixtures::get(stream, "a.com").await.unwrap().status(), StatusCode::OK);

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn in_flight_request_completes_during_shutdown() {
    let started = Arc::new(Notify::new());
    let release = Arc::new(Notify::new());
    let notify_started = Arc::clone(&started);
    let released = Arc::clone(&release);
    let pod = FakePod::start(move |_| {
        let notify_started = Arc::clone(&notify_started);
        let released = Arc::clone(&released);
        async move {
            notify_started.notify_one();
            released.notified().await;
            Response::new(full("done"))
        }
    })
    .await;

    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);
    let address = proxy.listener_configs[0].address;

    let (response, ()) = tokio::join!(send(&proxy, Request::get("/"), ""), async {
        started.notified().await;
        proxy.shared.drain();
        release.notify_one();
    });
    assert_eq!(response.body(), "done");
    assert_eq!(response.headers()["connection"], "close");

    proxy.stop(Duration::from_secs(5)).await;
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn path_encodings_cannot_bypass_restricted_ingress() {
    let restricted = "---
kind: Ingress
metadata:
  name: admin
  namespace: default
  annotations: { nginx.ingress.kubernetes.io/whitelist-source-range: 192.0.2.0/24 }
spec:
  rules:
  - host: a.com
    http:
      paths:
      - { path: /admin, pathType: Prefix, backend: { service: { name: web, port: { number: 1 } } } }
      - { path: '/ops(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 1 } } } }
";

    let pod = FakePod::echo().await;
    let proxy = start_proxy(&format!("{CATCH_ALL_INGRESS}{restricted}"), &[&pod]);

    for path in [
        "/admin",
        "//admin/",
        "/%61dmin",
        "/x/../admin",
        "/admin%2fx",
        "/admin;v=1/x",
        "/OPS/x",
        "/.%2fadmin",
        "/.;/admin",
    ] {
        assert_eq!(send(&proxy, Request::get(path), "").await.status(), StatusCode::FORBIDDEN, "{path}");
    }

    for path in ["/x/..%2fadmin", "/x%2F%2e%2e%2Fadmin", "/x/..;/admin", "/x/..%5cadmin"] {
        assert_eq!(send(&proxy, Request::get(path), "").await.status(), StatusCode::BAD_REQUEST, "{path}");
    }
    assert_eq!(pod.requests(), 0);

    let response = send(&proxy, Request::get("/bucket//a%2fb%7E;v=1"), "").await;
    assert_eq!(response.body(), "GET /bucket//a%2fb%7E;v=1 a.com 127.0.0.1", "backends get the client's spelling");

    proxy.stop(Duration::from_secs(5)).await;
}
