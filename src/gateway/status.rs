//! Status server: health checks and metrics.

use crate::serve::SharedState;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use raftsman_util::task;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;

/// Readiness state and metrics of the proxy.
#[derive(Debug)]
pub struct StatusServer {
    shared: Arc<SharedState>,
    ready: AtomicBool,
    shutting_down: AtomicBool,
}

impl StatusServer {
    pub fn new(shared: Arc<SharedState>) -> Self {
        Self { shared, ready: AtomicBool::new(false), shutting_down: AtomicBool::new(false) }
    }

    /// The proxy is ready once it has a routing table.
    pub fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Relaxed);
    }

    /// Makes `/readyz` fail, ahead of closing the listeners.
    pub fn begin_shutdown(&self) {
        self.shutting_down.store(true, Ordering::Relaxed);
    }

    fn respond(&self, path: &str) -> (StatusCode, String) {
        let ready = self.ready.load(Ordering::Relaxed) && !self.shutting_down.load(Ordering::Relaxed);
        match path {
            "/healthz" | "/livez" => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" if ready => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" => (
                StatusCode::SERVICE_UNAVAILABLE,
                "caches are not synced yet, or the proxy is shutting down\n".to_owned(),
            ),
            "/metrics" => (StatusCode::OK, self.shared.metrics.render()),
            _ => (StatusCode::NOT_FOUND, "not found; available paths: /metrics, /healthz, /readyz\n".to_owned()),
        }
    }

    /// Serves until the process exits.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let status = Arc::clone(&self);
            let service = service_fn(move |request: Request<Incoming>| {
                let (code, text) = status.respond(request.uri().path());
                let mut response = Response::new(Full::new(Bytes::from(text)));
                *response.status_mut() = code;
                std::future::ready(Ok::<_, Infallible>(response))
            });
            task::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }
}
