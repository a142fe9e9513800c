//! Serves HTTP/1.1 on one connection, and builds responses.

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use raftsman_util::panic_guard::catch_async;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
pub(crate) const JSON: &str = "application/json";
/// Longer than the usual scrape intervals, so that scrapers keep their connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_HEAD_BYTES: usize = 64 << 10;

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// A byte stream to a client.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// No endpoint reads a request body.
#[async_trait::async_trait]
pub(crate) trait Handler: Send + Sync {
    async fn handle(&self, request: &Parts) -> Response<Body>;
}

pub(crate) async fn serve_http(transport: Box<dyn Transport>, handler: Arc<dyn Handler>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let handler = Arc::clone(&handler);
        let request = request.into_parts().0;
        async move {
            let response = catch_async("node", "serving an HTTP request", handler.handle(&request)).await;
            Ok::<_, Infallible>(response.unwrap_or_else(|| text(StatusCode::INTERNAL_SERVER_ERROR, "internal error")))
        }
    });

    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(MAX_HEAD_BYTES);
    if let Err(error) = builder.serve_connection(TokioIo::new(transport), service).await {
        tracing::debug!(%error, "HTTP connection failed");
    }
}

pub(crate) fn streamed(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub(crate) fn buffered(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Body> {
    let body = Full::<Bytes>::new(body.into()).map_err(|never| -> io::Error { match never {} });
    streamed(status, content_type, body.boxed_unsync())
}

pub(crate) fn text(status: StatusCode, message: &str) -> Response<Body> {
    buffered(status, TEXT, message.to_owned())
}

/// 405 for any method but GET and HEAD.
pub(crate) fn reject_method(request: &Parts) -> Option<Response<Body>> {
    if matches!(request.method, Method::GET | Method::HEAD) {
        return None;
    }
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are supported");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    Some(response)
}
