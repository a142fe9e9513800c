//! The errors of outbound HTTP requests.

use http::StatusCode;
use raftsman_apimachinery::status::Status;
use std::io;
use tower::BoxError;

/// The step at which an HTTP request failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    InvalidUrl(#[from] http::uri::InvalidUri),
    #[error("the URL has no host")]
    NoHost,
    /// A header or the path is invalid.
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    /// An in-cluster Service has no usable endpoint, or its pod cannot be reached.
    #[error(transparent)]
    Service(Status),
    #[error(transparent)]
    Connect(io::Error),
    #[error(transparent)]
    Tls(io::Error),
    /// The connection failed before the response's head arrived.
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The response's body is incomplete or too large.
    #[error(transparent)]
    Body(BoxError),
    #[error("the server answered {code}: {body}")]
    Unsuccessful { code: StatusCode, body: String },
}
