//! Who asks, and what they may: two lists of small implementations that see the state. One more way is one file and one line in
//! [`Access::new`].

mod authorize;
mod bearer;
mod certificate;
mod front_proxy;
mod hosts;
mod impersonate;
mod node;
mod oidc;
pub(crate) mod policy;
mod privileged;
mod rbac;
mod reviews;
mod sender;
mod tokens;
mod user;

pub use authorize::{Attributes, Authorizer, Decision};
pub(crate) use certificate::valid_until;
pub use certificate::{ClientCertificates, user_of};
pub(crate) use front_proxy::{EXTRA, GROUP, USER};
pub use hosts::check_host;
pub(crate) use impersonate::impersonated;
pub(crate) use node::{LEASE_NAMESPACE, node_name};
pub use node::{MIRROR_ANNOTATION, is_mirror_pod, node_uses_volume};
pub(crate) use privileged::{canonical_path, equivalent_verb};
pub(crate) use rbac::{Rbac, Rule, uncovered};
pub(crate) use reviews::{Judge, review};
pub use sender::Unknown;
pub use tokens::PodToken;
pub(crate) use tokens::{OF_PODS, TokenKeys};
pub use user::{AUTHENTICATED, MASTERS, UNAUTHENTICATED, UserInfo};

use crate::audit;
use crate::config::ApiConfig;
use bearer::Bearers;
use http::HeaderMap;
use raftsman_api::config::AnonymousConfig;
use raftsman_api::status::Status;
use raftsman_state::View;
use std::sync::Arc;
use tokens::KeyFile;

/// What a request shows of its sender.
pub struct Request<'a> {
    /// Whom the connection's certificate proves, or why it proves nobody.
    pub certificate: &'a Result<UserInfo, Unknown>,
    /// The request's headers.
    pub headers: &'a HeaderMap,
    /// The state.
    pub view: &'a View,
    /// Seconds since 1970.
    pub now: i64,
}

/// One way to know who sends a request.
pub trait Authenticator: Send + Sync {
    /// The user; `None` if the request brings nothing of this kind.
    ///
    /// # Errors
    /// Why what it brings proves nobody, for the log.
    fn authenticate(&self, request: &Request<'_>) -> Option<Result<UserInfo, String>>;
}

/// Who may ask what, and how that is found out.
pub struct Access {
    authenticators: Vec<Box<dyn Authenticator>>,
    authorizers: Vec<Box<dyn Authorizer>>,
    rbac: Arc<Rbac>,
    tokens: Arc<KeyFile>,
    bearers: Arc<Bearers>,
    /// Who those are that say nothing of themselves.
    anonymous: Option<AnonymousConfig>,
}

impl Access {
    /// The built-in ways, and those that are configured. Without a key for their tokens no service account can prove itself.
    pub fn new(config: &ApiConfig) -> Self {
        let tokens = Arc::new(KeyFile::new(config.token_key.clone(), config.issuer.clone()));
        let (rbac, bearers) = (Arc::<Rbac>::default(), Arc::new(Bearers::new(config, tokens.clone())));
        Self {
            authenticators: vec![
                Box::new(front_proxy::FrontProxy),
                Box::new(certificate::Certificate),
                Box::new(bearers.clone()),
            ],
            authorizers: vec![
                Box::new(authorize::Privileged),
                Box::new(node::Nodes(rbac.clone())),
                Box::new(rbac.clone()),
            ],
            rbac,
            tokens,
            bearers,
            anonymous: config.authentication.anonymous.clone(),
        }
    }

    /// The keys of service account tokens, if there are any.
    pub(crate) fn tokens(&self) -> Option<&TokenKeys> {
        self.tokens.keys()
    }

    /// Bearer tokens of every kind.
    pub(crate) fn bearers(&self) -> &Bearers {
        &self.bearers
    }

    /// What is counted, in Prometheus' text form.
    pub(crate) fn metrics(&self) -> String {
        self.bearers.metrics()
    }

    /// The roles and who has them.
    pub(crate) fn rbac(&self) -> &Arc<Rbac> {
        &self.rbac
    }

    /// What the authorizers say: the first that has an opinion decides.
    pub(crate) fn decide(&self, view: &View, user: &UserInfo, asked: &Attributes) -> Decision {
        let opinions = self.authorizers.iter().map(|authorizer| authorizer.decide(view, user, asked));
        match opinions.into_iter().find(|decision| *decision != Decision::Unknown) {
            Some(Decision::Allowed(_)) if self.exceeds_wildcard(view, user, asked) => Decision::Denied(format!(
                "a wildcard does not grant this route; name {} in nonResourceURLs",
                asked.path
            )),
            decision => decision.unwrap_or(Decision::Unknown),
        }
    }

    /// As [`Access::authorize`], for a request that may have a field selector.
    ///
    /// # Errors
    /// 403.
    pub(crate) fn authorize_selection(
        &self,
        view: &View,
        user: &UserInfo,
        asked: &Attributes,
        field_selector: &str,
    ) -> Result<(), Status> {
        if node::selects_own_objects(user, asked, field_selector) {
            audit::authorized(asked, &Decision::Allowed(String::new()));
            return Ok(());
        }
        self.authorize(view, user, asked)
    }

    /// Whether a user may.
    ///
    /// # Errors
    /// 403 in upstream's words.
    pub fn authorize(&self, view: &View, user: &UserInfo, asked: &Attributes) -> Result<(), Status> {
        let decision = self.decide(view, user, asked);
        audit::authorized(asked, &decision);
        match decision {
            Decision::Allowed(_) => Ok(()),
            Decision::Unknown => Err(authorize::refusal(user, asked)),
            Decision::Denied(reason) => {
                let refusal = authorize::refusal(user, asked);
                Err(Status { message: format!("{}: {reason}", refusal.message), ..refusal })
            }
        }
    }
}
