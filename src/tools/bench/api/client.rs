//! An API client that, like client-go, uses one HTTP/2 connection over TLS with a client certificate.

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftsman_util::task;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

/// The stream and connection window sizes of Go's HTTP/2 client.
const WINDOW_SIZES: (u32, u32) = (4 << 20, 1 << 30);

#[derive(Clone)]
pub(crate) struct ApiClient {
    sender: SendRequest<Full<Bytes>>,
    server: Arc<str>,
    accept: &'static str,
    user: Option<&'static str>,
    bearer: Option<Arc<str>>,
}

impl ApiClient {
    pub(crate) async fn connect(address: SocketAddr, tls: Arc<ClientConfig>) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(tls).connect(ServerName::IpAddress(address.ip().into()), stream).await?;

        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(WINDOW_SIZES.0)
            .initial_connection_window_size(WINDOW_SIZES.1)
            .handshake(TokioIo::new(stream))
            .await?;
        // The connection ends when the last sender is dropped.
        task::spawn(connection);

        Ok(Self {
            sender,
            server: format!("https://{address}").into(),
            accept: "application/json",
            user: None,
            bearer: None,
        })
    }

    /// The same connection, impersonating `user`.
    pub(crate) fn impersonating(self, user: &'static str) -> Self {
        Self { user: Some(user), ..self }
    }

    /// The same connection, with another `Accept` header.
    pub(crate) fn accepting(self, accept: &'static str) -> Self {
        Self { accept, ..self }
    }

    /// The same connection, with a bearer token.
    pub(crate) fn with_bearer(self, token: &str) -> Self {
        Self { bearer: Some(token.into()), ..self }
    }

    /// Sends a request and returns the response body; fails unless the status is a success.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> anyhow::Result<Bytes> {
        let (code, response) = self.request(method, path, content_type, body).await?;
        anyhow::ensure!(code.is_success(), "{path}: {code}: {}", String::from_utf8_lossy(&response));
        Ok(response)
    }

    /// Sends a request and returns the response, whatever its status.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let (code, mut response) = self.send(method, path, content_type, body).await?;

        let mut buffer = BytesMut::new();
        while let Some(frame) = response.frame().await {
            if let Ok(data) = frame?.into_data() {
                buffer.extend_from_slice(&data);
            }
        }

        Ok((code, buffer.freeze()))
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        self.call(Method::GET, path, "application/json", Bytes::new()).await
    }

    /// Sends a GET request and returns the body as a stream.
    pub(crate) async fn get_stream(&self, path: &str) -> anyhow::Result<Incoming> {
        let (code, response) = self.send(Method::GET, path, "application/json", Bytes::new()).await?;
        anyhow::ensure!(code.is_success(), "{path}: {code}");
        Ok(response)
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, Incoming)> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.server))
            .header("accept", self.accept)
            .header("content-type", content_type);
        if let Some(user) = self.user {
            request = request.header("impersonate-user", user);
        }
        if let Some(token) = &self.bearer {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Full::new(body))?;

        let mut sender = self.sender.clone();
        sender.ready().await?;
        let response = sender.send_request(request).await?;
        Ok((response.status(), response.into_body()))
    }
}
