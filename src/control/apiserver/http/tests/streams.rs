//! Streams that exceed a limit or break: the client gets every byte, or the reason why not.

use super::node::{BREAKING_PORT, FAILING_TAIL_LINES, pod_on_echo};
use crate::http::test_server::{TestServer, start_server};
use crate::http::{MAX_HEADER_BYTES, MAX_HEADER_FIELDS};
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{SinkExt as _, Stream, StreamExt as _};
use http::Request;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use std::convert::Infallible;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Error, Message};

/// A command that copies stdin to stderr, and exits with 3.
const ECHO: &str = "exec?command=echo&stdin=1&stderr=1";

async fn open(subresource: &str, protocol: &str) -> (TestServer, WebSocketStream<TlsStream<TcpStream>>) {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let url = format!("wss://{}/api/v1/namespaces/default/pods/p/{subresource}", server.address);
    let mut request = url.into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", protocol.parse().unwrap());

    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    (server, socket)
}

/// Reads an exec session to its end. Returns the length of stderr, and the message of the `Status`.
async fn outcome(mut socket: impl Stream<Item = Result<Message, Error>> + Unpin) -> (usize, String) {
    let mut stderr = 0;

    loop {
        let message = socket.next().await.unwrap().unwrap().into_data();
        match message.split_first() {
            Some((2, data)) => stderr += data.len(),
            Some((3, data)) => {
                let status: Value = serde_json::from_slice(data).unwrap();
                return (stderr, status["message"].as_str().unwrap().to_owned());
            }
            _ => {}
        }
    }
}

#[tokio::test]
async fn a_message_larger_than_the_nodes_limit_arrives() {
    const BYTES: usize = 20 << 20;

    let (_server, socket) = open(ECHO, "v5.channel.k8s.io").await;
    let (mut sink, source) = socket.split();

    let sending = async {
        sink.send(Message::binary(vec![0; 1 + BYTES])).await.unwrap();
        sink.send(Message::binary(vec![255, 0])).await.unwrap();
    };
    let ((), (echoed, status)) = tokio::join!(sending, outcome(source));

    assert_eq!(echoed, BYTES);
    assert!(status.ends_with("exit status 3"), "{status}");
}

#[tokio::test]
async fn a_message_above_the_limit_fails_the_session_with_its_reason() {
    let (_server, mut socket) = open(ECHO, "v5.channel.k8s.io").await;

    let head = [&[0x82, 0xff][..], &(65_u64 << 20).to_be_bytes(), &[0; 4]].concat();
    socket.get_mut().write_all(&head).await.unwrap();
    // The client reads only once it has sent everything.
    socket.get_mut().write_all(&vec![0; 65 << 20]).await.unwrap();

    let (_, status) = outcome(socket).await;
    assert!(status.contains("exceeds the limit of 67108864 bytes"), "{status}");
}

#[tokio::test]
async fn a_session_that_ends_with_its_master_says_so() {
    let (server, socket) = open(ECHO, "v5.channel.k8s.io").await;

    server.shutdown.cancel();

    let (_, status) = outcome(socket).await;
    assert!(status.starts_with("the master is shutting down"), "{status}");
}

#[tokio::test]
async fn a_log_that_fails_closes_its_websocket_with_an_error() {
    let (_server, socket) = open(&format!("log?tailLines={FAILING_TAIL_LINES}"), "binary.k8s.io").await;

    let messages: Vec<Message> = socket.take(3).map(Result::unwrap).collect().await;

    let [_, Message::Binary(part), Message::Close(Some(close))] = messages.as_slice() else { panic!("{messages:?}") };
    assert_eq!((&part[..], close.code, close.reason.as_str()), (&b"part"[..], CloseCode::Error, "read error"));
}

#[tokio::test]
async fn a_proxied_tunnel_that_breaks_is_reset() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let path = format!("/api/v1/namespaces/default/pods/p:{BREAKING_PORT}/proxy/");
    let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: a\r\n\r\n");
    let mut stream = server.connect(server.admin(), b"http/1.1").await;
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));

    stream.write_all(b"x").await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_connection_refuses_requests_beyond_its_memory() {
    const REQUESTS: usize = 140;

    let server = start_server().await;
    let io = TokioIo::new(server.connect(server.admin(), b"h2").await);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);

    let url = format!("https://{}/api/v1/namespaces/default/configmaps", server.address);
    let mut responses: FuturesUnordered<_> = (0..REQUESTS)
        .map(|_| StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Infallible>>()))
        .map(|body| sender.send_request(Request::post(&url).body(body).unwrap()))
        .collect();

    let refused = responses.next().await.unwrap().unwrap();
    assert_eq!(refused.status(), 429);
    let body = refused.into_body().collect().await.unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&body).contains("32 MiB of headers and bodies"));
}

#[tokio::test]
async fn both_http_versions_accept_the_same_headers() {
    let server = start_server().await;

    for (fields, cookie_bytes, expected) in
        [(MAX_HEADER_FIELDS, MAX_HEADER_BYTES * 3 / 4, 200), (MAX_HEADER_FIELDS + 1, 1, 431)]
    {
        let request = || {
            let request = Request::get(format!("https://{}/version", server.address));
            let request = (1..fields).fold(request, |request, number| request.header("x-group", number));
            request.header("cookie", "c".repeat(cookie_bytes)).body(Empty::<Bytes>::new()).unwrap()
        };

        let io = TokioIo::new(server.connect(server.admin(), b"http/1.1").await);
        let (mut sender, connection) = http1::handshake(io).await.unwrap();
        tokio::spawn(connection);
        assert_eq!(sender.send_request(request()).await.unwrap().status(), expected, "{fields} over HTTP/1.1");

        let io = TokioIo::new(server.connect(server.admin(), b"h2").await);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        assert_eq!(sender.send_request(request()).await.unwrap().status(), expected, "{fields} over HTTP/2");
    }
}
