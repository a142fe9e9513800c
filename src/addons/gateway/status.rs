//! Status server: health checks and metrics.

use crate::serve::{KEEPALIVE, SharedState};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::Client;
use raftsman_apimachinery::plural::guess_plural;
use raftsman_util::task;
use serde_json::{Value, json};
use socket2::SockRef;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Limits the load that callers can put on the API in the gateway's name.
const MAX_CONCURRENT_REVIEWS: usize = 2;

/// Readiness state and metrics of the proxy.
pub struct StatusServer {
    shared: Arc<SharedState>,
    client: OnceLock<Client>,
    reviews: Semaphore,
    ready: AtomicBool,
    shutting_down: AtomicBool,
}

impl StatusServer {
    pub fn new(shared: Arc<SharedState>) -> Self {
        Self {
            shared,
            client: OnceLock::new(),
            reviews: Semaphore::new(MAX_CONCURRENT_REVIEWS),
            ready: AtomicBool::new(false),
            shutting_down: AtomicBool::new(false),
        }
    }

    /// The proxy is ready once it has a routing table.
    pub fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Relaxed);
    }

    /// Makes `/readyz` fail, ahead of closing the listeners.
    pub fn begin_shutdown(&self) {
        self.shutting_down.store(true, Ordering::Relaxed);
    }

    pub fn set_client(&self, client: Client) {
        self.client.get_or_init(|| client);
    }

    /// The metrics of routes name objects of all namespaces, so a cluster with tenants shows them only to callers who
    /// may read the API's `/metrics`.
    async fn metrics(&self, token: Option<&str>) -> String {
        let has_tenants = !self.shared.routing().table.tenants.is_empty();
        if !has_tenants || self.may_read_metrics(token).await == Some(true) {
            return self.shared.metrics.render();
        }

        let notice = "# Metrics by route need a bearer token that may get /metrics.\n";
        format!("{notice}{}", self.shared.metrics.render_totals())
    }

    async fn may_read_metrics(&self, token: Option<&str>) -> Option<bool> {
        let identity = self.review("authentication.k8s.io/v1", "TokenReview", json!({ "token": token? })).await?;
        let user = identity.get("user").filter(|_| identity["authenticated"] == true)?;

        let attributes = json!({ "verb": "get", "path": "/metrics" });
        let spec = json!({ "user": user["username"], "groups": user["groups"], "nonResourceAttributes": attributes });
        self.review("authorization.k8s.io/v1", "SubjectAccessReview", spec).await?["allowed"].as_bool()
    }

    /// Returns the review's status.
    async fn review(&self, api_version: &str, kind: &str, spec: Value) -> Option<Value> {
        let _permit = self.reviews.acquire().await.ok()?;

        let body = json!({ "apiVersion": api_version, "kind": kind, "spec": spec }).to_string();
        let path = format!("/apis/{api_version}/{}", guess_plural(kind));
        let request = Request::post(path).header("content-type", "application/json").body(body.into_bytes()).ok()?;

        let result = self.client.get()?.request::<Value>(request).await;
        let review =
            result.inspect_err(|error| tracing::warn!(kind, %error, "cannot review a metrics request")).ok()?;
        review.get("status").cloned()
    }

    async fn respond(&self, path: &str, token: Option<&str>) -> (StatusCode, String) {
        let ready = self.ready.load(Ordering::Relaxed) && !self.shutting_down.load(Ordering::Relaxed);
        match path {
            "/healthz" | "/livez" => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" if ready => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" => (
                StatusCode::SERVICE_UNAVAILABLE,
                "caches are not synced yet, or the proxy is shutting down\n".to_owned(),
            ),
            "/metrics" => (StatusCode::OK, self.metrics(token).await),
            _ => (StatusCode::NOT_FOUND, "not found; available paths: /metrics, /healthz, /readyz\n".to_owned()),
        }
    }

    /// Serves until the process exits. The server has its own thread, because a long plan blocks the caller's runtime,
    /// and failed probes would take every gateway pod out of service at once.
    pub fn start(self: Arc<Self>, listener: TcpListener) -> std::io::Result<()> {
        let listener = listener.into_std()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = {
            let _guard = runtime.enter();
            TcpListener::from_std(listener)?
        };

        let run = move || runtime.block_on(self.serve(listener));
        std::thread::Builder::new().name("status".to_owned()).spawn(run).map(drop)
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            // Otherwise the connection of a scraper that has lost power would stay for ever.
            let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);

            let status = Arc::clone(&self);
            let service = service_fn(move |request: Request<Incoming>| {
                let status = Arc::clone(&status);
                let (parts, _) = request.into_parts();

                async move {
                    let authorization = parts.headers.get(http::header::AUTHORIZATION);
                    let token = authorization.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
                    let (code, text) = status.respond(parts.uri.path(), token).await;

                    let mut response = Response::new(Full::new(Bytes::from(text)));
                    *response.status_mut() = code;
                    Ok::<_, Infallible>(response)
                }
            });
            task::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::{AccessLogFormat, AccessLogger};
    use std::io::{Read as _, Write as _};

    #[tokio::test]
    async fn probes_succeed_while_the_planners_runtime_is_blocked() {
        let log = AccessLogger::start(AccessLogFormat::Off, 1).unwrap();
        let server = Arc::new(StatusServer::new(Arc::new(SharedState::new(log, false, 1))));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        server.start(listener).unwrap();

        let mut client = std::net::TcpStream::connect(address).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        client.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").unwrap();

        let mut response = String::new();
        client.read_to_string(&mut response).unwrap();
        assert!(response.ends_with("ok\n"), "{response}");
    }
}
