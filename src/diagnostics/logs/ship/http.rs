//! The HTTP client of a sink.

use super::connection::{self, CONNECT_TIMEOUT, REQUEST_TIMEOUT};
use super::error::SinkError;
use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use raftsman_config::LogSink;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, Method};
use std::io::Write as _;
use std::time::Duration;

const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// Loki's status for a tenant whose ingestion is blocked. Nothing was stored.
const INGESTION_BLOCKED: u16 = 260;

pub(super) struct HttpClient {
    config: LogSink,
    /// Discarded after a failure, so that replaced certificates and credentials are read.
    client: Mutex<Option<Client>>,
}

pub(super) struct Response {
    pub status: u16,
    pub body: Vec<u8>,
    retry_after: Option<Duration>,
}

impl Response {
    fn is_success(&self) -> bool {
        (200..300).contains(&self.status) && self.status != INGESTION_BLOCKED
    }

    /// The body of a successful response.
    pub fn into_body(self) -> Result<Vec<u8>, SinkError> {
        if self.is_success() {
            Ok(self.body)
        } else {
            Err(SinkError::Status { status: self.status, retry_after: self.retry_after })
        }
    }
}

impl HttpClient {
    pub fn new(config: &LogSink) -> Self {
        Self { config: config.clone(), client: Mutex::new(None) }
    }

    pub async fn request(
        &self,
        method: Method,
        url: &str,
        content_type: &'static str,
        body: Vec<u8>,
    ) -> Result<Response, SinkError> {
        let mut request = self.client().await?.request(method, url).header(CONTENT_TYPE, content_type);
        request = if self.config.gzip {
            request.header(CONTENT_ENCODING, "gzip").body(blocking(move || gzip(&body)).await?)
        } else {
            request.body(body)
        };

        let result = execute(request).await;
        if !result.as_ref().is_ok_and(|response| !matches!(response.status, 400..=403)) {
            *self.client.lock() = None;
        }
        result
    }

    async fn client(&self) -> Result<Client, SinkError> {
        let cached = self.client.lock().clone();
        if let Some(client) = cached {
            return Ok(client);
        }
        let config = self.config.clone();
        let client = blocking(move || build_client(&config)).await?;
        *self.client.lock() = Some(client.clone());
        Ok(client)
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SinkError> + Send + 'static,
) -> Result<T, SinkError> {
    tokio::task::spawn_blocking(work).await?
}

fn build_client(config: &LogSink) -> Result<Client, SinkError> {
    Client::builder()
        .user_agent(concat!("raftsman/", env!("CARGO_PKG_VERSION")))
        .default_headers(connection::headers(config)?)
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        .no_proxy()
        // A redirect would take the logs and the configured headers to another server.
        .redirect(reqwest::redirect::Policy::none())
        .tls_backend_preconfigured(connection::tls_config(config)?)
        .build()
        .map_err(request_error)
}

fn gzip(body: &[u8]) -> Result<Vec<u8>, SinkError> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let written = encoder.write_all(body);
    written.and_then(|()| encoder.finish()).map_err(SinkError::Compression)
}

async fn execute(request: reqwest::RequestBuilder) -> Result<Response, SinkError> {
    let mut response = request.send().await.map_err(request_error)?;
    let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| parse_retry_after(value.to_str().ok()?));
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(request_error)? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(SinkError::ResponseTooLarge(MAX_RESPONSE_BYTES >> 20));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Response { status: response.status().as_u16(), body, retry_after })
}

/// Parses seconds or an HTTP date.
fn parse_retry_after(value: &str) -> Option<Duration> {
    value.parse().ok().map(Duration::from_secs).or_else(|| {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value).ok()?;
        Duration::try_from(date.duration_since(jiff::Timestamp::now())).ok()
    })
}

fn request_error(error: reqwest::Error) -> SinkError {
    SinkError::Request(error.without_url())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        assert_eq!(parse_retry_after("7"), Some(Duration::from_secs(7)));
        assert!(parse_retry_after("Fri, 01 Jan 2500 00:00:00 GMT") > Some(Duration::from_secs(86_400)));
        for value in ["Sat, 01 Jan 2000 00:00:00 GMT", "-1", "soon"] {
            assert_eq!(parse_retry_after(value), None, "{value}");
        }
    }
}
