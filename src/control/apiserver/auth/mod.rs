//! Authentication and authorization: a chain of authenticators and a chain of authorizers, both evaluated against a
//! view of the state. Each is one file and one line in [`Access::new`].

mod authenticate;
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
mod revocable;
pub(crate) mod tokens;
mod user;

pub(crate) use authenticate::AuthnError;
pub use authorize::{Attributes, Authorizer, Decision};
pub(crate) use certificate::{CertificateError, ClientCertificates, valid_until};
pub(crate) use front_proxy::{EXTRA_HEADER_PREFIX, GROUP_HEADER, USER_HEADER};
pub use hosts::check_host;
pub(crate) use impersonate::impersonated_user;
pub(crate) use node::{LEASE_NAMESPACE, node_name};
pub use node::{MIRROR_ANNOTATION, is_mirror_pod, node_uses_volume};
pub(crate) use oidc::Token as OidcToken;
pub(crate) use privileged::{canonical_path, equivalent_verb};
pub(crate) use rbac::{Rbac, Rule, uncovered};
pub(crate) use reviews::{ReviewContext, review};
pub(crate) use revocable::RevocableCredentials;
pub(crate) use tokens::{POD_TOKEN_EXPIRATION_SECS, TokenKeys};
pub use tokens::{PodTokenParams, TokenKey, TokenKeyError, token_key_id};
pub use user::{AUTHENTICATED, MASTERS, UNAUTHENTICATED, UserInfo};

use crate::audit;
use crate::config::ApiConfig;
use bearer::BearerAuthenticator;
use http::HeaderMap;
use raftsman_apimachinery::status::Status;
use raftsman_config::AnonymousConfig;
use raftsman_state::View;
use std::sync::Arc;
use tokens::KeyFile;

/// The credentials of a request, and the context to verify them in.
struct AuthnRequest<'a> {
    /// The user of the connection's client certificate, or why there is none.
    pub certificate: &'a Result<UserInfo, AuthnError>,
    pub headers: &'a HeaderMap,
    pub view: &'a View,
    /// Unix time in seconds.
    pub now: i64,
}

/// One authentication method.
trait Authenticator: Send + Sync {
    /// # Errors
    /// The request has no credentials of this kind, or they are invalid.
    fn authenticate(&self, request: &AuthnRequest<'_>) -> Result<UserInfo, AuthnError>;
}

/// The authenticator and authorizer chains.
pub struct Access {
    authenticators: Vec<Box<dyn Authenticator>>,
    authorizers: Vec<Box<dyn Authorizer>>,
    rbac: Arc<Rbac>,
    tokens: Arc<KeyFile>,
    bearers: Arc<BearerAuthenticator>,
    /// Where anonymous requests are allowed; `None` allows them everywhere.
    anonymous: Option<AnonymousConfig>,
}

impl Access {
    /// Sets up the built-in and configured methods. Without a signing key, service account tokens are rejected.
    pub fn new(config: &ApiConfig) -> Self {
        let tokens = Arc::new(KeyFile::new(config.token_key.clone(), config.issuer.clone()));
        let rbac = Arc::<Rbac>::default();
        let bearers = Arc::new(BearerAuthenticator::new(config, tokens.clone()));

        Self {
            authenticators: vec![
                Box::new(front_proxy::FrontProxy),
                Box::new(certificate::CertificateAuthenticator),
                Box::new(bearers.clone()),
            ],
            authorizers: vec![
                Box::new(authorize::Privileged),
                Box::new(node::NodeAuthorizer(rbac.clone())),
                Box::new(rbac.clone()),
            ],
            rbac,
            tokens,
            bearers,
            anonymous: config.authentication.anonymous.clone(),
        }
    }

    /// The keys for service account tokens, if configured.
    pub(crate) fn tokens(&self) -> Option<Arc<TokenKeys>> {
        self.tokens.keys()
    }

    pub(crate) fn token_key_file(&self) -> &KeyFile {
        &self.tokens
    }

    pub(crate) fn bearers(&self) -> &BearerAuthenticator {
        &self.bearers
    }

    /// Metrics in the Prometheus text format.
    pub(crate) fn metrics(&self) -> String {
        self.bearers.metrics()
    }

    pub(crate) fn rbac(&self) -> &Arc<Rbac> {
        &self.rbac
    }

    /// Runs the authorizer chain. The first authorizer with an opinion decides.
    pub(crate) fn decide(&self, view: &View, user: &UserInfo, attributes: &Attributes) -> Decision {
        let decisions = self.authorizers.iter().map(|authorizer| authorizer.decide(view, user, attributes));
        match decisions.into_iter().find(|decision| *decision != Decision::NoOpinion) {
            Some(Decision::Allowed(_)) if self.exceeds_wildcard(view, user, attributes) => Decision::Denied(format!(
                "a wildcard does not grant this route; name {} in nonResourceURLs",
                attributes.path
            )),
            decision => decision.unwrap_or(Decision::NoOpinion),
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
        attributes: &Attributes,
        field_selector: &str,
    ) -> Result<(), Status> {
        if node::selects_own_objects(user, attributes, field_selector) {
            audit::record_authorization(attributes, &Decision::Allowed(String::new()));
            return Ok(());
        }
        self.authorize(view, user, attributes)
    }

    /// Authorizes a request and records the decision in the audit log.
    ///
    /// # Errors
    /// 403, worded as upstream words it.
    pub fn authorize(&self, view: &View, user: &UserInfo, attributes: &Attributes) -> Result<(), Status> {
        let decision = self.decide(view, user, attributes);
        audit::record_authorization(attributes, &decision);
        match decision {
            Decision::Allowed(_) => Ok(()),
            Decision::NoOpinion => Err(authorize::forbidden(user, attributes)),
            Decision::Denied(reason) => {
                let status = authorize::forbidden(user, attributes);
                Err(Status { message: format!("{}: {reason}", status.message), ..status })
            }
        }
    }
}
