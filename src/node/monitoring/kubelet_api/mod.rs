//! The kubelet's HTTPS API for monitoring agents.
//!
//! The API is served on `kubelet.port` and, next to gRPC, on the node port. `Node.status.daemonEndpoints` names the node
//! port, because masters and nodes of every version dial that port for gRPC. The masters' node proxy uses it too.

mod auth;
mod configz;
mod decision_cache;
mod endpoints;
#[cfg(any(test, feature = "testing"))]
pub mod fakes;
mod health;
mod log_files;
mod review_queue;
mod reviews;
mod route;
mod server;
#[cfg(test)]
mod tests;

pub use endpoints::NodeEndpoints;
pub use server::KubeletApi;
