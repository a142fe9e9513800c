//! Bounds the memory that the requests of one connection hold while they wait for their responses.
//!
//! HTTP/2 lets a client open a thousand requests, each with large headers and a window of unread body. Windows alone cannot
//! bound that: once the connection's is full, a request that is queued, or proxied to a slow pod, would hold up all others.
//! So each request is counted at the most that it can hold, and one that does not fit is refused.

use crate::fairness::too_many_requests;
use http::Request;
use hyper::body::Body;
use raftsman_apimachinery::status::Status;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Unread bytes of one request body, as upstream.
pub(super) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Enough for a thousand requests of 32 KiB, or 127 large uploads.
const MAX_BYTES: u32 = 32 << 20;
/// More than the admitted requests can fill.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 2 * MAX_BYTES;
/// What HTTP/2 counts for a field, besides its text.
const FIELD_OVERHEAD_BYTES: usize = 32;

pub(super) struct ConnectionMemory(Arc<Semaphore>);

impl Default for ConnectionMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_BYTES as usize)))
    }
}

impl ConnectionMemory {
    /// # Errors
    /// 429 if the connection's other requests leave no room.
    pub(super) fn reserve(&self, request: &Request<impl Body>) -> Result<OwnedSemaphorePermit, Status> {
        let bytes = u32::try_from(held_bytes(request)).unwrap_or(MAX_BYTES);

        self.0.clone().try_acquire_many_owned(bytes).map_err(|_| {
            let message = format!(
                "the open requests of this connection hold {} MiB of headers and bodies; send fewer at a time",
                MAX_BYTES >> 20
            );
            Status { message, ..too_many_requests(1) }
        })
    }
}

/// The request's head, and as much of its body as can arrive before anything reads it.
pub(super) fn held_bytes(request: &Request<impl Body>) -> usize {
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let fields = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + FIELD_OVERHEAD_BYTES);

    let body = request.body();
    let announced = if body.is_end_stream() { Some(0) } else { body.size_hint().upper() };
    let unread = announced.unwrap_or(u64::MAX).min(STREAM_WINDOW_BYTES.into());

    target + fields.sum::<usize>() + unread as usize
}
