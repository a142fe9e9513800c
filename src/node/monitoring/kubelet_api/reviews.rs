//! Delegates authentication and authorization to the masters, by TokenReview and SubjectAccessReview.

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt as _, Full, Limited};
use k8s_openapi::api::authentication::v1::UserInfo;
use parking_lot::RwLock;
use raftsman_config::Role;
use raftsman_pki::{Derived, HostCredentials, HostIdentity};
use raftsman_util::{http1, task};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
/// After this, the next master is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// No master evaluated the review. The reason has been logged.
#[derive(Debug)]
pub(super) struct ReviewError;

#[async_trait::async_trait]
pub(super) trait Reviews: Send + Sync {
    /// The token's user; `None` if the token is invalid.
    async fn authenticate(&self, token: &str) -> Result<Option<UserInfo>, ReviewError>;

    /// Whether the user may `get` a subresource of this node.
    async fn may_get(&self, user: &UserInfo, subresource: &str) -> Result<bool, ReviewError>;
}

/// Sends reviews to the masters' API port, with the node's certificate.
pub(super) struct MasterReviews {
    node: String,
    /// The known masters' peer addresses, as `ip:port`.
    masters: Arc<RwLock<Vec<String>>>,
    api_port: u16,
    tls: Derived<Arc<ClientConfig>>,
    /// The index of the master that is tried first, modulo their number.
    preferred: AtomicUsize,
    /// Limits the warnings to one per outage.
    is_failing: AtomicBool,
}

impl MasterReviews {
    pub(super) fn new(
        node: String,
        masters: Arc<RwLock<Vec<String>>>,
        api_port: u16,
        credentials: HostCredentials,
    ) -> Self {
        Self {
            node,
            masters,
            api_port,
            tls: Derived::new(credentials),
            preferred: AtomicUsize::new(rand::random::<u8>().into()),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Returns the review's `status` from the first master that evaluates it.
    async fn review(&self, path: &str, spec: Value) -> Result<Value, ReviewError> {
        let body = Bytes::from(json!({ "spec": spec }).to_string());
        let masters: Vec<SocketAddr> = self.masters.read().iter().filter_map(|peer| peer.parse().ok()).collect();
        let first = self.preferred.load(Relaxed);

        let mut last_error = "no master is known yet".to_owned();
        for attempt in 0..masters.len() {
            let index = (first + attempt) % masters.len();
            let master = SocketAddr::new(masters[index].ip(), self.api_port);
            match timeout(REQUEST_TIMEOUT, self.post(master, path, body.clone())).await {
                Ok(Ok(status)) => {
                    self.preferred.store(index, Relaxed);
                    self.is_failing.store(false, Relaxed);
                    return Ok(status);
                }
                Ok(Err(error)) => last_error = format!("{master}: {error}"),
                Err(_) => last_error = format!("{master}: timed out"),
            }
        }

        if !self.is_failing.swap(true, Relaxed) {
            tracing::warn!(error = last_error, "failed to review a kubelet API request; rejecting it");
        }
        Err(ReviewError)
    }

    async fn post(&self, master: SocketAddr, path: &str, body: Bytes) -> Result<Value, BoxError> {
        let tls = TlsConnector::from(self.tls.get(|pems| pems.client_config(&[]))?);
        let stream = TcpStream::connect(master).await?;
        stream.set_nodelay(true)?;
        let stream = tls.connect(ServerName::IpAddress(master.ip().into()), stream).await?;

        // Nodes have server certificates from the same CA. One must neither see the token nor decide.
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        if !leaf.and_then(|leaf| HostIdentity::from_der(leaf)).is_some_and(|host| host.roles.contains(&Role::Master)) {
            return Err("the server's certificate is not a master's".into());
        }

        let (mut sender, connection) = http1::handshake(stream).await?;
        let _connection = AbortOnDropHandle::new(task::spawn(connection));

        let request = Request::post(path)
            .header(header::HOST, master.to_string())
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))?;

        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
        let review: Value = serde_json::from_slice(&body).unwrap_or_default();

        if !head.status.is_success() || !review["status"].is_object() {
            return Err(format!("{}: {}", head.status, review["message"].as_str().unwrap_or_default()).into());
        }
        Ok(review["status"].clone())
    }
}

#[async_trait::async_trait]
impl Reviews for MasterReviews {
    async fn authenticate(&self, token: &str) -> Result<Option<UserInfo>, ReviewError> {
        let status = self.review(TOKEN_REVIEWS, json!({ "token": token })).await?;
        if status["authenticated"] != true {
            return Ok(None);
        }
        Ok(serde_json::from_value(status["user"].clone()).ok())
    }

    async fn may_get(&self, user: &UserInfo, subresource: &str) -> Result<bool, ReviewError> {
        let spec = json!({
            "user": user.username,
            "uid": user.uid,
            "groups": user.groups,
            "extra": user.extra,
            "resourceAttributes": {
                "verb": "get", "version": "v1", "resource": "nodes", "subresource": subresource, "name": self.node,
            },
        });
        Ok(self.review(ACCESS_REVIEWS, spec).await?["allowed"] == true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http_server::{Body, Handler, serve_http, text};
    use crate::testing::TestPki;
    use http::request::Parts;
    use http::{Response, StatusCode};
    use raftsman_pki::Pems;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    struct FixedResponse(StatusCode, &'static str);

    #[async_trait::async_trait]
    impl Handler for FixedResponse {
        async fn handle(&self, _: &Parts) -> Response<Body> {
            text(self.0, self.1)
        }
    }

    /// Asks an unreachable master, and then a server with a certificate of this organization.
    async fn may_get(organization: &str, response: FixedResponse) -> Option<bool> {
        let pki = TestPki::new();
        let [server, node] = [organization, "system:nodes"].map(|organization| {
            let (ca, certificate, key) = pki.host(organization);
            Pems { ca, certificate, key }
        });

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let masters = Arc::new(RwLock::new(vec!["127.0.0.2:1".to_owned(), "127.0.0.1:1".to_owned()]));
        let reviews = MasterReviews::new("n1".to_owned(), masters, listener.local_addr().unwrap().port(), node.into());
        reviews.preferred.store(0, Relaxed);

        tokio::spawn(async move {
            let acceptor = TlsAcceptor::from(server.grpc_server_config().unwrap());
            if let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await {
                serve_http(Box::new(stream), Arc::new(response)).await;
            }
        });

        reviews.may_get(&UserInfo::default(), "log").await.ok()
    }

    #[tokio::test]
    async fn only_a_masters_explicit_grant_counts() {
        let allowed = r#"{"status": {"allowed": true}}"#;
        for (organization, status, body, expected) in [
            ("raftsman:masters", StatusCode::CREATED, allowed, Some(true)),
            ("raftsman:masters", StatusCode::CREATED, r#"{"status": {}}"#, Some(false)),
            ("raftsman:masters", StatusCode::CREATED, "not JSON", None),
            ("raftsman:masters", StatusCode::FORBIDDEN, allowed, None),
            ("system:nodes", StatusCode::CREATED, allowed, None),
        ] {
            let decision = may_get(organization, FixedResponse(status, body)).await;
            assert_eq!(decision, expected, "{organization}: {status} {body}");
        }
    }
}
