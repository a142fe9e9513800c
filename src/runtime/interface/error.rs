//! Runtime errors, classified by how the caller should react.

/// An error of the runtime. Every message names the pod, container, image or path it is about.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The pod or container does not exist, or no longer exists.
    #[error("{0} not found")]
    NotFound(String),
    /// The request can never succeed as it stands: a bad reference, a missing binary, an invalid user.
    #[error("{0}")]
    Invalid(String),
    /// The container has `runAsNonRoot` but would run as root (`CreateContainerConfigError`).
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
    /// A temporary kernel, disk or network failure. Retry later.
    #[error("{0}")]
    Transient(String),
}
