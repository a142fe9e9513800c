//! Runs the authenticator chain for a request.

use super::{Access, AuthnRequest, UserInfo, hosts};
use http::HeaderMap;
use raftsman_config::AnonymousConfig;
use raftsman_state::View;
use std::time::{SystemTime, UNIX_EPOCH};

/// Why a request is not authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthnError {
    NoCredentials,
    /// The credentials are invalid. The reason is for the log.
    Rejected(String),
}

impl Access {
    /// Runs the authenticators. The first one that identifies a user decides.
    ///
    /// # Errors
    /// No authenticator accepts the request.
    pub fn authenticate(&self, request: &AuthnRequest<'_>) -> Result<UserInfo, AuthnError> {
        let reduced = request.certificate.as_ref().ok().and_then(|user| hosts::without_lost_roles(request.view, user));
        let reduced = reduced.map(|user| user.map_err(|rejection| AuthnError::Rejected(rejection.to_string())));
        let request = &AuthnRequest { certificate: reduced.as_ref().unwrap_or(request.certificate), ..*request };

        let mut error = AuthnError::NoCredentials;
        for authenticator in &self.authenticators {
            match authenticator.authenticate(request) {
                Some(Ok(user)) => return Ok(user),
                Some(Err(reason)) => error = AuthnError::Rejected(reason),
                None => {}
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
        view: View,
        certificate: &Result<UserInfo, AuthnError>,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<UserInfo, AuthnError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let request = AuthnRequest { certificate, headers, view: &view, now: i64::try_from(now).unwrap_or(i64::MAX) };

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
