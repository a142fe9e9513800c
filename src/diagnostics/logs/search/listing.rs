//! The first phase of a search, in which a host lists the streams that it holds.

use super::host::Messages;
use super::merge::no_response;
use super::names::WorkloadName;
use super::query::{Query, StreamFilter};
use futures::StreamExt as _;
use prost::Message as _;
use raftsman_proto::v1::{ListLogStreamsRequest, ListedLogStream, LogStreamListing};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// For the listings of all hosts together.
const MAX_LISTING_BYTES: usize = 32 << 20;

/// May select more than `filter`, which the master applies again.
pub(super) fn listing_request(query: &Query, filter: &StreamFilter) -> ListLogStreamsRequest {
    let workload = filter.workload.as_ref().and_then(WorkloadName::for_listing);
    ListLogStreamsRequest { query: Query { workload, ..query.clone() }.encode() }
}

/// `bytes` counts the listings of all hosts.
pub(super) async fn first_listing(
    messages: &mut Messages<LogStreamListing>,
    limit: Duration,
    bytes: &AtomicUsize,
) -> Result<Vec<ListedLogStream>, Status> {
    let mut streams = Vec::new();
    let deadline = Instant::now() + limit;
    while let Some(message) = timeout_at(deadline, messages.next()).await.map_err(|_| no_response(limit))? {
        let message = message?;
        let length = message.encoded_len();
        if length > 0 && bytes.fetch_add(length, Ordering::Relaxed) + length > MAX_LISTING_BYTES {
            return Err(Status::resource_exhausted(
                "too many containers are selected; narrow the pods or the time range",
            ));
        }

        streams.extend(message.streams);
        if !message.more {
            break;
        }
    }

    Ok(streams)
}
