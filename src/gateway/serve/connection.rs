//! Serves one client connection: TLS handshake, HTTP, idle timeout and draining.

use crate::serve::client::Client;
use crate::serve::handler::handle_request;
use crate::serve::worker::Worker;
use hyper::rt::{Read, Write};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits both idle time and the time to send request headers. A graceful shutdown follows, limited by
/// [`CLOSE_GRACE_PERIOD`].
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Interval of HTTP/2 keepalive pings.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Per HTTP/2 connection.
const MAX_CONCURRENT_STREAMS: u32 = 256;

/// Counts a connection while it is open.
struct ConnectionGuard(Arc<Worker>);

impl ConnectionGuard {
    fn new(worker: &Arc<Worker>) -> Self {
        worker.shared.metrics.accepted.inc();
        worker.shared.metrics.open.inc();
        Self(Arc::clone(worker))
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0.shared.metrics.open.dec();
    }
}

pub async fn serve(worker: Arc<Worker>, stream: TcpStream, client: Client, tls: Option<TlsAcceptor>) {
    let _open = ConnectionGuard::new(&worker);
    let _ = stream.set_nodelay(true);
    let Some(tls) = tls else { return serve_http(worker, TokioIo::new(stream), client).await };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => serve_http(worker, TokioIo::new(stream), client).await,
        Ok(Err(error)) => tracing::debug!(client = %client.address, %error, "TLS handshake failed"),
        Err(_) => tracing::debug!(client = %client.address, "TLS handshake timed out"),
    }
}

async fn serve_http<I: Read + Write + Unpin + Send + 'static>(worker: Arc<Worker>, io: I, client: Client) {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // This would set a timer for each request; the idle timer below covers the whole connection.
    builder.http1().header_read_timeout(None);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS);
    let shared = Arc::clone(&worker.shared);
    let draining = shared.draining();
    let client = Arc::new(client);
    let service_client = Arc::clone(&client);
    let service = service_fn(move |request| handle_request(Arc::clone(&worker), Arc::clone(&service_client), request));
    let connection = builder.serve_connection_with_upgrades(io, service);
    let mut connection = pin!(connection);
    let mut draining = pin!(draining.cancelled());
    let mut idle = pin!(tokio::time::sleep(IDLE_TIMEOUT));
    // Polling the token takes a lock. Poll it once to register the waker, then check the flag instead.
    let (mut waker_registered, mut shutting_down) = (false, false);
    // Errors here are the client's: it disconnected, or sent invalid HTTP.
    std::future::poll_fn(|context| {
        if !shutting_down && (!waker_registered || shared.is_draining()) {
            waker_registered = true;
            if draining.as_mut().poll(context).is_ready() {
                shutting_down = true;
                connection.as_mut().graceful_shutdown();
            }
        }
        loop {
            if connection.as_mut().poll(context).is_ready() {
                return Poll::Ready(());
            }
            if idle.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            let remaining = IDLE_TIMEOUT.saturating_sub(client.idle_time(shared.clock.now()));
            if !remaining.is_zero() {
                idle.as_mut().reset(Instant::now() + remaining);
            } else if shutting_down {
                return Poll::Ready(());
            } else {
                shutting_down = true;
                connection.as_mut().graceful_shutdown();
                idle.as_mut().reset(Instant::now() + CLOSE_GRACE_PERIOD);
            }
        }
    })
    .await;
}
