//! Node streams: desired state to nodes, status from nodes, and heartbeats to the leader.
//!
//! Each node keeps one gRPC stream to any master ([`MastersService`]). The [`Router`] wakes the streams that a change of
//! the store affects, and each sends its node the pods, the objects that they refer to, and the NetworkPolicies with their
//! peers' addresses. Reports travel the other way, into the API's write path. The [`HeartbeatRelay`] passes heartbeats on
//! to the leader's [`LeaderMemory`], and the [`TunnelBroker`] reaches nodes that a master cannot dial.
//!
//! Masters trust no node: everything that one sends is checked against its certificate and the store.

mod certificates;
mod devices;
mod digests;
mod feed;
mod heartbeat_relay;
mod heartbeats;
mod holder;
mod lineage;
mod merge;
mod mirrors;
mod nat;
mod outbound;
mod outdated;
mod policies;
mod redirect;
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
pub use heartbeats::{Ack, LeaderMemory};
pub use lineage::LineageCheck;
pub use outdated::OutdatedAgents;
pub use redirect::NodeRedirects;
pub use router::Router;
pub use service::{MastersService, NodeStreams};
pub use tunnels::{TunnelBroker, TunnelService};

// For simulations, which compute what a stream sends without opening one.
pub use {feed::Feed, policies::Policies, shared::project};

#[cfg(test)]
mod tests;
