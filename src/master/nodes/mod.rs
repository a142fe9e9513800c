//! Streams of nodes: desired state down, status up, signs of life to the leader.

mod certificates;
mod devices;
mod feed;
mod heartbeats;
mod holder;
mod lanes;
mod leader;
mod merge;
mod mirrors;
mod registration;
mod reports;
mod revoked;
mod router;
mod service;
mod signs;
mod storage;
mod stream;

pub use heartbeats::{Ack, LeaderMemory, Relay};
pub use leader::LeaderService;
pub use reports::Reports;
pub use router::Router;
pub use service::{MastersService, NodeStreams};
pub use signs::Signs;

#[cfg(test)]
mod feed_tests;
#[cfg(test)]
mod reports_tests;
