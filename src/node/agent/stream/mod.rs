//! The node's stream to the masters. It connects to one master at a time and fails over when that one stops responding.

mod announced;
mod cache;
mod checksums;
mod client;
mod desired;
mod heartbeat;
mod identity;
mod lineage;
mod load;
mod outbox;
mod renewal;
mod restrictions;
mod session;
mod tunnel;

pub use cache::Cache;
pub use client::Client;
pub(crate) use client::{CONNECT_TIMEOUT, ConnectError, connect_channel};
pub use desired::{DesiredState, SyncEvent};
pub use identity::Identity;
pub use lineage::LineageFile;
pub use outbox::Outbox;
pub use renewal::CertificateRenewer;
pub use tunnel::Transport;

#[cfg(test)]
mod tests;
