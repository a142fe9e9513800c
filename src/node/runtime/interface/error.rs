//! Runtime errors, classified by how the caller should react.

use std::io;

/// An error of the runtime. Every message names the pod, container, image or path it is about.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The pod or container does not exist, or no longer exists.
    #[error("{0} not found")]
    NotFound(String),
    /// The request can never succeed as it stands: a bad reference, a missing binary, an invalid user.
    #[error("{0}")]
    Invalid(String),
    /// The container has `runAsNonRoot` but may run as root (`CreateContainerConfigError`).
    #[error("{0}")]
    RunsAsRoot(String),
    /// The image does not exist or may not be pulled (`ErrImagePull`).
    #[error("{0}")]
    ImagePull(String),
    /// The image is absent and its pull policy is `Never` (`ErrImageNeverPull`).
    #[error("{0}")]
    ImageNeverPull(String),
    /// The image was removed after it was resolved. Resolve or pull it again.
    #[error("{0}")]
    ImageAbsent(String),
    /// The image reference cannot be parsed (`InvalidImageName`).
    #[error("{0}")]
    InvalidImageName(String),
    /// A condition that may pass, such as a frozen pod or a process that has not exited yet. Retry later.
    #[error("{0}")]
    Transient(String),
    /// The kernel, a disk or a supervisor's socket failed. Retry later.
    #[error("{context}: {cause}")]
    Io {
        /// The object or operation.
        context: String,
        #[source]
        cause: io::Error,
    },
}

impl RuntimeError {
    /// Whether the failure says nothing about the request, which may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Transient(_) | Self::Io { .. })
    }
}
