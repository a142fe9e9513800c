//! The kubelet's HTTPS API for monitoring agents, and the status ports of the Service proxy.
//!
//! The API is served on `kubelet.port` and, next to gRPC, on the node port. `Node.status.daemonEndpoints` names the node
//! port, because masters and nodes of every version dial that port for gRPC. The masters' node proxy uses it too.

mod auth;
mod configz;
mod decision_cache;
mod endpoints;
#[cfg(test)]
pub mod fakes;
mod health;
mod http_server;
mod listener;
mod log_files;
mod proxy_status;
mod review_queue;
mod reviews;
mod route;
mod server;
#[cfg(test)]
mod tests;

pub use endpoints::NodeEndpoints;
pub use listener::NodeWarnings;
pub use proxy_status::{ProxyStatus, ServiceSyncs};
pub use server::KubeletApi;
