//! Secrets that hold a token of a service account: how programs outside the cluster get one that does not end.

use crate::meta;
use crate::value::At;
use serde_json::Value;

/// Their type.
pub const TYPE: &str = "kubernetes.io/service-account-token";
/// The annotation that names the account.
pub const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
/// The annotation that says which account of that name; it is written with the token.
pub const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// The index of these Secrets by `namespace/account`.
pub const OF_ACCOUNT: &str = "token-account";

/// The entry of a Secret in that index.
pub fn index(secret: &Value) -> Option<(&'static str, String)> {
    let account = meta::annotation(secret, ACCOUNT_NAME).filter(|_| secret.text("type") == TYPE)?;
    Some((OF_ACCOUNT, format!("{}/{account}", meta::namespace(secret))))
}
