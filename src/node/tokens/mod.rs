//! Tokens of service accounts and certificates in pods' volumes: fetched from the masters, renewed before they end, kept while no
//! master answers.

mod client;
mod credential;
mod key;
mod pod;
#[cfg(test)]
mod pod_tests;
mod token;

pub use client::TokenClient;
pub use credential::{Credential, Paths};
pub use pod::{Issued, PodTokens};
pub use token::{Ask, Token};
