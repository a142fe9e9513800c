//! Errors of the S3 client.

/// The caller adds which bucket or object it concerns.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    /// The settings, or a file that they name, cannot be used.
    #[error("{0}")]
    Settings(String),
    /// The connection failed or timed out.
    #[error("request to {endpoint} failed: {reason}")]
    Transport { endpoint: String, reason: String },
    /// The store responded with an error.
    #[error("the object store responded with {status} {code}: {message}{}", advice(.code))]
    Rejected { status: u16, code: String, message: String },
    #[error("invalid response from the object store: {0}")]
    InvalidResponse(String),
    /// The content of an upload ended prematurely.
    #[error("the upload was cancelled")]
    Cancelled,
}

impl S3Error {
    /// Whether the same request may succeed shortly.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Transport { .. } => true,
            Self::Rejected { status, code, .. } => {
                matches!(status, 429 | 500..)
                    || matches!(code.as_str(), "InternalError" | "RequestTimeout" | "SlowDown")
            }
            Self::Settings(_) | Self::InvalidResponse(_) | Self::Cancelled => false,
        }
    }
}

fn advice(code: &str) -> &'static str {
    match code {
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" => " (check the credentials)",
        "AccessDenied" => " (check the credentials and their permissions on the bucket)",
        "NoSuchBucket" => " (create the bucket first)",
        "PermanentRedirect"
        | "TemporaryRedirect"
        | "IllegalLocationConstraintException"
        | "AuthorizationHeaderMalformed" => " (check the region and the endpoint)",
        "RequestTimeTooSkewed" => " (check this host's clock)",
        _ => "",
    }
}
