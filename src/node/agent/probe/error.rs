//! Why an HTTP request or a gRPC health check failed. The texts become probe results, so each one quotes its source.

use super::dial::DialError;
use super::http::{MAX_DOWNLOAD_BYTES, MAX_REDIRECTS};
use raftsman_util::error::error_chain;
use rustls::pki_types::InvalidDnsNameError;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use tonic::Status;

/// A GET request, or one of its redirects, got no response.
#[derive(Debug, thiserror::Error)]
#[error("Get \"{url}\": {source}")]
pub struct GetError {
    pub url: String,
    pub source: HttpError,
}

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    ServerName(#[from] InvalidDnsNameError),
    #[error(transparent)]
    TlsConfig(Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Exchange(#[from] hyper::Error),

    #[error("http: server gave HTTP response to HTTPS client")]
    PlainResponse,
    #[error("failed to parse Location header {location:?}: {source}")]
    Location { location: String, source: url::ParseError },
    #[error("unsupported protocol scheme {scheme:?}")]
    Scheme { scheme: String },
    #[error("stopped after {} redirects", MAX_REDIRECTS)]
    TooManyRedirects,
}

/// A document cannot be downloaded.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error("{url}: {source}")]
    InvalidUrl { url: String, source: url::ParseError },
    #[error("{url}: not an http or https URL")]
    NotHttp { url: String },
    #[error(transparent)]
    Resolve(#[from] DialError),
    #[error(transparent)]
    Get(#[from] GetError),
    #[error("{url}: longer than {} bytes", MAX_DOWNLOAD_BYTES)]
    TooLong { url: String },
    #[error("{url}: status {status}")]
    Status { url: String, status: u16 },
}

/// A gRPC server did not report its health.
#[derive(Debug, thiserror::Error)]
pub(super) enum HealthError {
    #[error("error: failed to connect service at \"{address}\": {}", error_chain(.source))]
    Connect { address: SocketAddr, source: tonic::transport::Error },
    #[error("error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}", .0.message())]
    Unimplemented(#[source] Box<Status>),
    #[error("error: health rpc probe failed: {}: {}", .0.code(), .0.message())]
    Call(#[source] Box<Status>),
}
