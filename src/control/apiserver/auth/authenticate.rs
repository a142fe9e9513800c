//! Runs the authenticator chain for a request.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/authentication/request/union/union.go`.

use super::bearer::TokenError;
use super::{Access, AuthnRequest, CertificateError, UserInfo, hosts};
use http::HeaderMap;
use raftsman_config::AnonymousConfig;
use raftsman_pki::Rejection;
use raftsman_state::View;
use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// Why a request is not authenticated. A connection's result is cloned for each of its requests.
#[derive(Clone)]
pub(crate) enum AuthnError {
    NoCredentials,
    Rejected(Arc<CredentialError>),
}

/// Why credentials are invalid. This is for the log; the client gets only a 401.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The certificate is that of a host which has left the cluster.
    #[error(transparent)]
    Host(#[from] Rejection),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("{proxy} forwarded a request with an empty user name")]
    EmptyForwardedUser { proxy: String },
}

impl AuthnError {
    pub(crate) fn rejected(reason: impl Into<CredentialError>) -> Self {
        Self::Rejected(Arc::new(reason.into()))
    }
}

/// Shows the message of a rejection rather than its structure, because this is what the log has.
impl fmt::Debug for AuthnError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCredentials => f.write_str("NoCredentials"),
            Self::Rejected(reason) => f.debug_tuple("Rejected").field(&reason.to_string()).finish(),
        }
    }
}

impl Access {
    /// Runs the authenticators. The first one that identifies a user decides.
    ///
    /// # Errors
    /// No authenticator accepts the request.
    fn authenticate(&self, request: &AuthnRequest<'_>) -> Result<UserInfo, AuthnError> {
        let reduced = request.certificate.as_ref().ok().and_then(|user| hosts::without_lost_roles(request.view, user));
        let reduced = reduced.map(|user| user.map_err(AuthnError::rejected));
        let request = &AuthnRequest { certificate: reduced.as_ref().unwrap_or(request.certificate), ..*request };

        let mut error = AuthnError::NoCredentials;
        for authenticator in &self.authenticators {
            match authenticator.authenticate(request) {
                Ok(user) => return Ok(user),
                Err(AuthnError::NoCredentials) => {}
                Err(rejected) => error = rejected,
            }
        }

        Err(error)
    }

    /// Authenticates a request for `path`, given the result of verifying its connection's certificate. A request
    /// without credentials is `system:anonymous` where that is allowed.
    ///
    /// # Errors
    /// No authenticator accepts the request.
    pub(crate) async fn authenticate_request(
        &self,
        view: &View,
        certificate: &Result<UserInfo, AuthnError>,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<UserInfo, AuthnError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let request = AuthnRequest { certificate, headers, view, now: i64::try_from(now).unwrap_or(i64::MAX) };

        match self.authenticate(&request) {
            Err(AuthnError::NoCredentials) if allows_anonymous(self.anonymous.as_ref(), path) => {
                Ok(UserInfo::anonymous())
            }
            Err(AuthnError::Rejected(_)) if self.bearers.refresh_keys(headers).await => self.authenticate(&request),
            outcome => outcome,
        }
    }
}

fn allows_anonymous(config: Option<&AnonymousConfig>, path: &str) -> bool {
    config.is_none_or(|config| {
        config.enabled
            && (config.conditions.is_empty() || config.conditions.iter().any(|condition| condition.path == path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_config::AnonymousCondition;

    #[test]
    fn anonymous_access_follows_configuration() {
        let config = |enabled: bool, paths: &[&str]| AnonymousConfig {
            enabled,
            conditions: paths.iter().map(|path| AnonymousCondition { path: (*path).to_owned() }).collect(),
        };

        assert!(allows_anonymous(None, "/api"));
        assert!(allows_anonymous(Some(&config(true, &[])), "/api"));
        assert!(!allows_anonymous(Some(&config(false, &[])), "/api"));

        let livez = config(true, &["/livez"]);
        assert!(
            allows_anonymous(Some(&livez), "/livez")
                && !allows_anonymous(Some(&livez), "/livez/ping")
                && !allows_anonymous(Some(&livez), "/")
        );
    }
}
