//! Errors of the node's data plane.

/// An error of the data plane. Every message names the interface, address, service or pod it is about.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The kernel lacks a required feature.
    #[error("this kernel has no {what}: {hint}")]
    Unsupported {
        /// The missing feature.
        what: String,
        /// How to fix it.
        hint: String,
    },
    /// No address is left in the node's pod CIDR.
    #[error("no free address in {0}")]
    Exhausted(ipnet::IpNet),
    /// A kernel operation failed.
    #[error("{what}: {reason}")]
    Kernel {
        /// The operation and its object.
        what: String,
        /// The kernel's error.
        reason: String,
    },
    /// A third-party firewall drops the packets that this host forwards.
    #[error("{0}")]
    Blocked(String),
    /// The request is inconsistent with itself or with the current state.
    #[error("{0}")]
    Invalid(String),
}
