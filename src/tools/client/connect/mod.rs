//! API client with failover: talks to one master at a time and switches to another when it is down.

mod cluster;
mod connect_race;
mod credential_plugin;
mod error;
mod lines;
mod master_discovery;
mod masters;
mod no_response;
mod quorum_check;
mod retry;
#[cfg(test)]
mod tests;
mod transport;
mod tunnel;

pub use cluster::{ACCEPT_TABLE, Cluster, single_server_client};
pub use error::{AttemptError, ClientError, ConnectError};
pub use lines::{Lines, StreamError};
pub use masters::{Masters, ServedBy};
pub use no_response::NoResponse;

#[cfg(any(test, feature = "testing"))]
pub mod fake;
