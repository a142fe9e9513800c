//! Who a token proves.

use super::claims::{Claims, Named, Said};
use super::key_file::KeyFile;
use super::keys::TokenKeys;
use super::of_secret;
use crate::auth::UserInfo;
use parking_lot::Mutex;
use raftsman_api::{meta, time};
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::sync::Arc;

/// Tokens whose signature need not be computed again: that costs more than the rest of a small request.
const REMEMBERED: usize = 4096;
/// A token outlives the `deletionTimestamp` of what it is bound to by this much, as upstream.
const DELETION_LEEWAY_SECONDS: i64 = 60;

/// Knows whom tokens of service accounts prove.
pub(in crate::auth) struct ServiceAccountTokens {
    keys: Arc<KeyFile>,
    verified: Mutex<HashMap<[u8; 32], Arc<Said>>>,
}

impl ServiceAccountTokens {
    pub(in crate::auth) fn new(keys: Arc<KeyFile>) -> Self {
        Self { keys, verified: Mutex::default() }
    }

    fn claims(&self, keys: &TokenKeys, token: &str) -> Result<Arc<Said>, String> {
        let hash: [u8; 32] = Sha256::digest(token).into();
        if let Some(known) = self.verified.lock().get(&hash) {
            return Ok(known.clone());
        }
        let claims = Arc::new(keys.read(token)?);
        let mut verified = self.verified.lock();
        if verified.len() >= REMEMBERED {
            verified.clear();
        }
        verified.insert(hash, claims.clone());
        Ok(claims)
    }

    /// Whom a token proves, and for which of these audiences; `None` while there is no key.
    pub(in crate::auth) fn user(
        &self,
        token: &str,
        audiences: &[String],
        view: &View,
        now: i64,
    ) -> Option<Result<(UserInfo, Vec<String>), String>> {
        let keys = self.keys.keys()?;
        let api = keys.issuer();
        Some(self.claims(keys, token).and_then(|said| match &*said {
            Said::Requested(claims) => user(claims, audiences, view, now),
            Said::OfSecret(claims) if audiences.iter().any(|audience| audience == api) => {
                Ok((of_secret::user(claims, token, view)?, vec![api.to_owned()]))
            }
            Said::OfSecret(_) => Err(format!("the token is for {:?}", [api])),
        }))
    }
}

/// The user, and those of the audiences that the token is for.
pub(super) fn user(
    claims: &Claims,
    audiences: &[String],
    view: &View,
    now: i64,
) -> Result<(UserInfo, Vec<String>), String> {
    if now >= claims.exp || now < claims.nbf {
        return Err("the token has expired, or is not valid yet".to_owned());
    }
    let meant: Vec<String> = audiences.iter().filter(|audience| claims.aud.contains(audience)).cloned().collect();
    if meant.is_empty() {
        return Err(format!("the token is for {:?}", claims.aud));
    }
    let bound = &claims.kubernetes;
    let (namespace, account) = (bound.namespace.as_str(), &bound.serviceaccount);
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
    Ok((user, meant))
}

/// Checks that the object exists with the same uid, and is not merely held back by a finalizer.
fn exists(view: &View, plural: &str, namespace: &str, named: &Named, now: i64) -> Result<(), String> {
    let found = view.get(&Key::new(&Resource::from(plural), namespace, &named.name));
    let is_deleted = |object: &Object| {
        let object: Value = serde_json::from_slice(&object.json).unwrap_or_default();
        let deleted_at = meta::deletion_timestamp(&object).and_then(time::parse);
        deleted_at.is_none_or(|deleted_at| deleted_at.as_second() < now - DELETION_LEEWAY_SECONDS)
    };
    if found.is_some_and(|object| *object.meta.uid == *named.uid && !(object.meta.deleting && is_deleted(object))) {
        return Ok(());
    }
    Err(format!("the token ended with {plural} {namespace}/{}", named.name))
}
