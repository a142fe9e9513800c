//! Service account token Secrets: non-expiring tokens for clients outside the cluster.

use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub const SECRET_TYPE: &str = "kubernetes.io/service-account-token";
/// Annotation with the service account's name.
pub const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
/// Annotation with the service account's UID, written together with the token.
pub const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// The index of these Secrets by `namespace/account`.
pub const ACCOUNT_INDEX: &str = "token-account";

/// A Secret's entry in [`ACCOUNT_INDEX`].
pub fn index(secret: &Value) -> Option<(&'static str, String)> {
    let account = meta::annotation(secret, ACCOUNT_NAME).filter(|_| secret.text("type") == SECRET_TYPE)?;
    Some((ACCOUNT_INDEX, format!("{}/{account}", meta::namespace(secret))))
}
