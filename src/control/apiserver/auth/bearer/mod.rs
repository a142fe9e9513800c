//! Bearer token authentication (`Authorization: Bearer`). Each kind of token is one file and one line in
//! [`BearerAuthenticator::new`].
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/authentication/request/bearertoken/bearertoken.go`.

mod bootstrap;
#[cfg(test)]
mod tests;
mod token_file;

use super::oidc::{IdTokenError, Issuers};
use super::tokens::{AccountTokenError, KeyFile, ServiceAccountTokens};
use super::{Authenticator, AuthnError, AuthnRequest, UserInfo};
use crate::config::ApiConfig;
use bootstrap::BootstrapTokenError;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use raftsman_state::View;
use std::sync::Arc;

/// Why a bearer token is rejected. A TokenReview reports it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    /// No authenticator recognizes it.
    #[error("invalid bearer token")]
    Unknown,
    #[error(transparent)]
    ServiceAccount(#[from] AccountTokenError),
    #[error(transparent)]
    Oidc(#[from] IdTokenError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapTokenError),
}

/// Authenticates one kind of token that is always valid for this API's audience.
pub(super) trait TokenAuthenticator: Send + Sync {
    /// The token's user; `None` if the token is not of this kind.
    fn authenticate_token(&self, token: &str, view: &View, now: i64) -> Option<Result<UserInfo, TokenError>>;
}

/// The union of all token authenticators.
pub(crate) struct BearerAuthenticator {
    issuers: Option<Issuers>,
    accounts: ServiceAccountTokens,
    others: Vec<Box<dyn TokenAuthenticator>>,
    /// This API server's token audience.
    audience: String,
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let mut parts = headers.get(AUTHORIZATION)?.to_str().ok()?.trim().split(' ');
    let scheme = parts.next()?;
    parts.next().filter(|token| scheme.eq_ignore_ascii_case("bearer") && !token.is_empty())
}

impl BearerAuthenticator {
    /// Starts fetching the keys of the configured OIDC issuers.
    pub(super) fn new(config: &ApiConfig, keys: Arc<KeyFile>) -> Self {
        let mut others: Vec<Box<dyn TokenAuthenticator>> = vec![Box::new(bootstrap::BootstrapTokens)];
        if let Some(path) = &config.authentication.token_file {
            others.push(Box::new(token_file::TokenFile::new(path.clone())));
        }
        Self {
            issuers: Issuers::new(&config.authentication.jwt),
            accounts: ServiceAccountTokens::new(keys),
            others,
            audience: config.issuer.clone(),
        }
    }

    pub(crate) fn audience(&self) -> &str {
        &self.audience
    }

    /// Returns the token's user and those of `audiences` that the token is valid for.
    ///
    /// # Errors
    /// Why the token is rejected.
    pub(crate) fn authenticate_for_audiences(
        &self,
        token: &str,
        audiences: &[String],
        view: &View,
        now: i64,
    ) -> Result<(UserInfo, Vec<String>), TokenError> {
        let is_api_audience = audiences.contains(&self.audience);
        let with_api_audience = |user| (user, vec![self.audience.clone()]);

        // No other authenticator accepts a token from a configured OIDC issuer.
        if let Some(outcome) = self
            .issuers
            .as_ref()
            .filter(|_| is_api_audience)
            .and_then(|issuers| issuers.authenticate_token(token, view, now))
        {
            return outcome.map(with_api_audience);
        }

        let reason = match self.accounts.authenticate(token, audiences, view, now) {
            Some(Ok(authenticated)) => return Ok(authenticated),
            Some(Err(error)) => error.into(),
            None => TokenError::Unknown,
        };

        let mut others = self.others.iter().filter(|_| is_api_audience);
        others
            .find_map(|kind| kind.authenticate_token(token, view, now))
            .map_or(Err(reason), |outcome| outcome.map(with_api_audience))
    }

    /// After a token was rejected, waits for new OIDC keys if they could help. Returns whether to retry.
    pub(super) async fn refresh_keys(&self, headers: &HeaderMap) -> bool {
        match (&self.issuers, bearer_token(headers)) {
            (Some(issuers), Some(token)) => issuers.refresh_keys(token).await,
            _ => false,
        }
    }

    /// Metrics in the Prometheus text format.
    pub(super) fn metrics(&self) -> String {
        self.issuers.as_ref().map(Issuers::metrics).unwrap_or_default()
    }
}

impl Authenticator for Arc<BearerAuthenticator> {
    fn authenticate(&self, request: &AuthnRequest<'_>) -> Result<UserInfo, AuthnError> {
        let token = bearer_token(request.headers).ok_or(AuthnError::NoCredentials)?;
        let audiences = std::slice::from_ref(&self.audience);

        let outcome = self.authenticate_for_audiences(token, audiences, request.view, request.now);
        outcome.map(|(user, _)| user).map_err(AuthnError::rejected)
    }
}
