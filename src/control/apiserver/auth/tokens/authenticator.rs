//! Authenticates service account tokens.
//!
//! Mirrors Kubernetes' `pkg/serviceaccount/jwt.go` and `pkg/serviceaccount/claims.go`.

use super::claims::{Claims, ObjectRef, TokenClaims};
use super::error::AccountTokenError;
use super::key_file::KeyFile;
use super::keys::TokenKeys;
use super::legacy;
use crate::auth::UserInfo;
use parking_lot::Mutex;
use raftsman_apimachinery::{meta, time};
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::sync::Arc;

/// Verified tokens are cached because a signature check costs more than the rest of a small request.
const MAX_CACHED_TOKENS: usize = 4096;
/// The first insertion in each period empties the cache, so that tokens of deleted pods do not accumulate.
const CACHE_PERIOD_SECONDS: i64 = 300;
/// A token outlives the `deletionTimestamp` of what it is bound to by this much, as upstream.
const DELETION_LEEWAY_SECONDS: i64 = 60;

pub(in crate::auth) struct ServiceAccountTokens {
    keys: Arc<KeyFile>,
    verified: Mutex<VerifiedTokens>,
}

#[derive(Default)]
struct VerifiedTokens {
    by_hash: HashMap<[u8; 32], Arc<TokenClaims>>,
    /// `now / CACHE_PERIOD_SECONDS` when the cache was last emptied.
    period: i64,
}

impl ServiceAccountTokens {
    pub(in crate::auth) fn new(keys: Arc<KeyFile>) -> Self {
        Self { keys, verified: Mutex::default() }
    }

    fn claims(&self, keys: &TokenKeys, token: &str, now: i64) -> Result<Arc<TokenClaims>, AccountTokenError> {
        // The hash covers the keys, so that a retired key's tokens are not found.
        let hash = keys.ids().fold(Sha256::new(), |hash, id| hash.chain_update(id));
        let hash: [u8; 32] = hash.chain_update(" ").chain_update(token).finalize().into();
        if let Some(cached) = self.verified.lock().by_hash.get(&hash) {
            return Ok(cached.clone());
        }

        let claims = Arc::new(keys.verify(token)?);

        let mut verified = self.verified.lock();
        let period = now / CACHE_PERIOD_SECONDS;
        if verified.by_hash.len() >= MAX_CACHED_TOKENS || period > verified.period {
            *verified = VerifiedTokens { by_hash: HashMap::new(), period };
        }
        verified.by_hash.insert(hash, claims.clone());

        Ok(claims)
    }

    #[cfg(test)]
    pub(super) fn cached_tokens(&self) -> usize {
        self.verified.lock().by_hash.len()
    }

    /// Returns the token's user and those of `audiences` that it is valid for; `None` while there is no signing key.
    pub(in crate::auth) fn authenticate(
        &self,
        token: &str,
        audiences: &[String],
        view: &View,
        now: i64,
    ) -> Option<Result<(UserInfo, Vec<String>), AccountTokenError>> {
        let keys = self.keys.keys()?;
        let api_audience = keys.issuer();

        Some(self.claims(&keys, token, now).and_then(|verified| match &*verified {
            TokenClaims::Requested(claims) => validate_bound(claims, audiences, view, now),
            TokenClaims::OfSecret(claims) if audiences.iter().any(|audience| audience == api_audience) => {
                Ok((legacy::validate(claims, token, view)?, vec![api_audience.to_owned()]))
            }
            TokenClaims::OfSecret(_) => Err(AccountTokenError::WrongAudience { valid: vec![api_audience.to_owned()] }),
        }))
    }
}

/// Validates a bound token's claims. Returns the user and the matching audiences.
pub(super) fn validate_bound(
    claims: &Claims,
    audiences: &[String],
    view: &View,
    now: i64,
) -> Result<(UserInfo, Vec<String>), AccountTokenError> {
    if now >= claims.exp || now < claims.nbf {
        return Err(AccountTokenError::OutsideValidity);
    }

    let matched: Vec<String> = audiences.iter().filter(|audience| claims.aud.contains(audience)).cloned().collect();
    if matched.is_empty() {
        return Err(AccountTokenError::WrongAudience { valid: claims.aud.clone() });
    }

    let bound = &claims.kubernetes;
    let namespace = bound.namespace.as_str();
    let account = &bound.serviceaccount;
    exists(view, "serviceaccounts", namespace, account, now)?;

    let mut user = UserInfo::service_account(namespace, &account.name);
    user.uid.clone_from(&account.uid);
    let mut extra = |key: &str, value: &str| {
        user.extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value.to_owned()]);
    };
    extra("credential-id", &format!("JTI={}", claims.jti));

    if let Some(pod) = &bound.pod {
        exists(view, "pods", namespace, pod, now)?;
        extra("pod-name", &pod.name);
        extra("pod-uid", &pod.uid);
    }

    if let Some(secret) = &bound.secret {
        exists(view, "secrets", namespace, secret, now)?;
    }

    if let Some(node) = &bound.node {
        if bound.pod.is_none() {
            exists(view, "nodes", "", node, now)?;
        }
        extra("node-name", &node.name);
        extra("node-uid", &node.uid);
    }

    Ok((user, matched))
}

/// Checks that the object exists with the same uid, and is not merely held back by a finalizer.
fn exists(
    view: &View,
    plural: &'static str,
    namespace: &str,
    reference: &ObjectRef,
    now: i64,
) -> Result<(), AccountTokenError> {
    let bound_object = view.get(&Key::new(&Resource::from(plural), namespace, &reference.name));
    let is_deleted = |object: &Object| {
        let object: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
        let deleted_at = meta::deletion_timestamp(&object).and_then(time::parse);
        deleted_at.is_none_or(|deleted_at| deleted_at.as_second() < now - DELETION_LEEWAY_SECONDS)
    };

    if bound_object
        .is_some_and(|object| *object.meta.uid == *reference.uid && !(object.meta.deleting && is_deleted(object)))
    {
        return Ok(());
    }

    Err(AccountTokenError::BoundObjectDeleted { plural, namespace: namespace.to_owned(), name: reference.name.clone() })
}
