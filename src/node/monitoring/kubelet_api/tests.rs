//! Access to the kubelet API, over TLS on loopback.

use super::auth::{Authorizer, Credential, Denial};
use super::decision_cache::{ALLOWED_TTL, DENIED_TTL};
use super::fakes::{FakeReviews, Login, api, request};
use super::review_queue::DECISION_INTERVAL;
use crate::testing::TestPki;
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::net::TcpListener;

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

struct Server {
    pki: TestPki,
    reviews: Arc<FakeReviews>,
    objects: Arc<RwLock<ObjectCache>>,
    address: SocketAddr,
}

impl Server {
    async fn start(accepts_tokens: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = Self { pki: TestPki::new(), reviews: Arc::default(), objects: Arc::default(), address };
        let api = api(&server.pki, Arc::clone(&server.reviews), Arc::clone(&server.objects), accepts_tokens);
        tokio::spawn(async move {
            while let Ok((stream, peer)) = listener.accept().await {
                tokio::spawn(Arc::clone(&api).accept(stream, peer.ip()));
            }
        });
        server
    }

    async fn code(&self, login: Login<'_>, line: &str) -> Option<u16> {
        request(&self.pki, self.address, login, line).await.map(|(code, _)| code)
    }
}

#[tokio::test]
async fn a_token_reaches_only_its_subresources() {
    let server = Server::start(true).await;
    for (token, line, code) in [
        ("in-metrics", "GET /metrics/cadvisor", 200),
        ("in-metrics", "HEAD /metrics", 200),
        ("in-metrics", "POST /metrics", 405),
        ("in-metrics", "GET /stats/summary", 403),
        ("in-metrics", "GET /metrics/../pods", 403),
        ("in-healthz", "GET /healthz", 200),
        ("in-proxy", "GET /healthz", 200),
        ("in-proxy", "GET /logs/", 403),
        ("in-configz", "GET /healthz", 403),
        ("invalid", "GET /healthz", 401),
    ] {
        assert_eq!(server.code(Login::Token(token), line).await, Some(code), "{token}: {line}");
    }

    let (_, message) = request(&server.pki, server.address, Login::Token("in-log"), "GET /pods").await.unwrap();
    assert_eq!(message, "Forbidden (user=u, verb=get, resource=nodes, subresource(s)=[pods proxy])");
}

#[tokio::test]
async fn requests_without_credentials_cause_no_review() {
    let server = Server::start(true).await;
    for login in [Login::Anonymous, Login::Token("")] {
        assert_eq!(server.code(login, "GET /healthz").await, Some(401));
    }
    assert_eq!(server.reviews.count.load(Relaxed), 0);
}

#[tokio::test]
async fn certificates_of_other_nodes_and_other_cas_are_refused() {
    let server = Server::start(true).await;
    for (organization, code) in [("pods", 200), ("metrics", 403), ("system:nodes", 403)] {
        assert_eq!(server.code(Login::Certificate(&server.pki, organization), "GET /pods").await, Some(code));
    }
    assert_eq!(server.code(Login::Certificate(&TestPki::new(), "system:masters"), "GET /pods").await, None);
}

#[tokio::test]
async fn without_masters_only_privileged_certificates_are_served() {
    let server = Server::start(true).await;
    server.reviews.is_down.store(true, Relaxed);
    for (organization, code) in [("raftsman:masters", 200), ("system:masters", 200), ("pods", 503)] {
        assert_eq!(server.code(Login::Certificate(&server.pki, organization), "GET /pods").await, Some(code));
    }
    assert_eq!(server.code(Login::Token("in-pods"), "GET /pods").await, Some(503));
    server.reviews.is_down.store(false, Relaxed);
    assert_eq!(server.code(Login::Token("in-pods"), "GET /pods").await, Some(200), "the failure is not cached");
}

#[tokio::test]
async fn removed_hosts_are_refused() {
    let server = Server::start(true).await;
    for (organization, table, key, record) in [
        ("raftsman:masters", raftsman_pki::MEMBER_RECORDS, "2", r#"{"name": "n1", "wants": "gone"}"#),
        ("system:nodes", raftsman_pki::REVOCATIONS, "node.n1", r#"{"issuedUntil": 1700000000000}"#),
    ] {
        server.objects.write().put(table, &(String::new(), key.to_owned()), record.as_bytes()).unwrap();
        assert_eq!(server.code(Login::Certificate(&server.pki, organization), "GET /pods").await, Some(401));
    }
}

#[tokio::test]
async fn a_disabled_api_requires_a_certificate() {
    let server = Server::start(false).await;
    assert_eq!(server.code(Login::Token("in-pods"), "GET /pods").await, None);
    assert_eq!(server.code(Login::Certificate(&server.pki, "raftsman:masters"), "GET /pods").await, Some(200));
}

#[tokio::test(start_paused = true)]
async fn decisions_are_cached_until_they_expire() {
    for (token, decision, ttl) in [("in-log", Ok(()), ALLOWED_TTL), ("other", Err(Denial::Unauthenticated), DENIED_TTL)]
    {
        let reviews = Arc::new(FakeReviews::default());
        let authorizer = Authorizer::new(reviews.clone(), Arc::default());
        assert_eq!(authorizer.authorize(CLIENT, Credential::Token(token), &["log"]).await, decision);
        reviews.is_down.store(true, Relaxed);
        assert_eq!(authorizer.authorize(CLIENT, Credential::Token(token), &["log"]).await, decision);
        assert_eq!(authorizer.authorize(CLIENT, Credential::Token(token), &["pods"]).await, Err(Denial::Unavailable));
        tokio::time::advance(ttl).await;
        assert_eq!(authorizer.authorize(CLIENT, Credential::Token(token), &["log"]).await, Err(Denial::Unavailable));
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_tokens_neither_flood_the_masters_nor_delay_another_address() {
    let reviews = Arc::new(FakeReviews::default());
    let authorizer = Arc::new(Authorizer::new(reviews.clone(), Arc::default()));

    for number in 0..100 {
        let authorizer = Arc::clone(&authorizer);
        let token = format!("invalid-{number}");
        tokio::spawn(
            async move { authorizer.authorize([192, 0, 2, 1].into(), Credential::Token(&token), &["log"]).await },
        );
    }

    tokio::time::sleep(10 * DECISION_INTERVAL).await;
    assert_eq!(authorizer.authorize(CLIENT, Credential::Token("in-log"), &["log"]).await, Ok(()));
    let count = reviews.count.load(Relaxed);
    assert!((10..20).contains(&count), "{count} reviews");
}
