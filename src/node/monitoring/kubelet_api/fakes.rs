//! The kubelet API with fake masters and endpoints.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::KubeletApi;
use super::auth::Authorizer;
use super::endpoints::Endpoints;
use super::reviews::{ReviewError, Reviews};
use super::route::Route;
use crate::http_server::{Body, text};
use crate::testing::TestPki;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::authentication::v1::UserInfo;
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_pki::Pems;
use raftsman_util::tls::{Identity, Trust, client_config};
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

pub const MAX_CONNECTIONS: usize = super::server::MAX_UNPRIVILEGED_CONNECTIONS;

/// The token `in-GROUP` is of a user in that group. A group may get the subresource of its own name.
#[derive(Default)]
pub struct FakeReviews {
    pub is_down: AtomicBool,
    pub count: AtomicUsize,
}

impl FakeReviews {
    fn begin(&self) -> Result<(), ReviewError> {
        self.count.fetch_add(1, Relaxed);
        if self.is_down.load(Relaxed) { Err(ReviewError) } else { Ok(()) }
    }
}

#[async_trait::async_trait]
impl Reviews for FakeReviews {
    async fn authenticate(&self, token: &str) -> Result<Option<UserInfo>, ReviewError> {
        self.begin()?;
        let groups = token.strip_prefix("in-").map(|group| vec![group.to_owned()]);
        Ok(groups.map(|groups| UserInfo {
            username: Some("u".to_owned()),
            groups: Some(groups),
            ..UserInfo::default()
        }))
    }

    async fn may_get(&self, user: &UserInfo, subresource: &str) -> Result<bool, ReviewError> {
        self.begin()?;
        Ok(user.groups.iter().flatten().any(|group| group == subresource))
    }
}

/// Responds with the route's name.
struct EchoEndpoints;

#[async_trait::async_trait]
impl Endpoints for EchoEndpoints {
    async fn respond(&self, route: Route, _query: &str) -> Response<Body> {
        text(StatusCode::OK, &format!("{route:?}"))
    }
}

pub fn api(
    pki: &TestPki,
    reviews: Arc<FakeReviews>,
    objects: Arc<RwLock<ObjectCache>>,
    accepts_tokens: bool,
) -> Arc<KubeletApi> {
    let (ca, certificate, key) = pki.host("system:nodes");
    let credentials = Pems { ca, certificate, key }.into();
    KubeletApi::new(Authorizer::new(reviews, objects), Arc::new(EchoEndpoints), credentials, accepts_tokens)
}

/// How a test client authenticates.
#[derive(Clone, Copy)]
pub enum Login<'a> {
    Anonymous,
    Token(&'a str),
    /// A certificate of this CA and organization.
    Certificate(&'a TestPki, &'a str),
}

pub async fn connect_from(source: [u8; 4], address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((source, 0).into()).unwrap();
    socket.connect(address).await.unwrap()
}

/// Sends `METHOD PATH` with the ALPN protocols of Go's client and curl. `None` if the connection fails.
pub async fn request(pki: &TestPki, address: SocketAddr, login: Login<'_>, line: &str) -> Option<(u16, String)> {
    let (response, _) = request_on(pki, TcpStream::connect(address).await.ok()?, login, line).await?;
    Some(response)
}

/// Like [`request`]. The connection stays open until the sender is dropped.
pub async fn request_on(
    pki: &TestPki,
    stream: TcpStream,
    login: Login<'_>,
    line: &str,
) -> Option<((u16, String), SendRequest<Empty<Bytes>>)> {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(path).header("host", "n1");
    let mut issued = None;
    match login {
        Login::Anonymous => {}
        Login::Token(token) => request = request.header("authorization", format!("Bearer {token}")),
        Login::Certificate(issuer, organization) => issued = Some(issuer.host(organization)),
    }

    let identity = issued
        .as_ref()
        .map(|(_, certificate, key)| Identity { certificate: certificate.as_bytes(), key: key.as_bytes() });
    let (ca, ..) = pki.host("any");
    let config = client_config(Trust::CaBundle(ca.as_bytes()), identity, &[b"h2".as_slice(), b"http/1.1"]).unwrap();

    let address = stream.peer_addr().ok()?;
    let stream = TlsConnector::from(Arc::new(config)).connect(ServerName::from(address.ip()), stream).await.ok()?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.ok()?;
    tokio::spawn(connection);

    let (head, body) = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.ok()?.into_parts();
    let body = String::from_utf8(body.collect().await.ok()?.to_bytes().to_vec()).unwrap();
    Some(((head.status.as_u16(), body), sender))
}
