//! The HTTP side of restic's REST protocol.

use crate::{MAX_FILE_BYTES, file_id, random_secret};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, RANGE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use raftsman_proto::v1::{RestRequest, RestResponse};
use raftsman_util::task::{self, SpawnBoxed as _};
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

const USER: &str = "raftsman";
/// Selects the version of the protocol in which listings have sizes.
const PROTOCOL_VERSION: &str = "application/vnd.x.restic.rest.v2";

/// Any process of the host can connect.
const MAX_CONNECTIONS: usize = 64;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Answers restic's requests.
#[async_trait::async_trait]
pub trait Backend: Send + Sync + 'static {
    async fn handle(&self, request: RestRequest) -> RestResponse;
}

/// Serves a [`Backend`] on loopback, to clients that know its password, until it is dropped.
pub struct RestServer {
    address: SocketAddr,
    password: String,
    _task: AbortOnDropHandle<()>,
}

struct Handler {
    backend: Arc<dyn Backend>,
    /// Of the expected `Authorization` header. A comparison of hashes reveals nothing by its duration.
    authorization_hash: String,
}

impl RestServer {
    /// # Errors
    /// No port can be bound.
    pub async fn start(backend: Arc<dyn Backend>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;

        let password = random_secret();
        let authorization = format!("Basic {}", BASE64_STANDARD.encode(format!("{USER}:{password}")));
        let handler = Arc::new(Handler { backend, authorization_hash: file_id(authorization.as_bytes()) });

        Ok(Self { address, password, _task: AbortOnDropHandle::new(task::spawn(accept(listener, handler))) })
    }

    /// The URL of one of the backend's repositories. It contains the password, so it belongs on no command line.
    pub fn url(&self, repository: usize) -> String {
        format!("rest:http://{USER}:{}@{}/{repository}/", self.password, self.address)
    }
}

async fn accept(listener: TcpListener, handler: Arc<Handler>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}

        match accepted {
            Ok((stream, _)) if connections.len() < MAX_CONNECTIONS => {
                connections.spawn_boxed(serve(stream, handler.clone()));
            }
            Ok(_) => {}
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

async fn serve(stream: TcpStream, handler: Arc<Handler>) {
    let _ = stream.set_nodelay(true);
    let service = hyper::service::service_fn(move |request| respond(handler.clone(), request));

    // With a timer, hyper closes a connection that sends no request.
    let connection = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection of restic failed");
    }
}

async fn respond(handler: Arc<Handler>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let reply = handler
        .call(request)
        .await
        .unwrap_or_else(|status| RestResponse { status: status.as_u16().into(), ..RestResponse::default() });

    let status = u16::try_from(reply.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let mut response = Response::new(Full::new(reply.body));
    *response.status_mut() = status.unwrap_or(StatusCode::BAD_GATEWAY);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(PROTOCOL_VERSION));
    if let Some(size) = reply.size {
        response.headers_mut().insert(CONTENT_LENGTH, size.into());
    }

    Ok(response)
}

impl Handler {
    async fn call(&self, request: Request<Incoming>) -> Result<RestResponse, StatusCode> {
        let (head, body) = request.into_parts();
        let authorization = head.headers.get(AUTHORIZATION).ok_or(StatusCode::UNAUTHORIZED)?;
        if file_id(authorization.as_bytes()) != self.authorization_hash {
            return Err(StatusCode::UNAUTHORIZED);
        }

        let body = Limited::new(body, MAX_FILE_BYTES).collect().await.map_err(|_| StatusCode::BAD_REQUEST)?;
        let range = head.headers.get(RANGE).map_or(Ok(""), HeaderValue::to_str).map_err(|_| StatusCode::BAD_REQUEST)?;
        let request = RestRequest {
            id: 0,
            method: head.method.to_string(),
            path: head.uri.path().trim_start_matches('/').to_owned(),
            range: range.to_owned(),
            body: body.to_bytes(),
        };

        Ok(self.backend.handle(request).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    struct Sizes;

    #[async_trait::async_trait]
    impl Backend for Sizes {
        async fn handle(&self, request: RestRequest) -> RestResponse {
            RestResponse { status: 200, size: Some(request.path.len() as u64), ..RestResponse::default() }
        }
    }

    async fn head(server: &RestServer, password: &str) -> String {
        let credentials = BASE64_STANDARD.encode(format!("{USER}:{password}"));
        let request =
            format!("HEAD /0/config HTTP/1.1\r\nAuthorization: Basic {credentials}\r\nConnection: close\r\n\r\n");
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();

        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn only_a_client_with_the_password_reaches_the_backend() {
        let server = RestServer::start(Arc::new(Sizes)).await.unwrap();

        assert!(head(&server, "guess").await.starts_with("HTTP/1.1 401"));

        let response = head(&server, &server.password).await;
        assert!(response.starts_with("HTTP/1.1 200") && response.contains("content-length: 8\r\n"), "{response}");
    }
}
