//! Node streams: desired state to nodes, status from nodes, and heartbeats to the leader.

mod certificates;
mod devices;
mod feed;
mod heartbeat_relay;
mod heartbeats;
mod holder;
mod leader;
mod merge;
mod mirrors;
mod registration;
mod report_queues;
mod reports;
mod revoked;
mod router;
mod service;
mod storage;
mod stream;

pub use heartbeat_relay::HeartbeatRelay;
pub use heartbeats::{Ack, LeaderMemory, Relay};
pub use leader::LeaderService;
pub use reports::Reports;
pub use router::Router;
pub use service::{MastersService, NodeStreams};

#[cfg(test)]
mod tests;
