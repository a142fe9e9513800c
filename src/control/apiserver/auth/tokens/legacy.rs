//! Legacy service account tokens, stored in Secrets. They do not expire: each is valid while its Secret holds it and
//! its account exists.
//!
//! Mirrors Kubernetes' `pkg/serviceaccount/legacy.go`.

use super::claims::{LEGACY_ISSUER, SecretClaims};
use super::error::AccountTokenError;
use super::keys::TokenKeys;
use crate::auth::UserInfo;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::value::At;
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// Marks a Secret whose token has been invalidated.
pub(super) const INVALID_SINCE_LABEL: &str = "kubernetes.io/legacy-token-invalid-since";

/// Signs a token for the named Secret in the account's namespace.
pub(crate) fn sign_legacy(keys: &TokenKeys, account: &Object, secret: &str) -> Option<String> {
    let namespace = account.key.namespace();
    let name = account.key.name();
    let claims = SecretClaims {
        iss: LEGACY_ISSUER.to_owned(),
        namespace: namespace.to_owned(),
        secret: secret.to_owned(),
        account: name.to_owned(),
        uid: account.meta.uid.to_string(),
        sub: format!("system:serviceaccount:{namespace}:{name}"),
    };

    keys.sign(&claims)
        .inspect_err(|error| {
            tracing::warn!(namespace, secret, error = error.to_string(), "failed to sign a service account token")
        })
        .ok()
}

/// Validates a legacy token's claims and returns its user.
pub(super) fn validate(claims: &SecretClaims, token: &str, view: &View) -> Result<UserInfo, AccountTokenError> {
    let SecretClaims { namespace, secret, account, uid, .. } = claims;
    let get_live = |plural: &'static str, name: &str| {
        let entry = view.get(&Key::new(&Resource::from(plural), namespace, name));
        entry.filter(|object| !object.meta.deleting).ok_or_else(|| AccountTokenError::BoundObjectDeleted {
            plural,
            namespace: namespace.clone(),
            name: name.to_owned(),
        })
    };

    let stored = get_live("secrets", secret)?;
    let json: Value = serde_json::from_slice(&stored.json()).unwrap_or_default();
    // Comparing hashes keeps the comparison's timing from leaking the token.
    if Sha256::digest(json.text("data.token")) != Sha256::digest(STANDARD.encode(token)) {
        return Err(AccountTokenError::Replaced { namespace: namespace.clone(), secret: secret.clone() });
    }

    if stored.meta.label(INVALID_SINCE_LABEL).is_some_and(|since| !since.is_empty()) {
        return Err(AccountTokenError::Invalidated { namespace: namespace.clone(), secret: secret.clone() });
    }

    if *get_live("serviceaccounts", account)?.meta.uid != **uid {
        return Err(AccountTokenError::EarlierAccount { namespace: namespace.clone(), account: account.clone() });
    }

    let mut user = UserInfo::service_account(namespace, account);
    user.uid.clone_from(uid);
    Ok(user)
}
