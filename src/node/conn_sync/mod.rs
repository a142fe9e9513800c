//! Resets the connections of load balancer clients when a host on their path dies, so that they reconnect at once.
//!
//! A node that announces addresses replicates their connections to one peer, which tickles them if the announcer
//! becomes unresponsive. The announcer itself resets connections to pods on other nodes that become unresponsive.

mod sender;
mod service;

pub use sender::ConnSyncSender;
pub use service::ConnSyncService;

#[cfg(test)]
mod tests;
