//! Errors of a sink. Their messages appear in the status of the host, and contain neither credentials nor log text.

use raftsman_util::error::error_chain;
use reqwest::header::HeaderName;
use rustls::pki_types::InvalidDnsNameError;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinError;

/// A sink failed to start, to deliver a batch or to answer a search.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// An HTTP request failed. reqwest's own message omits the cause.
    #[error("{}", error_chain(.0))]
    Request(#[source] reqwest::Error),
    /// The connection to a syslog server failed.
    #[error("{host} port {port}: {source}")]
    Socket { host: String, port: u16, source: io::Error },
    #[error("HTTP status {status}{hint}", hint = status_hint(*.status))]
    Status { status: u16, retry_after: Option<Duration> },
    #[error("invalid response: {0}")]
    Response(#[from] ResponseError),
    #[error("the response is larger than {0} MiB")]
    ResponseTooLarge(usize),
    #[error("cannot create the index {index}{}: {source}", in_parentheses(.error_type.as_deref()))]
    CreateIndex {
        index: String,
        /// As named by OpenSearch.
        error_type: Option<String>,
        source: Box<SinkError>,
    },
    #[error("gzip: {0}")]
    Compression(#[source] io::Error),
    #[error("{}: {source}", .path.display())]
    SaveCursors { path: PathBuf, source: io::Error },
    /// A blocking task panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// A setting of the sink, or a file that it names, is unusable.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("url: {0}")]
    Url(#[source] url::ParseError),
    #[error("url: {0}")]
    ServerName(#[source] InvalidDnsNameError),
    #[error("multiline: {0}")]
    Multiline(#[source] regex::Error),
    #[error("{field} {}: {source}", .path.display())]
    File { field: &'static str, path: PathBuf, source: FileError },
    /// Has no source, because a PEM error may quote a line of the key.
    #[error("certFile and keyFile must be a certificate and its private key, in PEM format")]
    Identity,
    #[error("headersFile: the header {0} is set twice")]
    DuplicateHeader(HeaderName),
}

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is neither UTF-8 nor UTF-16.
    #[error("{0}")]
    Encoding(raftsman_apimachinery::yaml::EncodingError),
    #[error("expected CA certificates in PEM format")]
    NotCertificates,
    #[error("expected one line, USER:PASSWORD")]
    NotCredentials,
    #[error("line {line}: expected Name: value")]
    InvalidHeader { line: usize },
}

/// A response with a success status is unusable. There is no source, because a parser's message may quote the body.
#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    #[error("not the JSON of OpenSearch or Elasticsearch; check url")]
    NotOpenSearch,
    #[error("a web page, not an OTLP response; check url")]
    NotOtlp,
    #[error("{results} results for {documents} documents")]
    ResultCount { results: usize, documents: usize },
    #[error("the search timed out or failed on some shards")]
    IncompleteSearch,
}

fn status_hint(status: u16) -> &'static str {
    match status {
        300..=399 => "; redirects are not followed, so set url to the final address",
        400 => "; check the scheme and path in url, and the client certificate",
        401 | 403 => "; check the credentials and their permissions",
        404 | 405 => "; check the path in url",
        _ => "",
    }
}

fn in_parentheses(text: Option<&str>) -> String {
    text.map(|text| format!(" ({text})")).unwrap_or_default()
}
