//! OpenID Connect ID token authentication, configured like upstream's `AuthenticationConfiguration`.
//!
//! Tokens are verified without I/O against cached keys, which are fetched in the background for each issuer. Only a
//! request whose token has an unknown key waits briefly for a refresh, and no request waits for an issuer that is down.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/plugin/pkg/authenticator/token/oidc/oidc.go`.

mod claim_error;
mod discovery;
mod issuer;
mod keys;
mod mapping;
#[cfg(test)]
mod mock;
#[cfg(test)]
mod tests;
mod token;

pub(super) use issuer::IdTokenError;
pub(crate) use token::Token;

use super::UserInfo;
use super::bearer::{TokenAuthenticator, TokenError};
use issuer::{Issuer, VerifiedToken};
use parking_lot::Mutex;
use raftsman_config::JwtAuthenticator;
use raftsman_state::View;
use raftsman_util::metrics::Registry;
use raftsman_util::task::SpawnBoxed;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Verified tokens are cached because signatures and expressions cost more than the rest of a small request.
const MAX_CACHED_TOKENS: usize = 4096;

struct CachedToken {
    verified: VerifiedToken,
    issuer: Arc<Issuer>,
    /// The issuer's fetch count at verification. The next fetch may have withdrawn the token's key.
    fetches: u64,
}

/// All configured OIDC issuers.
pub(super) struct Issuers {
    all: Vec<Arc<Issuer>>,
    /// By the hash of the token.
    cache: Mutex<HashMap<[u8; 32], CachedToken>>,
    /// Aborts the key refresh tasks on drop.
    _refresh_tasks: JoinSet<()>,
}

impl Issuers {
    /// Starts fetching the issuers' keys; `None` if there are no issuers.
    pub(super) fn new(config: &[JwtAuthenticator]) -> Option<Self> {
        let all: Vec<Arc<Issuer>> = config
            .iter()
            .filter_map(|authenticator| match Issuer::new(authenticator) {
                Ok(issuer) => Some(Arc::new(issuer)),
                Err(error) => {
                    tracing::error!(
                        issuer = authenticator.issuer.url,
                        error,
                        "invalid OIDC issuer configuration; rejecting tokens of this issuer"
                    );
                    None
                }
            })
            .collect();

        let mut refresh_tasks = JoinSet::new();
        for issuer in &all {
            refresh_tasks.spawn_boxed(issuer.clone().run_key_refresh());
        }

        (!all.is_empty()).then(|| Self { all, cache: Mutex::default(), _refresh_tasks: refresh_tasks })
    }

    fn issuer_of(&self, token: &Token<'_>) -> Option<&Arc<Issuer>> {
        self.all.iter().find(|issuer| issuer.url() == token.issuer())
    }

    /// After a token was rejected, waits for new keys if they could help. Returns whether to retry.
    pub(super) async fn refresh_keys(&self, token: &str) -> bool {
        let Some(token) = Token::parse(token) else { return false };
        match self.issuer_of(&token) {
            Some(issuer) => issuer.refresh_keys(&token).await,
            None => false,
        }
    }

    /// Metrics in the Prometheus text format.
    pub(super) fn metrics(&self) -> String {
        let mut registry = Registry::default();
        let up = self.all.iter().map(|issuer| ([issuer.url()], u64::from(issuer.key_state().last_error.is_none())));
        let help = "Whether the last key fetch from the OIDC issuer succeeded.";
        registry.const_gauges("raftsman_token_issuer_up", help, ["issuer"], up);
        let failures = self.all.iter().map(|issuer| ([issuer.url()], issuer.key_state().failures));
        let help = "Number of failed key fetches from the OIDC issuer.";
        registry.const_counters("raftsman_token_issuer_failures_total", help, ["issuer"], failures);
        registry.encode()
    }
}

impl TokenAuthenticator for Issuers {
    fn authenticate_token(&self, text: &str, _: &View, now: i64) -> Option<Result<UserInfo, TokenError>> {
        let hash: [u8; 32] = Sha256::digest(text).into();
        if let Some(cached) = self.cache.lock().get(&hash)
            && cached.issuer.key_state().fetches == cached.fetches
        {
            return Some(cached.verified.user_at(now).map_err(TokenError::Oidc));
        }

        let token = Token::parse(text)?;
        let issuer = self.issuer_of(&token)?;
        let fetches = issuer.key_state().fetches;

        let outcome = issuer.verify(&token).and_then(|verified| {
            let user = verified.user_at(now)?;

            let mut cache = self.cache.lock();
            if cache.len() >= MAX_CACHED_TOKENS {
                cache.clear();
            }
            cache.insert(hash, CachedToken { verified, issuer: issuer.clone(), fetches });

            Ok(user)
        });

        Some(outcome.map_err(TokenError::Oidc))
    }
}
