//! What a node serves to monitoring agents: the [`kubelet_api`], the status ports of kube-proxy ([`ProxyStatus`]), and the
//! [`metrics`] behind them.
//!
//! The agent (`node`) records its operations here and starts the servers. They only read: no request changes a pod or
//! the node. Logs, exec, attach and port-forward belong to the agent's gRPC service.

mod http_server;
pub mod kubelet_api;
mod listener;
pub mod metrics;
mod proxy_status;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use http_server::Transport;
pub use listener::NodeWarnings;
pub use proxy_status::{ProxyStatus, ServiceSyncs};
