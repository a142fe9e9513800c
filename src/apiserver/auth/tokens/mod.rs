//! Tokens of service accounts: signed by the cluster's key, for an audience, for a while, and perhaps for the life of a pod; or
//! for as long as a Secret holds them.

mod authenticator;
mod claims;
mod key_file;
mod keys;
mod of_pod;
mod of_secret;
mod request;
#[cfg(test)]
mod tests;

pub(super) use authenticator::ServiceAccountTokens;
pub(super) use key_file::KeyFile;
pub(crate) use keys::TokenKeys;
pub use of_pod::PodToken;
pub(crate) use request::OF_PODS;
