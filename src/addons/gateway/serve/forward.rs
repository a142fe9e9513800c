//! Forwards a request to one of a backend's endpoints, and retries on another when that is safe.

use crate::serve::body::{RequestBody, Upload};
use crate::serve::idle_backends::Reuse;
use crate::serve::policy::Timeouts;
use crate::serve::retry::Attempts;
use crate::serve::sender::{HttpVersion, SendError, Sender};
use crate::serve::socket::DEFAULT_PAUSE_TIMEOUT;
use crate::serve::upstream::{Endpoint, Pool, PooledConnection, Preference};
use crate::serve::worker::Worker;
use bytes::{Bytes, BytesMut};
use http::{Method, Request, response};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Responses up to this size are buffered, so that the request can be retried if the pod dies mid-response.
const MAX_BUFFERED_RESPONSE_BYTES: u64 = 64 << 10;

/// Limits how often a request is sent, so that a request that crashes pods does not crash all of them.
const MAX_SENDS: usize = 3;

/// Lets a route's own timeout pass before the socket's, so that the client gets 504 and the pod is not blamed.
const PAUSE_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForwardError {
    NoEndpoints,
    /// Every attempt failed.
    NoResponse,
    Timeout,
    /// The request body exceeded the route's limit.
    TooLarge,
    /// The client's body was malformed or ended early.
    InvalidBody,
}

#[derive(Debug)]
pub struct UpstreamResponse {
    pub parts: response::Parts,
    pub body: UpstreamBody,
    /// The endpoint that responded.
    pub pod: SocketAddr,
}

#[derive(Debug)]
pub enum UpstreamBody {
    /// `None` if the body is empty.
    Buffered(Option<Bytes>),
    /// Still to be read from this connection.
    Stream(PooledConnection),
}

/// Whether a request may safely be repeated (RFC 9110, 9.2.2).
pub fn is_idempotent(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS | Method::TRACE | Method::PUT | Method::DELETE)
}

#[derive(Debug, Clone, Copy)]
pub struct ForwardOptions {
    pub version: HttpVersion,
    pub attempt_timeout: Option<Duration>,
    /// The caller enforces this one.
    pub request_timeout: Option<Duration>,
    pub timeouts: Timeouts,
    pub preference: Option<Preference>,
    connect_timeout: Duration,
}

impl ForwardOptions {
    pub fn new(version: HttpVersion, attempt_timeout: Option<Duration>) -> Self {
        Self {
            version,
            attempt_timeout,
            request_timeout: None,
            timeouts: Timeouts::default(),
            preference: None,
            connect_timeout: Duration::MAX,
        }
    }

    pub fn attempts(&self) -> Attempts {
        Attempts::new(self.preference, self.timeouts.connect)
    }

    /// How long the backend may stop reading. The read timeout counts too, because a body that fits in the socket's
    /// buffers has been sent before the backend reads it.
    fn pause_timeout(&self) -> Duration {
        let timeouts = [self.timeouts.send, self.timeouts.read, self.attempt_timeout, self.request_timeout];
        let extended = timeouts.into_iter().flatten().map(|timeout| timeout.saturating_add(PAUSE_TIMEOUT_MARGIN));

        extended.fold(DEFAULT_PAUSE_TIMEOUT, Duration::max)
    }
}

enum AttemptError {
    /// Nothing was sent.
    Unsent,
    /// The request may or may not have been processed.
    Lost,
    /// Reading the client's body failed, which says nothing about the endpoint.
    InvalidBody,
    Timeout,
}

/// Sends a request, with retries, until an endpoint responds.
pub async fn forward(
    worker: &Arc<Worker>,
    pool: &Pool,
    request: &mut Request<RequestBody>,
    options: ForwardOptions,
) -> Result<UpstreamResponse, ForwardError> {
    let retryable = is_idempotent(request.method()) && matches!(request.body(), RequestBody::Buffered(_));
    let upload = Upload::of(request.body());

    let mut attempts = options.attempts();
    let mut sent = 0;
    while let Some((endpoint, connect_timeout)) = attempts.next(pool, worker.shared.clock).await {
        if attempts.total > 1 {
            worker.shared.metrics.retries.inc();
        }

        let mut reused = false;
        let options = ForwardOptions { connect_timeout, ..options };
        let outcome = match options.attempt_timeout {
            None => send_once(worker, &endpoint, request, options, retryable, &mut reused).await,
            Some(attempt_timeout) => {
                let attempt = Box::pin(send_once(worker, &endpoint, request, options, retryable, &mut reused));
                tokio::time::timeout(attempt_timeout, attempt).await.unwrap_or(Err(AttemptError::Timeout))
            }
        };

        let outcome = match outcome {
            Ok(reply) => {
                endpoint.record_success();
                return Ok(reply);
            }
            Err(outcome) => outcome,
        };

        if upload.is_too_large() {
            return Err(ForwardError::TooLarge);
        }
        if matches!(outcome, AttemptError::InvalidBody) {
            return Err(ForwardError::InvalidBody);
        }

        worker.shared.metrics.failures.inc();
        if matches!(outcome, AttemptError::Timeout) {
            return Err(ForwardError::Timeout);
        }

        if reused {
            attempts.mark_suspect(endpoint.address);
        } else {
            endpoint.record_failure(worker.shared.clock);
            attempts.mark_failed(endpoint.address);
        }

        if matches!(outcome, AttemptError::Unsent) {
            continue;
        }
        sent += 1;
        if !retryable || sent >= MAX_SENDS {
            break;
        }
    }

    Err(if attempts.total == 0 { ForwardError::NoEndpoints } else { ForwardError::NoResponse })
}

async fn send_once(
    worker: &Arc<Worker>,
    endpoint: &Arc<Endpoint>,
    request: &mut Request<RequestBody>,
    options: ForwardOptions,
    retryable: bool,
    reused: &mut bool,
) -> Result<UpstreamResponse, AttemptError> {
    let pod = endpoint.address;
    let reuse = if retryable { Reuse::Any } else { Reuse::RecentOnly };

    let connected = endpoint.connect(worker.index, options.version, reuse, options.connect_timeout).await;
    let mut connection = connected.map_err(|error| {
        tracing::debug!(%pod, %error, "failed to connect to upstream");
        AttemptError::Unsent
    })?;
    *reused = connection.reused;

    let sender = &mut connection.sender;
    let sent = if options.timeouts.read.is_some() || options.timeouts.send.is_some() {
        Box::pin(send_with_timeouts(sender, request, options)).await.ok_or(AttemptError::Timeout)?
    } else {
        sender.send(request, options.pause_timeout()).await
    };
    let parts = sent.map_err(|error| {
        let outcome = match error {
            SendError::InvalidBody => return AttemptError::InvalidBody,
            SendError::Unsent => AttemptError::Unsent,
            SendError::Lost(_) | SendError::TooManyFields => AttemptError::Lost,
        };

        tracing::debug!(%pod, %error, "upstream request failed");
        endpoint.close_idle(worker.index);
        outcome
    })?;

    let length = sender.size_hint().exact();
    let Some(length) = length.filter(|length| *length <= MAX_BUFFERED_RESPONSE_BYTES && (retryable || *length == 0))
    else {
        return Ok(UpstreamResponse { parts, body: UpstreamBody::Stream(connection), pod });
    };

    let buffered = match options.timeouts.read {
        None => read_exact_body(sender, length).await,
        Some(timeout) => {
            let read = Box::pin(tokio::time::timeout(timeout, read_exact_body(sender, length)));
            read.await.map_err(|_| AttemptError::Timeout)?
        }
    };
    let Some(buffered) = buffered else {
        endpoint.close_idle(worker.index);
        return Err(AttemptError::Lost);
    };

    connection.release();
    Ok(UpstreamResponse { parts, body: UpstreamBody::Buffered(buffered), pod })
}

/// Returns `None` if the send or read timeout passes before the response headers arrive.
pub async fn send_with_timeouts(
    sender: &mut Sender,
    request: &mut Request<RequestBody>,
    options: ForwardOptions,
) -> Option<Result<response::Parts, SendError>> {
    let stalled = Upload::of(request.body()).stalled(options.timeouts);

    tokio::select! {
        result = sender.send(request, options.pause_timeout()) => Some(result),
        () = stalled => None,
    }
}

/// Reads a body of known length. Most arrive in one frame, which is not copied.
async fn read_exact_body(body: &mut Sender, length: u64) -> Option<Option<Bytes>> {
    if length == 0 {
        return Some(None);
    }

    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.ok()?.into_data() else { continue };
        if first.is_empty() {
            first = data;
        } else {
            if rest.is_empty() {
                rest.extend_from_slice(&first);
            }
            rest.extend_from_slice(&data);
        }

        if (first.len().max(rest.len())) as u64 >= length {
            break;
        }
    }

    let buffered = if rest.is_empty() { first } else { rest.freeze() };
    (buffered.len() as u64 == length).then_some(Some(buffered))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backend_may_pause_for_the_longest_timeout_of_its_route() {
        let none = ForwardOptions::new(HttpVersion::Http1, None);
        let short = Some(Duration::from_secs(1));
        let long = Some(Duration::from_secs(600));

        assert_eq!(none.pause_timeout(), DEFAULT_PAUSE_TIMEOUT);
        assert_eq!(ForwardOptions { attempt_timeout: short, ..none }.pause_timeout(), DEFAULT_PAUSE_TIMEOUT);

        for options in [
            ForwardOptions { timeouts: Timeouts { send: long, read: short, connect: None }, ..none },
            ForwardOptions { timeouts: Timeouts { send: short, read: long, connect: None }, ..none },
            ForwardOptions { attempt_timeout: long, ..none },
            ForwardOptions { request_timeout: long, ..none },
        ] {
            assert_eq!(options.pause_timeout(), Duration::from_secs(605), "{options:?}");
        }
    }
}
