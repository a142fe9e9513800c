//! One request to one of a backend's pods, and to another one where that does no harm.

use crate::serve::attempts::Attempts;
use crate::serve::body::Outgoing;
use crate::serve::upstream::{Borrowed, Endpoint, Pool, Sender};
use crate::serve::worker::Worker;
use bytes::{Bytes, BytesMut};
use http::{Method, Request, Response, request};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// An answer that is no longer is waited for as a whole, so that the request can be repeated if the pod dies meanwhile.
const HELD: u64 = 64 << 10;

/// So often a request is sent: if pods die of it, not all of them are to.
const MOST_SENT: usize = 3;

/// Why nobody answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// There are no pods.
    NoPods,
    /// Those that there are did not.
    NoAnswer,
    /// Not in time.
    Late,
}

/// What a backend answered.
#[derive(Debug)]
pub struct Reply {
    /// Status and headers; the body, unless it is whole.
    pub response: Response<Option<Incoming>>,
    /// A body that has come as a whole.
    pub whole: Option<Bytes>,
    /// The connection, while the body comes.
    pub connection: Option<Borrowed>,
    /// Who answered.
    pub pod: SocketAddr,
}

/// A copy of what can be sent again.
struct Spare {
    parts: request::Parts,
    body: Option<Bytes>,
}

impl Spare {
    fn request(&self) -> Request<Outgoing> {
        Request::from_parts(self.parts.clone(), Outgoing::Whole(self.body.clone()))
    }
}

/// Whether a request may be carried out twice (RFC 9110, 9.2.2).
pub fn is_idempotent(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS | Method::TRACE | Method::PUT | Method::DELETE)
}

/// How a request is sent.
#[derive(Debug, Clone, Copy)]
pub struct Manner {
    /// By HTTP/2.
    pub http2: bool,
    /// For one attempt.
    pub limit: Option<Duration>,
    /// For its connection.
    patience: Duration,
}

impl Manner {
    /// Of a request.
    pub fn new(http2: bool, limit: Option<Duration>) -> Self {
        Self { http2, limit, patience: Duration::MAX }
    }
}

enum Missed {
    /// Nothing of it has left; it is here again.
    Unsent(Box<Request<Outgoing>>),
    /// Nobody knows what became of it.
    Lost,
    /// The attempt took too long.
    Late,
}

/// Sends a request until a pod answers it.
pub async fn forward(
    worker: &Arc<Worker>,
    pool: &Pool,
    mut request: Request<Outgoing>,
    manner: Manner,
) -> Result<Reply, Failure> {
    let spare = spare(&request);
    let (mut attempts, mut sent) = (Attempts::default(), 0);
    while let Some((endpoint, patience)) = attempts.next(pool, worker.shared.clock).await {
        if attempts.all > 1 {
            worker.shared.metrics.retries.fetch_add(1, Ordering::Relaxed);
        }
        let mut reused = false;
        let manner = Manner { patience, ..manner };
        let repeatable = spare.is_some();
        let missed = match manner.limit {
            None => once(worker, &endpoint, request, manner, repeatable, &mut reused).await,
            Some(limit) => {
                let once = Box::pin(once(worker, &endpoint, request, manner, repeatable, &mut reused));
                tokio::time::timeout(limit, once).await.unwrap_or(Err(Missed::Late))
            }
        };
        let missed = match missed {
            Ok(reply) => {
                endpoint.answered();
                return Ok(reply);
            }
            Err(missed) => missed,
        };
        worker.shared.metrics.failures.fetch_add(1, Ordering::Relaxed);
        if matches!(missed, Missed::Late) {
            return Err(Failure::Late);
        }
        if reused {
            attempts.doubted(endpoint.address);
        } else {
            endpoint.avoid(worker.shared.clock);
            attempts.missed(endpoint.address);
        }
        if let Missed::Unsent(unsent) = missed {
            request = *unsent;
            continue;
        }
        sent += 1;
        let Some(spare) = spare.as_ref().filter(|_| sent < MOST_SENT) else { break };
        request = spare.request();
    }
    Err(if attempts.all == 0 { Failure::NoPods } else { Failure::NoAnswer })
}

/// What is needed to send it again, if that may be done.
fn spare(request: &Request<Outgoing>) -> Option<Spare> {
    if !is_idempotent(request.method()) {
        return None;
    }
    let body = match request.body() {
        Outgoing::Whole(body) => body.clone(),
        Outgoing::Stream(_) => return None,
    };
    let (mut parts, ()) = Request::new(()).into_parts();
    parts.method = request.method().clone();
    parts.uri = request.uri().clone();
    parts.version = request.version();
    parts.headers = request.headers().clone();
    Some(Spare { parts, body })
}

async fn once(
    worker: &Arc<Worker>,
    endpoint: &Arc<Endpoint>,
    request: Request<Outgoing>,
    manner: Manner,
    repeatable: bool,
    reused: &mut bool,
) -> Result<Reply, Missed> {
    let mut connection = match endpoint.connect(worker.index, manner.http2, repeatable, manner.patience).await {
        Ok(connection) => connection,
        Err(error) => {
            tracing::debug!(pod = %endpoint.address, %error, "no connection");
            return Err(Missed::Unsent(Box::new(request)));
        }
    };
    *reused = connection.reused;
    let sent = match &mut connection.sender {
        Sender::Http1(sender) => sender.try_send_request(request).await,
        Sender::Http2(sender) => Box::pin(sender.try_send_request(request)).await,
    };
    let response = sent.map_err(|mut error| {
        tracing::debug!(pod = %endpoint.address, error = %error.error(), "no answer");
        endpoint.forget(worker.index);
        error.take_message().map_or(Missed::Lost, |unsent| Missed::Unsent(Box::new(unsent)))
    })?;
    let (parts, body) = response.into_parts();
    let pod = endpoint.address;
    let length = body.size_hint().exact().filter(|length| *length <= HELD && (repeatable || *length == 0));
    let Some(length) = length else {
        return Ok(Reply {
            response: Response::from_parts(parts, Some(body)),
            whole: None,
            connection: Some(connection),
            pod,
        });
    };
    let Some(whole) = whole(body, length).await else {
        endpoint.forget(worker.index);
        return Err(Missed::Lost);
    };
    connection.give_back();
    Ok(Reply { response: Response::from_parts(parts, None), whole, connection: None, pod })
}

/// A body of known length. Most come in one piece, which is not copied.
async fn whole(mut body: Incoming, length: u64) -> Option<Option<Bytes>> {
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
    let whole = if rest.is_empty() { first } else { rest.freeze() };
    (whole.len() as u64 == length).then_some(Some(whole))
}
