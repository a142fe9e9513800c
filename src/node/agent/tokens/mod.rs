//! Service account tokens and pod certificates for projected volumes. They are fetched from the masters, refreshed
//! before they expire, and kept while no master is reachable.

mod client;
mod files;
mod key;
mod pod;
#[cfg(test)]
mod tests;

pub use client::TokenClient;
pub use files::saved_token_files;
pub use pod::PodTokens;
