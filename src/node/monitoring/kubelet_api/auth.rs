//! Authenticates and authorizes requests. Masters and administrators are recognized by their certificates, so they need
//! no quorum. The masters decide about everyone else. There is no anonymous access.
//!
//! Mirrors Kubernetes' `pkg/kubelet/server/auth.go`.

use super::decision_cache::DecisionCache;
use super::review_queue::ReviewQueue;
use super::reviews::{ReviewError, Reviews};
use k8s_openapi::api::authentication::v1::UserInfo;
use parking_lot::{Mutex, RwLock};
use raftsman_config::Role;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_pki::{HostIdentity, MASTERS_GROUP};
use sha2::{Digest as _, Sha256};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use x509_parser::prelude::{FromDer, X509Certificate};

const ADMINISTRATORS_GROUP: &str = "system:masters";
const AUTHENTICATED_GROUP: &str = "system:authenticated";
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a request is not served. The messages of the first two are the kubelet's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Denial {
    #[error("Unauthorized")]
    Unauthenticated,
    #[error("Forbidden (user={user}, verb=get, resource=nodes, subresource(s)=[{}])", .subresources.join(" "))]
    Forbidden { user: String, subresources: &'static [&'static str] },
    #[error("no master could check the request's credentials; see the node's log")]
    Unavailable,
    #[error("too many requests are waiting for a check of their credentials; try again later")]
    Overloaded,
}

impl From<ReviewError> for Denial {
    fn from(_: ReviewError) -> Self {
        Self::Unavailable
    }
}

#[derive(Clone, Copy)]
pub(super) enum Credential<'a> {
    /// DER, verified against the cluster's CAs by the TLS handshake.
    Certificate(&'a [u8]),
    Token(&'a str),
}

/// The holder of a certificate.
enum Holder {
    Privileged,
    User(UserInfo),
}

pub(super) struct Authorizer {
    reviews: Arc<dyn Reviews>,
    /// For revocations.
    objects: Arc<RwLock<ObjectCache>>,
    decisions: Mutex<DecisionCache>,
    queue: ReviewQueue,
}

impl Authorizer {
    pub(super) fn new(reviews: Arc<dyn Reviews>, objects: Arc<RwLock<ObjectCache>>) -> Self {
        Self { reviews, objects, decisions: Mutex::default(), queue: ReviewQueue::new() }
    }

    /// Whether a verified certificate is of a master or an administrator.
    pub(super) fn is_privileged(&self, certificate: &[u8]) -> bool {
        matches!(self.holder(certificate), Some(Holder::Privileged))
    }

    /// Checks that the credential's user may `get` one of these subresources of this node.
    pub(super) async fn authorize(
        &self,
        source: IpAddr,
        credential: Credential<'_>,
        subresources: &'static [&'static str],
    ) -> Result<(), Denial> {
        // A certificate is checked for each request, because it may expire or be revoked on an open connection.
        let (hash, certified) = match credential {
            Credential::Certificate(der) => match self.holder(der).ok_or(Denial::Unauthenticated)? {
                Holder::Privileged => return Ok(()),
                Holder::User(user) => (Sha256::new_with_prefix("certificate:").chain_update(der), Some(user)),
            },
            Credential::Token(token) => (Sha256::new_with_prefix("token:").chain_update(token), None),
        };

        let key = (<[u8; 32]>::from(hash.finalize()), subresources);
        let cached = || self.decisions.lock().get(&key, Instant::now());
        if let Some(decision) = cached() {
            return decision;
        }

        let _turn = timeout(QUEUE_TIMEOUT, self.queue.enter(source)).await.map_err(|_| Denial::Overloaded)?;
        // An earlier request in the queue may have had the same credential.
        if let Some(decision) = cached() {
            return decision;
        }

        let now = Instant::now();
        let user = match credential {
            Credential::Certificate(_) => certified,
            Credential::Token(token) => self.reviews.authenticate(token).await?,
        };
        let decision = match user {
            Some(user) => self.review_access(user, subresources).await,
            None => Err(Denial::Unauthenticated),
        };

        if decision != Err(Denial::Unavailable) {
            self.decisions.lock().insert(key, decision.clone(), now);
        }
        decision
    }

    async fn review_access(&self, user: UserInfo, subresources: &'static [&'static str]) -> Result<(), Denial> {
        for subresource in subresources {
            if self.reviews.may_get(&user, subresource).await? {
                return Ok(());
            }
        }
        Err(Denial::Forbidden { user: user.username.unwrap_or_default(), subresources })
    }

    /// `None` if the certificate has expired, has no common name, or is of a host that has lost all its roles.
    fn holder(&self, der: &[u8]) -> Option<Holder> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        if !certificate.validity().is_valid() {
            return None;
        }

        let subject = certificate.subject();
        let name = subject.iter_common_name().find_map(|name| name.as_str().ok())?;
        let mut groups: Vec<&str> = subject.iter_organization().filter_map(|group| group.as_str().ok()).collect();

        if let Some(host) = HostIdentity::from_der(der) {
            let objects = self.objects.read();
            if objects.check_host(&host, Role::Master).is_ok() {
                return Some(Holder::Privileged);
            }
            objects.check_host(&host, Role::Node).ok()?;
            groups.retain(|group| *group != MASTERS_GROUP);
        }

        if groups.contains(&ADMINISTRATORS_GROUP) {
            return Some(Holder::Privileged);
        }

        let groups = groups.into_iter().chain([AUTHENTICATED_GROUP]).map(str::to_owned).collect();
        Some(Holder::User(UserInfo { username: Some(name.to_owned()), groups: Some(groups), ..UserInfo::default() }))
    }
}
