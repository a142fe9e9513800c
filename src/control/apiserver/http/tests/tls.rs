//! Tests of connections: client certificates, limits and graceful shutdown.

use crate::config::ApiConfig;
use crate::http::test_server::{TestCa, start_server, start_server_with};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;
use std::time::Duration;
use tokio::net::TcpStream;

#[tokio::test]
async fn client_certificates_authenticate_requests() {
    let server = start_server().await;
    for alpn in [b"http/1.1".as_slice(), b"h2"] {
        assert_eq!(server.get(server.admin(), alpn, "/api/v1/pods").await.0, 200);

        let (code, body) = server.get(None, alpn, "/api/v1/pods").await;
        assert_eq!((code, body["reason"].as_str()), (403, Some("Forbidden")));

        // A certificate from another CA is not trusted.
        let forged = TestCa::new().sign("admin", "system:masters", &[]);
        assert_eq!(server.get(Some(forged), alpn, "/api/v1/pods").await.0, 401);

        let jane = server.ca.sign("jane", "people", &[]);
        assert_eq!(server.get(Some(jane), alpn, "/api/v1/pods").await.0, 403);

        assert_eq!(server.get(None, alpn, "/version").await.0, 200);
    }
}

#[tokio::test]
async fn a_certificate_that_expires_is_refused_on_its_open_connections() {
    let server = start_server().await;
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap();
    let not_after = Duration::from_secs(now().as_secs() + 1);
    let identity = server.ca.sign_admin_until(not_after);

    let mut open = Vec::new();
    for alpn in [b"http/1.1".as_slice(), b"h2"] {
        open.push((server.connect(Some(identity.clone()), alpn).await, alpn));
    }

    // Certificates expire by the wall clock, which cannot be paused.
    tokio::time::sleep((not_after + Duration::from_millis(1100)).saturating_sub(now())).await;
    for (stream, alpn) in open {
        assert_eq!(server.send(stream, alpn, "/api/v1/pods").await.status(), 401);
    }
}

#[tokio::test]
async fn connection_without_a_request_is_closed() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let server = start_server().await;
    for (alpn, sent) in
        [(b"h2".as_slice(), b"".as_slice()), (b"h2", b"PRI * HTTP/2.0\r\n"), (b"http/1.1", b""), (b"http/1.1", b"GET")]
    {
        let mut stream = server.connect(None, alpn).await;
        stream.write_all(sent).await.unwrap();

        tokio::time::pause();
        let mut rest = Vec::new();
        let read = stream.read_to_end(&mut rest);
        let result = tokio::time::timeout(std::time::Duration::from_secs(300), read).await;
        assert!(result.is_ok(), "{alpn:?} {sent:?}: the connection is still open");
        tokio::time::resume();
    }
}

#[tokio::test]
async fn connections_over_the_limit_are_closed_before_the_handshake() {
    let server = start_server_with(ApiConfig { max_connections: 1, ..ApiConfig::default() }).await;
    let _first = TcpStream::connect(server.address).await.unwrap();
    let mut second = TcpStream::connect(server.address).await.unwrap();
    // Closed without sending any data.
    assert_eq!(tokio::io::AsyncReadExt::read(&mut second, &mut [0]).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn connections_without_certificates_cannot_take_every_slot() {
    let server = start_server_with(ApiConfig { max_connections: 4, ..ApiConfig::default() }).await;
    let mut held = Vec::new();
    for host in [2, 2, 3, 3] {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        held.push(socket.connect(server.address).await.unwrap());
    }
    assert_eq!(server.get(server.admin(), b"h2", "/api/v1/namespaces").await.0, 200);
}

#[tokio::test]
async fn shutdown_ends_watches_cleanly() {
    let server = start_server().await;
    let io = TokioIo::new(server.connect(server.admin(), b"http/1.1").await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    tokio::spawn(connection);
    let request = Request::builder().uri("/api/v1/namespaces?watch=1").header("host", "x");
    let response = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap();
    server.shutdown.cancel();
    // The body ends normally, not with a broken connection.
    assert!(!response.into_body().collect().await.unwrap().to_bytes().is_empty());
    server.task.await.unwrap();
    assert!(TcpStream::connect(server.address).await.is_err());
}

#[tokio::test]
async fn shutdown_serves_the_next_http1_request_with_connection_close() {
    let server = start_server().await;
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);

    // A paused clock does not auto-advance while a blocking task runs, however slow this machine is.
    let (thaw, frozen) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || frozen.recv());
    tokio::time::pause();

    let mut get = async || {
        sender.ready().await.unwrap();
        let request = Request::builder().uri("/version").header("host", "x");
        let (head, body) =
            sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap().into_parts();
        body.collect().await.unwrap();
        (head.status.as_u16(), head.headers.get("connection").is_some_and(|value| value == "close"))
    };

    assert_eq!(get().await, (200, false));

    server.shutdown.cancel();
    while TcpStream::connect(server.address).await.is_ok() {}
    assert_eq!(get().await, (200, true));

    tokio::time::resume();
    drop(thaw);
    server.task.await.unwrap();
}

#[tokio::test]
async fn shutdown_serves_the_first_request_of_a_new_connection() {
    for alpn in [b"h2".as_slice(), b"http/1.1".as_slice()] {
        let server = start_server().await;
        let stream = server.connect(server.admin(), alpn).await;

        server.shutdown.cancel();
        let refused = async {
            while TcpStream::connect(server.address).await.is_ok() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), refused).await.unwrap();

        // The server is shutting down, but the client does not know yet.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let response = server.send(stream, alpn, "/version").await;
        assert_eq!(response.status(), 200);

        server.task.await.unwrap();
    }
}
