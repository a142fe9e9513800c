//! Servers elsewhere, by their URL.

use super::{Io, Trust, wrap};
use crate::stream::NodeTls;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Method, Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use std::fmt::Display;
use tokio::net::TcpStream;

/// Most bytes of an answer.
const LONGEST: usize = 16 << 20;

pub(super) fn words(error: impl Display) -> String {
    error.to_string()
}

/// A connection to the server of a URL, and the name that it must have.
pub(super) async fn connect(uri: &Uri) -> Result<(TcpStream, String), String> {
    let host = uri.host().ok_or("the URL has no host")?.trim_matches(['[', ']']).to_owned();
    let usual = if uri.scheme_str() == Some("http") { 80 } else { 443 };
    let io = TcpStream::connect((host.as_str(), uri.port_u16().unwrap_or(usual))).await.map_err(words)?;
    Ok((io, host))
}

/// Sends one request over a connection, and takes the answer whole.
pub(super) async fn exchange(io: Box<dyn Io>, request: Request<Full<Bytes>>) -> Result<Bytes, String> {
    success(send(io, request).await?)
}

/// Sends one request over a connection, and reads the response whatever its status.
pub(super) async fn send(io: Box<dyn Io>, request: Request<Full<Bytes>>) -> Result<Response<Bytes>, String> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(io)).await.map_err(words)?;
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await.map_err(words)?.into_parts();
    Ok(Response::from_parts(head, Limited::new(body, LONGEST).collect().await.map_err(words)?.to_bytes()))
}

/// The body of a successful response.
pub(super) fn success(response: Response<Bytes>) -> Result<Bytes, String> {
    let (code, body) = (response.status(), response.into_body());
    if !code.is_success() {
        return Err(format!("the server answered {code}: {}", String::from_utf8_lossy(&body).trim()));
    }
    Ok(body)
}

/// A server by its URL, and as whom it is asked.
pub struct Destination<'a> {
    /// Of `https`, or of `http`.
    pub url: &'a str,
    /// What its certificate must name, if not the URL's host.
    pub name: Option<&'a str>,
    /// Who vouches for it.
    pub trust: Trust<'a>,
    /// What it is shown.
    pub identity: Option<&'a NodeTls>,
    /// A bearer token for it.
    pub token: Option<&'a str>,
}

impl Destination<'_> {
    /// Sends JSON to it, and takes its answer whole.
    ///
    /// # Errors
    /// Why there is none, in words.
    pub(crate) async fn post(&self, body: Bytes) -> Result<Bytes, String> {
        let uri: Uri = self.url.parse().map_err(words)?;
        let (io, host) = connect(&uri).await?;
        self.ask_over(Box::new(io), &host, &uri, Method::POST, body).await
    }

    /// The same over a connection that is there.
    pub(super) async fn ask_over(
        &self,
        io: Box<dyn Io>,
        host: &str,
        uri: &Uri,
        method: Method,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let io: Box<dyn Io> = match uri.scheme_str() {
            Some("http") => io,
            _ => wrap(io, self.name.unwrap_or(host), &self.trust, self.identity).await.map_err(words)?,
        };
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let mut request = Request::builder().method(method).uri(path).header(ACCEPT, "application/json");
        request = request.header(HOST, uri.authority().map_or("", |authority| authority.as_str()));
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        if let Some(token) = self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        exchange(io, request.body(Full::new(body)).map_err(words)?).await
    }
}
