//! Bootstrap tokens for joining hosts. Each is a Secret in `kube-system`.
//!
//! Mirrors Kubernetes' `plugin/pkg/auth/authenticator/token/bootstrap/bootstrap.go`.

use super::{TokenAuthenticator, TokenError};
use crate::auth::UserInfo;
use jiff::Timestamp;
use raftsman_api::bootstrap_token::{self, BootstrapToken};
use raftsman_state::{Key, Resource, View};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// The token ID follows this prefix in the user name.
const USER_PREFIX: &str = "system:bootstrap:";

/// Why a token's Secret does not authenticate it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BootstrapTokenError {
    #[error("bootstrap secret {name} matching bearer token is deleted and awaiting removal")]
    Deleted { name: String },
    #[error("bootstrap secret {name} matching bearer token holds no bootstrap token")]
    NoToken { name: String },
    #[error("bootstrap secret {name} matching bearer token has a different token secret")]
    WrongSecret { name: String },
    #[error("bootstrap secret {name} matching bearer token has expired")]
    Expired { name: String },
    #[error("bootstrap secret {name} matching bearer token not marked usage-bootstrap-authentication=true")]
    NotForAuthentication { name: String },
    #[error("bootstrap secret {name}: bootstrap group {group:?} is invalid")]
    InvalidGroup { name: String, group: String },
}

/// Checks a token against its Secret.
pub(super) struct BootstrapTokens;

impl TokenAuthenticator for BootstrapTokens {
    fn authenticate_token(&self, token: &str, view: &View, now: i64) -> Option<Result<UserInfo, TokenError>> {
        let (id, secret) = bootstrap_token::parse(token)?;
        let name = bootstrap_token::secret_name(id);
        let secret_object = view.get(&Key::new(&Resource::from("secrets"), bootstrap_token::NAMESPACE, &name))?;

        let rejected = |error: BootstrapTokenError| Some(Err(error.into()));
        if secret_object.meta.deleting {
            return rejected(BootstrapTokenError::Deleted { name });
        }

        let json: Value = serde_json::from_slice(&secret_object.json()).ok()?;
        let Some(stored) = BootstrapToken::from_secret(&json) else {
            return rejected(BootstrapTokenError::NoToken { name });
        };

        // Comparing hashes keeps the comparison's timing from leaking the secret.
        if Sha256::digest(&stored.secret) != Sha256::digest(secret) {
            return rejected(BootstrapTokenError::WrongSecret { name });
        }
        if stored.is_expired(Timestamp::from_second(now).unwrap_or(Timestamp::MAX)) {
            return rejected(BootstrapTokenError::Expired { name });
        }
        if !stored.allows_authentication {
            return rejected(BootstrapTokenError::NotForAuthentication { name });
        }

        Some(match stored.groups() {
            Ok(groups) => Ok(UserInfo::new(format!("{USER_PREFIX}{id}"), groups)),
            Err(group) => Err(BootstrapTokenError::InvalidGroup { name, group: group.to_owned() }.into()),
        })
    }
}
