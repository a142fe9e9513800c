//! Bootstrap tokens for joining hosts. Each is a Secret in `kube-system`.

use super::TokenAuthenticator;
use crate::auth::UserInfo;
use jiff::Timestamp;
use raftsman_api::bootstrap_token::{self, BootstrapToken};
use raftsman_state::{Key, Resource, View};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// The token ID follows this prefix in the user name.
const USER_PREFIX: &str = "system:bootstrap:";

/// Checks a token against its Secret.
pub(super) struct BootstrapTokens;

impl TokenAuthenticator for BootstrapTokens {
    fn authenticate_token(&self, token: &str, view: &View, now: i64) -> Option<Result<UserInfo, String>> {
        let (id, secret) = bootstrap_token::parse(token)?;
        let name = bootstrap_token::secret_name(id);
        let secret_object = view.get(&Key::new(&Resource::from("secrets"), bootstrap_token::NAMESPACE, &name))?;

        let rejected = |reason: &str| Some(Err(format!("bootstrap secret {name} matching bearer token {reason}")));
        if secret_object.meta.deleting {
            return rejected("is deleted and awaiting removal");
        }

        let json: Value = serde_json::from_slice(&secret_object.json()).ok()?;
        let Some(stored) = BootstrapToken::from_secret(&json) else { return rejected("holds no bootstrap token") };

        // Comparing hashes keeps the comparison's timing from leaking the secret.
        if Sha256::digest(&stored.secret) != Sha256::digest(secret) {
            return rejected("has a different token secret");
        }
        if stored.is_expired(Timestamp::from_second(now).unwrap_or(Timestamp::MAX)) {
            return rejected("has expired");
        }
        if !stored.allows_authentication {
            return rejected("not marked usage-bootstrap-authentication=true");
        }

        Some(match stored.groups() {
            Ok(groups) => Ok(UserInfo::new(format!("{USER_PREFIX}{id}"), groups)),
            Err(group) => Err(format!("bootstrap secret {name}: bootstrap group {group:?} is invalid")),
        })
    }
}
