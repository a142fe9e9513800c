//! The service account tokens and pod certificates that volumes hold. The agent fetches and refreshes them.

mod certificate;
mod token;

pub use certificate::{Credential, CredentialPaths};
pub use token::{Token, TokenRequest};

use std::collections::BTreeMap;
use std::path::PathBuf;

/// A pod's tokens and certificates, or for each the error that prevented issuing it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct IssuedCredentials {
    pub tokens: BTreeMap<TokenRequest, Result<Token, String>>,
    /// Keyed by the primary file of each source.
    pub certificates: BTreeMap<PathBuf, Result<Credential, String>>,
}
