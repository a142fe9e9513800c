//! The node's stream to the masters. It connects to one master at a time and fails over when that one stops responding.

mod cache;
mod client;
mod desired;
mod heartbeat;
mod outbox;
mod session;

pub use cache::Cache;
pub(crate) use client::{CONNECT_TIMEOUT, connect_channel};
pub use client::{Client, Identity};
pub use desired::{DesiredState, SyncEvent};
pub use outbox::Outbox;

#[cfg(test)]
mod tests;
