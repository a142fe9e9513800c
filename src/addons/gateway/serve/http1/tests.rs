//! Compares the client with hyper's. Time is paused, so a timeout passes only when nothing else can happen.

use super::{Connection, SendError};
use crate::serve::body::RequestBody;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, Version, response};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::ext::ReasonPhrase;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use proptest::prelude::*;
use proptest::sample::select;
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::task::coop::{consume_budget, has_budget_remaining};
use tokio::time::{sleep, timeout};

const MAX_BUFFER_BYTES: usize = 32 << 10;
const SECOND: Duration = Duration::from_secs(1);

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(future)
}

#[derive(Debug, Clone, Copy)]
enum Client {
    Own,
    Hyper,
}

async fn hyper_sender(stream: DuplexStream) -> SendRequest<RequestBody> {
    let handshake = Builder::new().max_buf_size(MAX_BUFFER_BYTES).handshake(TokioIo::new(stream));
    let (sender, connection) = handshake.await.unwrap();

    tokio::spawn(connection);
    sender
}

fn own_connection(stream: DuplexStream) -> Box<Connection> {
    Box::new(Connection::new(Box::new(stream), MAX_BUFFER_BYTES))
}

#[derive(Debug, PartialEq)]
struct Received {
    status: StatusCode,
    version: Version,
    reason: Option<ReasonPhrase>,
    headers: HeaderMap,
    length: Option<u64>,
    /// The data and the trailers, or `None` if reading failed.
    body: Option<(Bytes, HeaderMap)>,
}

async fn receive(parts: response::Parts, body: impl Body) -> Received {
    let response::Parts { status, version, headers, mut extensions, .. } = parts;
    let length = body.size_hint().exact();

    let body = body.collect().await.ok().map(|collected| {
        let trailers = collected.trailers().cloned().unwrap_or_default();
        (collected.to_bytes(), trailers)
    });
    Received { status, version, reason: extensions.remove(), headers, length, body }
}

/// Returns what the client makes of `response`, and whether it then sends a second request.
async fn read_response(client: Client, method: &Method, response: &str, read_bytes: usize) -> (Option<Received>, bool) {
    let (near, mut far) = duplex(1 << 20);
    let request = || Request::builder().method(method).body(RequestBody::Buffered(None)).unwrap();

    let backend = async move {
        let mut buffer = [0; 100];
        assert_ne!(far.read(&mut buffer).await.unwrap(), 0);

        for part in response.as_bytes().chunks(read_bytes) {
            let _ = far.write_all(part).await;
            tokio::task::yield_now().await;
        }
        matches!(timeout(2 * SECOND, far.read(&mut buffer)).await, Ok(Ok(1..)))
    };

    let exchange = async {
        match client {
            Client::Own => {
                let mut connection = own_connection(near);
                let parts = connection.send(&mut request()).await.ok()?;
                let received = receive(parts, &mut *connection).await;

                sleep(SECOND).await;
                if let Some(mut connection) = connection.recycle() {
                    let _ = connection.send(&mut request()).await;
                }
                Some(received)
            }
            Client::Hyper => {
                let mut sender = hyper_sender(near).await;
                let (parts, body) = sender.send_request(request()).await.ok()?.into_parts();
                let received = receive(parts, body).await;

                sleep(SECOND).await;
                let _ = sender.send_request(request()).await;
                Some(received)
            }
        }
    };
    tokio::join!(exchange, backend)
}

/// Mostly one of `valid`.
fn mostly(valid: &'static [&'static str], invalid: &'static [&'static str]) -> impl Strategy<Value = &'static str> {
    prop_oneof![6 => select(valid), 1 => select(invalid)]
}

fn chunked_body() -> impl Strategy<Value = String> {
    let chunk = mostly(
        &["3\r\nabc\r\n", "00A \t;a=b\r\n0123456789\r\n", "5\r\n0\r\n\r\n\r\n"],
        &[
            "3\nabc\r\n",
            "3\r\nabc\n",
            "3\r\nabcd\r\n",
            "+3\r\nabc\r\n",
            "0 3\r\nabc\r\n",
            "3;a\nb\r\nabc\r\n",
            "\r\n",
            "10000000000000003\r\nabc\r\n",
        ],
    );
    let end = mostly(
        &["0\r\n\r\n", "0;a\r\na: 1\r\nb:\r\na: 2\r\n\r\n"],
        &["", "0\r\n", "0\r\n\n", "0\r\na\r\n\r\n", "0\r\na: 1\nb: 2\r\n\r\n", "0\r\n\r\nextra"],
    );

    (prop::collection::vec(chunk, 0..3), end).prop_map(|(chunks, end)| chunks.concat() + end)
}

fn response() -> impl Strategy<Value = String> {
    let interim =
        mostly(&[""], &["HTTP/1.1 100 Continue\r\n\r\n", "HTTP/1.1 103 \r\ncontent-length: 3\r\n\r\n", "\r\n"]);
    let status = mostly(
        &["HTTP/1.1 200 OK\r\n", "HTTP/1.1 200 Fine\n", "HTTP/1.1 500\r\n", "HTTP/1.0 200 OK\r\n"],
        &[
            "HTTP/1.1 204 \r\n",
            "HTTP/1.1 304 \r\n",
            "HTTP/1.1 101 \r\n",
            "HTTP/1.1 099 \r\n",
            "HTTP/2 200 \r\n",
            "abc\r\n",
        ],
    );
    let field = mostly(
        &[
            "A: 1\r\n",
            "a:  é \r\n",
            "b:\r\n",
            "Connection: a, Close\r\n",
            "connection: keep-alive\r\n",
            "content-length: 3\r\n",
        ],
        &[
            "content-length: 3, 3\r\n",
            "content-length: 4\r\n",
            "content-length: +3\r\n",
            "content-length:\r\n",
            "content-length: 18446744073709551615\r\n",
            "transfer-encoding: gzip\r\n",
            "transfer-encoding: chunked, gzip\r\n",
            "a : 1\r\n",
            " folded\r\n",
        ],
    );
    let framing_and_body = prop_oneof![
        (
            mostly(&["Content-Length: 3\r\n"], &["", "content-length: 0\r\n"]),
            mostly(&["abc"], &["", "ab", "abcd"]).prop_map(str::to_owned)
        ),
        (select(&["Transfer-Encoding: chunked\r\n", "transfer-encoding: gzip, Chunked\r\n"][..]), chunked_body()),
    ];

    (interim, status, framing_and_body, prop::collection::vec(field, 0..3), select(&["\r\n", "\n"][..])).prop_map(
        |(interim, status, (framing, body), fields, end)| {
            [interim, status, framing, &fields.concat(), end, &body].concat()
        },
    )
}

/// Passes a client's request through hyper's server, `filter` and the client. Returns the sorted lines of the head that
/// the backend gets, and the body.
async fn write_request(
    client: Client,
    text: &str,
    is_buffered: bool,
    write_bytes: usize,
    filter: fn(&mut HeaderMap),
) -> (Vec<String>, String) {
    let (mut downstream, server) = duplex(1 << 20);
    downstream.write_all(text.as_bytes()).await.unwrap();

    let (sender, mut requests) = mpsc::unbounded_channel();
    let service = service_fn(move |request: Request<Incoming>| {
        sender.send(request).unwrap();
        std::future::pending::<Result<Response<Empty<Bytes>>, Infallible>>()
    });
    tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server), service));

    let (parts, body) = requests.recv().await.unwrap().into_parts();
    let body = if is_buffered {
        RequestBody::Buffered(Some(body.collect().await.unwrap().to_bytes()).filter(|data| !data.is_empty()))
    } else {
        RequestBody::Stream(body, parts.version, None)
    };
    let mut request = Request::from_parts(parts, body);
    filter(request.headers_mut());

    let (near, mut far) = duplex(write_bytes);
    let send = async move {
        match client {
            Client::Own => drop(own_connection(near).send(&mut request).await),
            Client::Hyper => drop(hyper_sender(near).await.send_request(request).await),
        }
    };

    let mut written = String::new();
    let (_, read) = tokio::join!(timeout(SECOND, send), far.read_to_string(&mut written));
    read.unwrap();

    let (head, body) = written.split_once("\r\n\r\n").unwrap();
    let mut lines: Vec<String> = head.lines().map(str::to_owned).collect();
    lines.sort_unstable();
    (lines, body.to_owned())
}

fn request() -> impl Strategy<Value = String> {
    let line = select(
        &["GET / HTTP/1.1\r\n", "POST /a?b=c HTTP/1.1\r\n", "OPTIONS * HTTP/1.1\r\n", "PUT /? HTTP/1.1\r\n"][..],
    );
    let field = select(&["a: 1\r\n", "A: é\r\n", "b:\r\n", "trailer: A, host\r\n", "trailer: c\r\n"][..]);
    let rest = select(
        &[
            "\r\n",
            "content-length: 0\r\n\r\n",
            "content-length: 3\r\n\r\nabc",
            "transfer-encoding: chunked\r\n\r\n0\r\n\r\n",
            "transfer-encoding: chunked\r\n\r\n1\r\na\r\nb\r\nhello world\r\n0\r\n\r\n",
            "transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\na: 1\r\nb: 2\r\nhost: 3\r\nc: 4\r\n\r\n",
        ][..],
    );

    (line, prop::collection::vec(field, 0..4), rest)
        .prop_map(|(line, fields, rest)| [line, &fields.concat(), rest].concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn reads_responses_as_hyper_does(
        response in response(),
        method in mostly(&["GET"], &["HEAD"]),
        read_bytes in prop_oneof![1..10_usize, Just(1000)],
    ) {
        let method = method.parse().unwrap();
        let outcome = |client| run(read_response(client, &method, &response, read_bytes));

        prop_assert_eq!(outcome(Client::Own), outcome(Client::Hyper));
    }
}

proptest! {
    #[test]
    fn writes_requests_as_hyper_does(request in request(), is_buffered: bool, write_bytes in 1..100_usize) {
        let outcome = |client| run(write_request(client, &request, is_buffered, write_bytes, |_| {}));

        prop_assert_eq!(outcome(Client::Own), outcome(Client::Hyper));
    }
}

#[test]
fn limits_headers_extensions_and_trailers() {
    let is_accepted = |response: String| {
        let (received, _) = run(read_response(Client::Own, &Method::GET, &response, 1000));
        received.is_some_and(|received| received.body.is_some())
    };
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

    for (kibibytes, expected) in [(15, true), (16, false)] {
        let filler = "a".repeat(kibibytes << 10);

        assert_eq!(is_accepted(format!("HTTP/1.1 204 \r\na: {filler}{filler}\r\n\r\n")), expected);
        assert_eq!(is_accepted(format!("{chunked}0;{filler}\r\n\r\n")), expected);
        assert_eq!(is_accepted(format!("{chunked}0\r\na: {filler}\r\n\r\n")), expected);
    }
}

/// A route's filter can set the header.
#[test]
fn backend_never_gets_more_or_less_than_the_content_length() {
    for (body, expected_end) in [
        (None, "content-length: 0\r\n\r\n"),
        (Some("abcd"), "content-length: 3\r\n\r\nabc"),
        (Some("ab"), "\r\n\r\nab"),
    ] {
        let (near, mut far) = duplex(1000);
        let request = Request::put("/").header("content-length", "3");
        let mut request = request.body(RequestBody::Buffered(body.map(Bytes::from))).unwrap();

        let mut written = String::new();
        let sent = run(async {
            let sent = timeout(SECOND, own_connection(near).send(&mut request)).await;
            far.read_to_string(&mut written).await.unwrap();
            sent
        });

        assert!(written.ends_with(expected_end), "{written}");
        assert_eq!(matches!(sent, Ok(Err(_))), body == Some("ab"), "only a short body fails");
    }
}

#[test]
fn body_of_unknown_size_is_chunked_despite_a_content_length() {
    let chunks = "1\r\na\r\n0\r\n\r\n";
    let request = format!("POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n{chunks}");
    let set_length = |headers: &mut HeaderMap| {
        headers.remove("transfer-encoding");
        headers.insert("content-length", 5_u64.into());
    };

    let (head, body) = run(write_request(Client::Own, &request, false, 1000, set_length));

    assert_eq!(head, ["POST / HTTP/1.1", "transfer-encoding: chunked"]);
    assert_eq!(body, chunks);
}

#[test]
fn busy_task_does_not_take_earlier_bytes_for_the_response() {
    let (near, mut far) = duplex(1000);
    let mut request = Request::new(RequestBody::Buffered(None));

    let sent = run(async {
        far.write_all(b"HTTP/1.1 204 \r\n\r\n").await.unwrap();
        while has_budget_remaining() {
            consume_budget().await;
        }
        own_connection(near).send(&mut request).await
    });

    assert!(matches!(sent, Err(SendError::Unsent)), "{sent:?}");
}
