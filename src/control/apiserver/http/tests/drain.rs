//! Tests of what HTTP/2 is strict about: no body for `HEAD`, and streams that both sides end.

use crate::auth::{AuthnError, CertificateError, MASTERS, UserInfo};
use crate::http::body::{Body, buffered, streamed};
use crate::http::client::client;
use crate::http::handler::AuthnResult;
use bytes::Bytes;
use futures::stream;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// An HTTP/2 connection to a handler, with the given authentication result.
async fn connect(authn: AuthnResult) -> SendRequest<Body> {
    let handler = client().await.handler;
    let (client_io, server_io) = tokio::io::duplex(64 * 1024);

    tokio::spawn(async move {
        let service = service_fn(|request: Request<Incoming>| {
            let handler = handler.clone();
            let authn = authn.clone();
            async move { Ok::<Response<Body>, Infallible>(handler.handle(request, authn).await) }
        });
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(server_io), service)
            .await
    });

    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(client_io)).await.unwrap();
    tokio::spawn(connection);
    sender
}

fn admin() -> AuthnResult {
    Ok(UserInfo::new("admin", [MASTERS.to_owned()]))
}

#[tokio::test]
async fn head_returns_headers_only() {
    let mut sender = connect(admin()).await;
    for path in ["/readyz", "/version", "/openapi/v2", "/api/v1/namespaces", "/api/v1/namespaces/default"] {
        let mut send = async |method: &str| {
            let request = Request::builder().method(method).uri(path).body(buffered("")).unwrap();
            let (parts, body) = sender.send_request(request).await.unwrap().into_parts();
            (parts, body.collect().await.unwrap().to_bytes())
        };

        let (get, body) = send("GET").await;
        let (head, head_body) = send("HEAD").await;
        assert_eq!((head.status, head_body.len()), (get.status, 0), "{path}");
        assert_eq!(head.headers.get("content-type"), get.headers.get("content-type"), "{path}");
        if let Some(length) = head.headers.get("content-length") {
            assert_eq!(length.to_str().unwrap(), body.len().to_string(), "{path}");
        }
    }
}

#[tokio::test]
async fn rejected_request_body_is_drained() {
    let path = "/api/v1/namespaces/default/configmaps";
    for (authn, path, code) in [
        (Err(AuthnError::rejected(CertificateError::Expired)), path, 401),
        (admin(), "/version2", 404),
        (admin(), path, 413),
    ] {
        let mut sender = connect(authn).await;
        let chunks = 128;
        let sent = Arc::new(AtomicUsize::new(0));
        let count = sent.clone();
        let body = streamed(stream::iter((0..chunks).map(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            Bytes::from(vec![b' '; 32 * 1024])
        })));

        let request = Request::builder().method("POST").uri(path).body(body).unwrap();
        let response = sender.send_request(request).await.unwrap();
        assert_eq!((response.status().as_u16(), sent.load(Ordering::Relaxed)), (code, chunks), "{path}");
        assert!(!response.into_body().collect().await.unwrap().to_bytes().is_empty());
    }
}
