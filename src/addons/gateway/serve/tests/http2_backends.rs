//! Requests that share HTTP/2 connections to a backend.

use crate::serve::Proxy;
use crate::serve::testing::{Body, CATCH_ALL_INGRESS, FakePod, full, send, start_proxy};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// Ends a test that would hang.
const DEADLINE: Duration = Duration::from_secs(60);

/// `/open` never ends and `/endless` never pauses. Other paths respond at once.
fn respond(request: &Request<Incoming>) -> Response<Body> {
    let chunk = || Ok(Frame::data(Bytes::from_static(&[0; 16 << 10])));

    Response::new(match request.uri().path() {
        "/open" => StreamBody::new(futures::stream::pending()).boxed(),
        "/endless" => StreamBody::new(futures::stream::repeat_with(chunk)).boxed(),
        _ => full("done"),
    })
}

/// Returns the proxy, and the number of connections that its backend has accepted.
async fn start(max_streams: u32) -> (Proxy, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = proxy_for(&listener);

    let connections = Arc::new(AtomicUsize::new(0));
    let accepted = Arc::clone(&connections);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            accepted.fetch_add(1, Ordering::Relaxed);

            let service = service_fn(|request| std::future::ready(Ok::<_, Infallible>(respond(&request))));
            let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.max_concurrent_streams(max_streams).serve_connection(TokioIo::new(stream), service));
        }
    });
    (proxy, connections)
}

fn proxy_for(backend: &TcpListener) -> Proxy {
    let pod = FakePod { address: backend.local_addr().unwrap(), requests: Arc::default() };

    start_proxy(&CATCH_ALL_INGRESS.replace("number: 1", "name: h2"), &[&pod])
}

async fn request(proxy: &Proxy, path: &str) -> TcpStream {
    let mut client = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    client.write_all(format!("POST {path} HTTP/1.1\r\nhost: a.com\r\n\r\n").as_bytes()).await.unwrap();
    client
}

/// Reads no more than the status.
async fn open_response(proxy: &Proxy, path: &str) -> TcpStream {
    let mut client = request(proxy, path).await;

    let mut status = [0; 12];
    timeout(DEADLINE, client.read_exact(&mut status)).await.unwrap().unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    client
}

#[tokio::test]
async fn another_connection_opens_at_the_backends_stream_limit() {
    let (proxy, connections) = start(3).await;

    let mut clients = Vec::new();
    for _ in 0..7 {
        clients.push(open_response(&proxy, "/open").await);
    }
    assert_eq!(connections.load(Ordering::Relaxed), 3);

    for _ in 0..5 {
        assert_eq!(send(&proxy, Request::get("/"), "").await.body(), "done");
    }
    assert_eq!(connections.load(Ordering::Relaxed), 3, "a finished request leaves room for the next");

    drop(clients);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_burst_respects_a_limit_that_is_not_yet_known() {
    let (proxy, _) = start(2).await;

    let clients = futures::future::join_all((0..20).map(|_| open_response(&proxy, "/open"))).await;
    assert_eq!(proxy.shared.metrics.failures.get(), 0);

    drop(clients);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn clients_that_do_not_read_hold_up_no_other() {
    let (proxy, connections) = start(100).await;

    let mut stalled = Vec::new();
    for _ in 0..24 {
        stalled.push(open_response(&proxy, "/endless").await);
    }

    // The streams take turns, so the others have filled their buffers long before this one ends.
    let mut download = open_response(&proxy, "/endless").await.take(32 << 20);
    let received = timeout(DEADLINE, tokio::io::copy(&mut download, &mut tokio::io::sink())).await.unwrap();
    assert_eq!(received.unwrap(), 32 << 20);
    assert_eq!(connections.load(Ordering::Relaxed), 1);

    drop((stalled, download));
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_reset_without_an_error_code_reaches_the_client_as_an_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = proxy_for(&listener);

    let socket = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let (response, _) = client.send_request(Request::get("http://a.com/").body(()).unwrap(), true).unwrap();

    let mut backend = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
    let (_, mut responder) = backend.accept().await.unwrap().unwrap();
    tokio::spawn(async move { backend.accept().await.map(drop) });
    let mut sent = responder.send_response(Response::new(()), false).unwrap();

    let mut received = timeout(DEADLINE, response).await.unwrap().unwrap().into_body();
    sent.send_reset(h2::Reason::NO_ERROR);

    let error = timeout(DEADLINE, received.data()).await.unwrap().unwrap().unwrap_err();
    assert_eq!(error.reason(), Some(h2::Reason::INTERNAL_ERROR));

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn response_is_complete_only_after_end_stream() {
    let settings: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    let status_200: &[u8] = b"\0\0\x01\x01\x04\0\0\0\x01\x88";
    let data: &[u8] = b"\0\0\x01\0\0\0\0\0\x01~";
    let end_stream: &[u8] = b"\0\0\0\0\x01\0\0\0\x01";
    let reset_with_no_error: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\0";

    for (last_frame, expected) in [(end_stream, "\r\n0"), (reset_with_no_error, "\r\n")] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = proxy_for(&listener);
        let mut client = request(&proxy, "/").await;

        // The stream exists once its HEADERS frame has arrived.
        let (mut backend, _) = listener.accept().await.unwrap();
        let mut received = Vec::new();
        while !received.windows(6).any(|frame| matches!(frame, [1, 4 | 5, 0, 0, 0, 1])) {
            received.push(backend.read_u8().await.unwrap());
        }
        backend.write_all(&[settings, status_200, data].concat()).await.unwrap();
        while client.read_u8().await.unwrap() != b'~' {}

        backend.write_all(last_frame).await.unwrap();
        let mut rest = String::new();
        timeout(DEADLINE, client.take(3).read_to_string(&mut rest)).await.unwrap().unwrap();
        assert_eq!(rest, expected);

        proxy.stop(Duration::from_secs(5)).await;
    }
}
