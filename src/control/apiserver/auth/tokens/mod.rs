//! Service account tokens, signed with the cluster's key. A bound token has an audience and an expiry, and may be tied
//! to a pod; a legacy token is valid as long as a Secret holds it.

mod authenticator;
mod claims;
mod error;
mod key_file;
mod keys;
mod legacy;
mod projected;
mod request;
#[cfg(test)]
mod tests;

pub(super) use authenticator::ServiceAccountTokens;
pub(super) use error::AccountTokenError;
pub use error::TokenKeyError;
pub(crate) use key_file::KeyFile;
pub(crate) use keys::TokenKeys;
pub use keys::{TokenKey, token_key_id};
pub(crate) use legacy::sign_legacy;
pub use projected::PodTokenParams;
pub(crate) use projected::ProjectedRequest;
pub(crate) use request::{POD_TOKEN_EXPIRATION_SECS, complete_request, issue_admitted};
