//! `raftsman serve --join`: bootstraps a host into a cluster with a token.
//!
//! The CA that the master presents must match the hash in the token. The host then sends the token and a certificate
//! signing request; its private key never leaves it. The configuration is written last: once it exists, the host has
//! joined and only serves.

mod client;
mod prepare;
#[cfg(test)]
mod tests;
mod token;

pub use prepare::{JoinOptions, prepare};
