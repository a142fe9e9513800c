//! Errors that stop the agent or prevent it from starting.

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The configuration is invalid. The message says how to fix it.
    #[error("{0}")]
    Config(String),
    /// The host is unsuitable for a node. The message says how to fix it.
    #[error("{0}")]
    Preflight(String),
    /// A file that the agent needs cannot be read or written.
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    /// The node's gRPC service cannot listen.
    #[error("cannot serve on {address}: {reason}")]
    Listen { address: String, reason: String },
    #[error("container runtime: {0}")]
    Runtime(#[from] raftsman_runtime::interface::RuntimeError),
    #[error("network: {0}")]
    Network(#[from] raftsman_network::interface::NetworkError),
}

impl AgentError {
    pub(crate) fn file(path: &std::path::Path, reason: impl std::fmt::Display) -> Self {
        Self::File { path: path.display().to_string(), reason: reason.to_string() }
    }
}
