//! Tokens that Secrets hold. They have no end of their own: each is good while its Secret holds it and its account is there.

use super::claims::{ISSUER_OF_SECRETS, SecretClaims};
use super::keys::TokenKeys;
use crate::auth::UserInfo;
use crate::write::Api;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::value::At;
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// The label of a Secret whose token is not to be used any more.
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

impl Api {
    /// A token of a service account for the Secret of this name in its namespace; `None` while this master has no key.
    pub fn secret_token(&self, account: &Object, secret: &str) -> Option<String> {
        sign(self.access.tokens()?, account, secret)
    }
}

pub(super) fn sign(keys: &TokenKeys, account: &Object, secret: &str) -> Option<String> {
    let (namespace, name) = (account.key.namespace(), account.key.name());
    let claims = SecretClaims {
        iss: ISSUER_OF_SECRETS.to_owned(),
        namespace: namespace.to_owned(),
        secret: secret.to_owned(),
        account: name.to_owned(),
        uid: account.meta.uid.to_string(),
        sub: format!("system:serviceaccount:{namespace}:{name}"),
    };
    keys.sign(&claims).inspect_err(|error| tracing::warn!(namespace, secret, error, "no token could be signed")).ok()
}

/// Whom a token proves that says this.
pub(super) fn user(claims: &SecretClaims, token: &str, view: &View) -> Result<UserInfo, String> {
    let SecretClaims { namespace, secret, account, uid, .. } = claims;
    let living = |plural: &str, name: &str| {
        let found = view.get(&Key::new(&Resource::from(plural), namespace, name));
        found
            .filter(|object| !object.meta.deleting)
            .ok_or_else(|| format!("the token ended with {plural} {namespace}/{name}"))
    };
    let holder = living("secrets", secret)?;
    let held: Value = serde_json::from_slice(&holder.json).unwrap_or_default();
    // Of hashes, the time that a comparison takes tells nothing.
    if Sha256::digest(held.text("data.token")) != Sha256::digest(STANDARD.encode(token)) {
        return Err(format!("the Secret {namespace}/{secret} no longer holds this token"));
    }
    if holder.meta.label(INVALID_SINCE).is_some_and(|since| !since.is_empty()) {
        return Err(format!("the token of the Secret {namespace}/{secret} is marked by the label {INVALID_SINCE}"));
    }
    if *living("serviceaccounts", account)?.meta.uid != **uid {
        return Err(format!("the token is of an earlier service account {namespace}/{account}"));
    }
    let mut user = UserInfo::service_account(namespace, account);
    user.uid.clone_from(uid);
    Ok(user)
}
