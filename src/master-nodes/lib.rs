//! Node streams: desired state to nodes, status from nodes, and heartbeats to the leader.

mod certificates;
mod devices;
mod digests;
mod feed;
mod heartbeat_relay;
mod heartbeats;
mod holder;
mod leader;
mod lineage;
mod merge;
mod mirrors;
mod nat;
mod outbound;
mod references;
mod registration;
mod report_queues;
mod reports;
mod revoked;
mod router;
mod service;
mod shared;
mod storage;
mod stream;
mod tunnels;

pub use heartbeat_relay::HeartbeatRelay;
pub use heartbeats::{Ack, LeaderMemory, Relay};
pub use leader::LeaderService;
pub use lineage::LineageCheck;
pub use reports::Reports;
pub use router::Router;
pub use service::{MastersService, NodeStreams};
pub use tunnels::{TunnelBroker, TunnelService};

#[cfg(test)]
mod tests;
