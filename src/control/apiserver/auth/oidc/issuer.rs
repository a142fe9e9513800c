//! One OIDC issuer: refreshes its keys in the background and verifies its tokens.

use super::claim_error::ClaimError;
use super::discovery::{DiscoveryError, fetch_keys};
use super::keys::{KeySet, SignatureError};
use super::mapping::ClaimMapper;
use super::token::Token;
use crate::auth::UserInfo;
use raftsman_apimachinery::value::At;
use raftsman_config::{JwtAuthenticator, TokenIssuer};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Keys are refetched after this long, so that a key that the issuer has withdrawn stops being trusted.
const KEY_TTL: Duration = Duration::from_secs(3600);
/// Limits the fetch rate, however many tokens have unknown keys.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request whose token has an unknown key waits for a refresh.
const UNKNOWN_KEY_TIMEOUT: Duration = Duration::from_secs(5);
/// Allowed clock skew for the `nbf` claim.
const NOT_BEFORE_LEEWAY_SECS: i64 = 300;

/// Why an ID token is rejected. Times are Unix time in seconds.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdTokenError {
    #[error("oidc: authenticator not initialized")]
    NoKeys,
    #[error("oidc: verify token: expected audience in {expected:?} got {actual:?}")]
    WrongAudience { expected: Vec<String>, actual: Vec<String> },
    #[error("oidc: verify token: {0}")]
    Signature(#[from] SignatureError),
    #[error("oidc: verify token: missing exp claim")]
    NoExpiry,
    #[error("oidc: verify token: token is expired since {expires_at}")]
    Expired { expires_at: i64 },
    #[error("oidc: verify token: token is not valid before {not_before}")]
    NotYetValid { not_before: i64 },
    #[error("oidc: {0}")]
    Claims(#[from] ClaimError),
}

/// An issuer's keys and the outcome of fetching them.
pub(super) struct KeyState {
    pub(super) keys: Arc<KeySet>,
    /// Number of fetch attempts.
    pub(super) fetches: u64,
    pub(super) failures: u64,
    /// Why the keys are missing or stale, as it was logged. The same message is not logged twice in a row.
    pub(super) last_error: Option<String>,
}

pub(super) struct Issuer {
    config: TokenIssuer,
    mapping: ClaimMapper,
    key_state: watch::Sender<KeyState>,
    refresh_requested: Notify,
}

/// A token's user and validity period (Unix time in seconds).
#[derive(Debug, Clone)]
pub(super) struct VerifiedToken {
    pub(super) user: UserInfo,
    pub(super) not_before: i64,
    pub(super) expires_at: i64,
}

impl VerifiedToken {
    /// The user, if the token is valid at `now`.
    pub(super) fn user_at(&self, now: i64) -> Result<UserInfo, IdTokenError> {
        if now >= self.expires_at {
            return Err(IdTokenError::Expired { expires_at: self.expires_at });
        }
        if now < self.not_before {
            return Err(IdTokenError::NotYetValid { not_before: self.not_before });
        }
        Ok(self.user.clone())
    }
}

impl Issuer {
    /// Creates an issuer that has no keys yet.
    ///
    /// # Errors
    /// An expression does not compile.
    pub(super) fn new(config: &JwtAuthenticator) -> Result<Self, String> {
        let last_error = Some("the keys have not been fetched yet".to_owned());
        let key_state = KeyState { keys: Arc::default(), fetches: 0, failures: 0, last_error };
        Ok(Self {
            config: config.issuer.clone(),
            mapping: ClaimMapper::new(config)?,
            key_state: watch::Sender::new(key_state),
            refresh_requested: Notify::new(),
        })
    }

    /// The `iss` claim of the issuer's tokens.
    pub(super) fn url(&self) -> &str {
        &self.config.url
    }

    pub(super) fn key_state(&self) -> watch::Ref<'_, KeyState> {
        self.key_state.borrow()
    }

    /// Verifies a token and maps its claims to a user.
    ///
    /// # Errors
    /// Why the token is rejected.
    pub(super) fn verify(&self, token: &Token<'_>) -> Result<VerifiedToken, IdTokenError> {
        let keys = self.key_state.borrow().keys.clone();
        if keys.len() == 0 {
            return Err(IdTokenError::NoKeys);
        }

        let claims = &token.claims;
        let audiences: Vec<&str> = match claims.at("aud") {
            Value::String(audience) => vec![audience],
            other => other.as_array().into_iter().flatten().filter_map(Value::as_str).collect(),
        };
        if !audiences.iter().any(|audience| self.config.audiences.iter().any(|configured| configured == audience)) {
            let actual = audiences.into_iter().map(str::to_owned).collect();
            return Err(IdTokenError::WrongAudience { expected: self.config.audiences.clone(), actual });
        }

        keys.verify(token)?;

        // Some issuers use fractional seconds.
        let time = |name: &str| claims.get(name).and_then(Value::as_f64).map(|seconds| seconds as i64);
        let expires_at = time("exp").ok_or(IdTokenError::NoExpiry)?;
        let not_before = time("nbf").map_or(i64::MIN, |not_before| not_before.saturating_sub(NOT_BEFORE_LEEWAY_SECS));
        Ok(VerifiedToken { user: self.mapping.map_user(claims)?, not_before, expires_at })
    }

    /// After a token was rejected, waits for new keys if they could help. Returns whether to retry.
    pub(super) async fn refresh_keys(&self, token: &Token<'_>) -> bool {
        let mut key_state = self.key_state.subscribe();
        let fetches = {
            let state = key_state.borrow();
            // No request waits for an issuer that is down; it is retried soon anyway. Right after startup, requests
            // wait for the first fetch.
            let may_help =
                state.last_error.is_none() && matches!(state.keys.verify(token), Err(SignatureError::NoMatchingKey));
            if state.fetches > 0 && !may_help {
                return false;
            }
            state.fetches
        };

        // The first fetch starts without being requested.
        if fetches > 0 {
            self.refresh_requested.notify_one();
        }
        timeout(UNKNOWN_KEY_TIMEOUT, key_state.wait_for(|key_state| key_state.fetches > fetches))
            .await
            .is_ok_and(|key_state| key_state.is_ok())
    }

    /// Refreshes the keys forever.
    pub(super) async fn run_key_refresh(self: Arc<Self>) {
        loop {
            let result = fetch_keys(&self.config).await;
            let succeeded = result.is_ok();
            self.record_fetch(result);

            if succeeded {
                sleep(MIN_FETCH_INTERVAL).await;
                let _ = timeout(KEY_TTL, self.refresh_requested.notified()).await;
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    fn record_fetch(&self, result: Result<KeySet, DiscoveryError>) {
        let issuer = self.url();
        self.key_state.send_modify(|key_state| {
            key_state.fetches += 1;

            match result {
                Ok(keys) => {
                    if key_state.last_error.take().is_some() {
                        tracing::info!(issuer, keys = keys.len(), "fetched the keys of the OIDC issuer");
                    }
                    key_state.keys = Arc::new(keys);
                }
                Err(error) => {
                    key_state.failures += 1;

                    let error = error.to_string();
                    if key_state.last_error.as_ref() != Some(&error) {
                        let keys = key_state.keys.len();
                        tracing::warn!(
                            issuer,
                            error,
                            keys,
                            "failed to fetch the keys of the OIDC issuer; keeping the cached keys"
                        );
                    }
                    key_state.last_error = Some(error);
                }
            }
        });
    }
}
