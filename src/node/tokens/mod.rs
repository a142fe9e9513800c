//! Service account tokens and pod certificates for projected volumes. They are fetched from the masters, refreshed
//! before they expire, and kept while no master is reachable.

mod client;
mod credential;
mod files;
mod key;
mod pod;
#[cfg(test)]
mod tests;
mod token;

pub use client::TokenClient;
pub use credential::{Credential, CredentialPaths};
pub use pod::{IssuedCredentials, PodTokens};
pub use token::{Token, TokenRequest};
