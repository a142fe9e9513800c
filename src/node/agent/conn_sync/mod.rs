//! Resets the connections of load balancer clients when a host on their path dies, so that they reconnect at once.
//!
//! A node that announces addresses replicates their connections to one peer, which tickles them if the announcer
//! becomes unresponsive. The announcer itself resets connections to pods on other nodes that become unresponsive.
//!
//! A client still waits for its own timeout if its firewall drops tickle ACKs, if both nodes fail together, or if it
//! connected too shortly before the failure to be replicated. A node that only the leader cannot reach also counts as
//! unresponsive, so load balancer connections to its pods are reset once.

mod sender;
mod service;

pub use sender::ConnSyncSender;
pub use service::ConnSyncService;

#[cfg(test)]
mod tests;
