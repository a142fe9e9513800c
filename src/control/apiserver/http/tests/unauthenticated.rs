//! Tests that unauthenticated clients are tightly limited and cannot starve users.

use crate::auth::{AuthnError, MASTERS, UserInfo};
use crate::config::ApiConfig;
use crate::http::HttpResponse;
use crate::http::client::{Client, client, client_with_config, request};
use crate::http::handler::AuthnResult;
use crate::http::test_server::start_server;
use bytes::Bytes;
use futures::FutureExt as _;
use http::Request;
use http_body_util::{Empty, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::Instant;

/// A path that needs no authentication, like the join endpoint.
const OPEN: &str = "/raftsman/v1/open";

fn anonymous() -> AuthnResult {
    Err(AuthnError::NoCredentials)
}

fn admin() -> AuthnResult {
    Ok(UserInfo::new("admin", [MASTERS.to_owned()]))
}

/// Starts a request whose body never arrives.
fn stalled_request(c: &Client, path: &str, authn: AuthnResult) -> impl Future<Output = HttpResponse> + use<> {
    let body = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Infallible>>());
    let request = Request::builder().method("POST").uri(path).body(body).unwrap();
    let handler = c.handler.clone();
    async move { handler.handle(request, authn).await }
}

async fn post(c: &Client, path: &str, authn: AuthnResult, length: usize) -> u16 {
    c.handler.handle(request("POST", path, &[], vec![b'x'; length]), authn).await.status().as_u16()
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_bodies_are_limited_in_size_and_time() {
    let c = client().await;
    assert_eq!(post(&c, OPEN, anonymous(), 64 * 1024).await, 201);
    assert_eq!(post(&c, OPEN, anonymous(), 64 * 1024 + 1).await, 413);
    assert_eq!(post(&c, "/raftsman/v1/members", admin(), 64 * 1024 + 1).await, 201);
    let start = Instant::now();
    assert_eq!(stalled_request(&c, OPEN, anonymous()).await.status(), 408);
    assert!(start.elapsed() < Duration::from_secs(15), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_requests_have_their_own_concurrency_limit() {
    let c = client_with_config(ApiConfig { max_unauthenticated: 1, ..ApiConfig::default() }).await;
    let mut first = Box::pin(stalled_request(&c, OPEN, anonymous()));
    assert!(first.as_mut().now_or_never().is_none());
    assert_eq!(post(&c, OPEN, anonymous(), 0).await, 429);

    // Further unauthenticated requests are answered at once on every path, without waiting for the body.
    for (path, code) in [(OPEN, 429), ("/api/v1/namespaces", 403), ("/healthz", 200)] {
        let response = stalled_request(&c, path, anonymous()).now_or_never();
        assert_eq!(response.map(|response| response.status().as_u16()), Some(code), "{path}");
    }

    assert_eq!(post(&c, "/raftsman/v1/members", admin(), 0).await, 201);
    assert_eq!(first.await.status(), 408);
    assert_eq!(post(&c, OPEN, anonymous(), 0).await, 201);
}

#[tokio::test]
async fn authenticated_operations_are_subject_to_priority_and_fairness() {
    let c = client_with_config(ApiConfig { max_in_flight: 0, ..ApiConfig::default() }).await;
    assert_eq!(post(&c, "/raftsman/v1/members", Ok(UserInfo::new("jane", [])), 0).await, 429);
    assert_eq!(post(&c, "/raftsman/v1/members", admin(), 0).await, 201, "administrators always get through");
    assert_eq!(post(&c, OPEN, anonymous(), 0).await, 201);
}

#[tokio::test]
async fn stream_limit_does_not_depend_on_a_client_certificate() {
    let server = start_server().await;
    for identity in [None, server.admin()] {
        let io = TokioIo::new(server.connect(identity, b"h2").await);
        // A zero window blocks response bodies, so no request completes.
        let mut client = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        let (sender, connection) = client.initial_stream_window_size(0).handshake(io).await.unwrap();
        tokio::spawn(connection);

        let send = |method: &str| {
            let request = Request::builder().method(method).uri(format!("https://{}/version", server.address));
            sender.clone().send_request(request.body(Empty::<Bytes>::new()).unwrap())
        };

        // The server's SETTINGS frame precedes its first response.
        send("HEAD").await.unwrap();
        let responses = futures::future::join_all((0..50).map(|_| send("GET")));
        assert!(tokio::time::timeout(Duration::from_secs(60), responses).await.is_ok());
    }
}
