//! Errors of the S3 client.
//!
//! Every message is complete. A cause is not a `source` if it has sources of its own that the message leaves out.

use aws_sigv4::http_request::SigningError;
use aws_sigv4::sign::v4::signing_params::BuildError;
use raftsman_util::error::root_cause;
use raftsman_util::tls::TlsError;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// The caller adds which bucket or object it concerns.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// URL parsers resolve these segments, which would address another object.
    #[error("the key {0:?} has . or .. as a segment")]
    DotSegment(String),
    #[error("{url}: {source}")]
    InvalidUrl { url: String, source: url::ParseError },
    #[error("{0}")]
    SigningParameters(BuildError),
    #[error("{0}")]
    Signing(SigningError),
    /// The connection failed. The message has the root cause, since the outer errors only say that a request failed.
    #[error("request to {endpoint} failed: {}", root_cause(.cause))]
    Transport { endpoint: String, cause: reqwest::Error },
    #[error("request to {endpoint} failed: timed out after {timeout:?}")]
    Timeout { endpoint: String, timeout: Duration },
    /// The store responded with an error.
    #[error("the object store responded with {status} {code}: {message}{}", advice(.code))]
    Rejected { status: u16, code: String, message: String },
    #[error("invalid response from the object store: {0}")]
    InvalidResponse(#[from] ResponseError),
    /// The content of an upload ended prematurely.
    #[error("the upload was cancelled")]
    Cancelled,
}

/// The settings, or a file that they name, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The validation messages of the configuration.
    #[error("{}", .0.join("; "))]
    Invalid(Vec<String>),
    #[error("endpoint {endpoint}: {source}")]
    Endpoint { endpoint: String, source: url::ParseError },
    #[error("endpoint {endpoint} is an IP address, which needs path style")]
    NeedsPathStyle { endpoint: String },
    #[error("no credentials: name a credentials file, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoCredentials,
    #[error("AWS_ACCESS_KEY_ID or AWS_SESSION_TOKEN: {0}")]
    EnvironmentCredentials(#[source] CredentialsError),
    #[error(transparent)]
    CredentialsFile(#[from] CredentialsFileError),
    #[error("CA file {}: {source}", .path.display())]
    CaFile { path: PathBuf, source: CaFileError },
    #[error(transparent)]
    Tls(TlsError),
    #[error("{0}")]
    HttpClient(reqwest::Error),
}

#[derive(Debug, thiserror::Error)]
#[error("credentials file {}: {source}", .path.display())]
pub struct CredentialsFileError {
    pub path: PathBuf,
    pub source: CredentialsError,
}

#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error(transparent)]
    Unreadable(#[from] TextFileError),
    #[error("profile [{profile}] has no {field}")]
    MissingField { profile: String, field: &'static str },
    #[error("the key ID and the session token must be ASCII without spaces")]
    NotAscii,
}

#[derive(Debug, thiserror::Error)]
pub enum CaFileError {
    #[error(transparent)]
    Unreadable(#[from] TextFileError),
    #[error(transparent)]
    Invalid(#[from] TlsError),
    #[error("it contains no PEM certificate")]
    Empty,
}

#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is neither UTF-8 nor UTF-16.
    #[error("{0}")]
    Encoding(raftsman_apimachinery::yaml::EncodingError),
}

/// A successful response is not what the S3 API specifies, or exceeds a limit.
#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    #[error("it exceeds {max_bytes} bytes")]
    TooLarge { max_bytes: usize },
    #[error("the listing makes no progress")]
    EndlessListing,
    #[error("not a {expected}; check that the endpoint is an S3 API")]
    WrongDocument { expected: &'static str },
    #[error("{0} is missing")]
    MissingElement(&'static str),
    #[error("invalid Size")]
    InvalidSize,
    #[error("a part has no ETag")]
    MissingEtag,
    #[error("it ignores the Range header")]
    RangeIgnored,
}

impl S3Error {
    /// Whether the same request may succeed shortly.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Transport { .. } | Self::Timeout { .. } => true,
            Self::Rejected { status, code, .. } => {
                matches!(status, 429 | 500..)
                    || matches!(code.as_str(), "InternalError" | "RequestTimeout" | "SlowDown")
            }
            Self::Settings(_)
            | Self::DotSegment(_)
            | Self::InvalidUrl { .. }
            | Self::SigningParameters(_)
            | Self::Signing(_)
            | Self::InvalidResponse(_)
            | Self::Cancelled => false,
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
