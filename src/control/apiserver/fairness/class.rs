//! A FlowSchema at runtime: acquires seats for its requests from its priority level.

use super::counts::FlowStats;
use super::level::{Level, Permit, Rejection};
use super::matching::{RequestDigest, RequestTarget, Rule};
use super::work::WorkEstimate;
use http::Response;
use http::header::{HeaderName, HeaderValue};
use raftsman_apimachinery::status::Status;
use raftsman_util::task;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The longest that a request waits for its seats.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);

/// A client that reads no chunk of a large list for this long is slower than the server.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_millis(100);

const FLOW_SCHEMA_UID_HEADER: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const PRIORITY_LEVEL_UID_HEADER: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// How the requests of a schema are divided into flows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Distinguisher {
    None,
    User,
    Namespace,
}

/// A flow schema and its priority level.
pub(crate) struct FlowClass {
    pub(super) name: Arc<str>,
    pub(super) level_name: Arc<str>,
    pub(super) schema_uid: HeaderValue,
    pub(super) level_uid: HeaderValue,
    pub(super) rules: Arc<[Rule]>,
    pub(super) distinguisher: Distinguisher,
    /// `None` for an exempt level, whose requests never wait.
    pub(super) level: Option<Arc<Level>>,
    pub(super) counts: Arc<FlowStats>,
}

/// Held by a request while it executes.
pub(crate) struct Seat(SeatState);

enum SeatState {
    Exempt(Arc<FlowStats>),
    /// The request's seats and, for a large list, its slot in the level's list queue.
    Limited {
        _permit: Permit,
        list_permit: Option<Permit>,
    },
}

/// Held by a large list while it is streamed.
pub(crate) struct StreamingSeat {
    chunks: Arc<AtomicUsize>,
    _end: oneshot::Sender<()>,
}

impl Seat {
    /// Keeps the seat of a large list while it is streamed; other requests release theirs. A slow client loses the
    /// seat, because it costs little at a time.
    pub(crate) fn hold_while_streaming(self) -> Option<StreamingSeat> {
        if !matches!(self.0, SeatState::Limited { list_permit: Some(_), .. }) {
            return None;
        }

        let (end, mut ended) = oneshot::channel();
        let chunks = Arc::<AtomicUsize>::default();
        let sent = chunks.clone();

        task::spawn(async move {
            let mut seen = 0;
            while tokio::time::timeout(SLOW_CLIENT_TIMEOUT, &mut ended).await.is_err() {
                let now = sent.load(Relaxed);
                if now == std::mem::replace(&mut seen, now) {
                    break;
                }
            }
            drop(self);
        });

        Some(StreamingSeat { chunks, _end: end })
    }
}

impl StreamingSeat {
    /// Records that the client has read another chunk.
    pub(crate) fn record_chunk(&self) {
        self.chunks.fetch_add(1, Relaxed);
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        if let SeatState::Exempt(counts) = &self.0 {
            counts.exempt.fetch_sub(1, Relaxed);
        }
    }
}

/// The outcome of requesting a seat.
pub(crate) enum SeatRequest {
    Seated(Seat),
    Queued(Box<QueuedRequest>),
    Rejected(u64),
}

/// A request that waits for its seats, or for a list slot before it requests them.
pub(crate) struct QueuedRequest {
    permit: Option<Permit>,
    dispatched: Option<oneshot::Receiver<()>>,
    list: Option<PendingList>,
    queued_at: Instant,
    level: Arc<Level>,
    counts: Arc<FlowStats>,
}

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        if self.permit.is_some() {
            // The client disconnected.
            self.counts.record_rejection("cancelled");
            self.counts.record_abandoned_wait(self.queued_at.elapsed());
        }
    }
}

/// A large list that waits for a list slot, with what it will then request from its level.
struct PendingList {
    schema: Arc<str>,
    hash: u64,
    flow: String,
    work: WorkEstimate,
}

impl PendingList {
    /// Requests the list's seats and waits for them.
    async fn acquire(self, level: &Arc<Level>) -> Result<Permit, Rejection> {
        let (permit, dispatched) = level.arrive(&self.schema, (self.hash, &self.flow), self.work)?;
        let Some(dispatched) = dispatched else { return Ok(permit) };
        match tokio::time::timeout(QUEUE_TIMEOUT, dispatched).await {
            Ok(Ok(())) => Ok(permit),
            _ => Err(Rejection("time-out", level.record_rejection())),
        }
    }
}

/// A 429 with the number of seconds after which to retry.
pub(crate) fn too_many_requests(seconds: u64) -> Status {
    Status {
        details: Some(serde_json::json!({ "retryAfterSeconds": seconds })),
        ..Status::new(429, "TooManyRequests", "Too many requests, please try again later.")
    }
}

impl SeatRequest {
    /// Waits for the seat.
    ///
    /// # Errors
    /// 429.
    pub(crate) async fn wait(self) -> Result<Seat, Status> {
        match self {
            Self::Seated(seat) => Ok(seat),
            Self::Rejected(seconds) => Err(too_many_requests(seconds)),
            Self::Queued(mut waiting) => {
                if let Some(dispatched) = waiting.dispatched.take() {
                    let started = matches!(tokio::time::timeout(QUEUE_TIMEOUT, dispatched).await, Ok(Ok(())));
                    let waited = waiting.queued_at.elapsed();

                    if started {
                        waiting.counts.record_executed_wait(waited);
                    } else {
                        waiting.counts.record_abandoned_wait(waited);
                        drop(waiting.permit.take());
                        waiting.counts.record_rejection("time-out");
                        return Err(too_many_requests(waiting.level.record_rejection()));
                    }
                }

                let permit = waiting.permit.take().ok_or_else(|| too_many_requests(1))?;
                let seat = match waiting.list.take() {
                    None => SeatState::Limited { _permit: permit, list_permit: None },
                    Some(list) => match list.acquire(&waiting.level).await {
                        Ok(seat) => SeatState::Limited { _permit: seat, list_permit: Some(permit) },
                        Err(Rejection(reason, seconds)) => {
                            waiting.counts.record_rejection(reason);
                            return Err(too_many_requests(seconds));
                        }
                    },
                };

                waiting.counts.dispatched.fetch_add(1, Relaxed);
                Ok(Seat(seat))
            }
        }
    }
}

/// The class of requests that no FlowSchema matches.
impl Default for FlowClass {
    fn default() -> Self {
        Self {
            name: Arc::default(),
            level_name: Arc::default(),
            schema_uid: HeaderValue::from_static(""),
            level_uid: HeaderValue::from_static(""),
            rules: Arc::default(),
            distinguisher: Distinguisher::None,
            level: None,
            counts: Arc::default(),
        }
    }
}

impl FlowClass {
    pub(super) fn matches(&self, request: &RequestDigest<'_>) -> bool {
        self.rules.iter().any(|rule| rule.matches(request))
    }

    /// Requests a seat. `work` is called only if the level is limited.
    pub(crate) fn request_seat(&self, request: &RequestDigest<'_>, work: impl FnOnce() -> WorkEstimate) -> SeatRequest {
        let Some(level) = &self.level else {
            self.counts.exempt.fetch_add(1, Relaxed);
            self.counts.dispatched.fetch_add(1, Relaxed);
            return SeatRequest::Seated(Seat(SeatState::Exempt(self.counts.clone())));
        };

        let flow = match (self.distinguisher, request.target) {
            (Distinguisher::User, _) => request.user.name.as_str(),
            (Distinguisher::Namespace, RequestTarget::Resource { namespace, .. }) => namespace,
            _ => "",
        };

        // The hash is the same on all masters and across restarts, so that debug tables can be compared.
        let mut hash = DefaultHasher::new();
        hash.write(self.name.as_bytes());
        hash.write_u8(0xff);
        hash.write(flow.as_bytes());

        let work = work();
        let hash = hash.finish();
        let lists = level.lists.as_ref().filter(|_| work.seats > 1);
        let list = lists.map(|_| PendingList { schema: self.name.clone(), hash, flow: flow.to_owned(), work });
        let arrived = match lists {
            Some(lists) => lists.arrive(&self.name, (hash, flow), WorkEstimate::ONE),
            None => level.arrive(&self.name, (hash, flow), work),
        };

        match arrived {
            Ok((permit, None)) if list.is_none() => {
                self.counts.dispatched.fetch_add(1, Relaxed);
                SeatRequest::Seated(Seat(SeatState::Limited { _permit: permit, list_permit: None }))
            }
            Ok((permit, dispatched)) => SeatRequest::Queued(Box::new(QueuedRequest {
                permit: Some(permit),
                dispatched,
                list,
                queued_at: Instant::now(),
                level: level.clone(),
                counts: self.counts.clone(),
            })),
            Err(Rejection(reason, seconds)) => {
                self.counts.record_rejection(reason);
                SeatRequest::Rejected(seconds)
            }
        }
    }

    /// Adds the schema and level to a response, by UID because their names may be confidential.
    pub(crate) fn add_headers<B>(&self, mut response: Response<B>) -> Response<B> {
        response.headers_mut().insert(FLOW_SCHEMA_UID_HEADER, self.schema_uid.clone());
        response.headers_mut().insert(PRIORITY_LEVEL_UID_HEADER, self.level_uid.clone());
        response
    }
}
