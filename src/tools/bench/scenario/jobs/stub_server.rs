//! An HTTP server in this process, which stands in for a webhook or a registry.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use raftsman_util::task;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;

#[derive(Clone)]
pub(super) struct Content {
    pub(super) media_type: &'static str,
    pub(super) body: Bytes,
}

/// Responds to a request's path and body; `None` is 404.
pub(super) type Handler = Arc<dyn Fn(&str, &[u8]) -> Option<Content> + Send + Sync>;

/// Stops on drop.
pub(super) struct StubServer {
    pub(super) address: SocketAddr,
    task: JoinHandle<()>,
}

impl StubServer {
    pub(super) fn start(
        listener: std::net::TcpListener,
        tls: Option<TlsAcceptor>,
        handler: Handler,
    ) -> anyhow::Result<Self> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;

        Ok(Self { address: listener.local_addr()?, task: task::spawn(accept(listener, tls, handler)) })
    }
}

impl Drop for StubServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Errors are left to the clients, whose failure fails the job.
async fn accept(listener: TcpListener, tls: Option<TlsAcceptor>, handler: Handler) {
    let mut connections = JoinSet::new();

    while let Ok((stream, _)) = listener.accept().await {
        let tls = tls.clone();
        let handler = handler.clone();
        connections.spawn(async move {
            stream.set_nodelay(true)?;
            match tls {
                Some(tls) => serve(tls.accept(stream).await?, handler).await,
                None => serve(stream, handler).await,
            }
        });
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, handler: Handler) -> anyhow::Result<()> {
    let service = service_fn(move |request| respond(request, handler.clone()));
    Ok(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await?)
}

async fn respond(request: Request<Incoming>, handler: Handler) -> anyhow::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();

    Ok(match handler(head.uri.path(), &body) {
        Some(content) => {
            Response::builder().header("content-type", content.media_type).body(Full::new(content.body))?
        }
        None => Response::builder().status(StatusCode::NOT_FOUND).body(Full::default())?,
    })
}
