//! The client of one watcher, which sees what kube's watcher hides from its caller: bookmarks and the ends of watches.
//!
//! Without it, a stalled watch would look like a quiet one, and the watcher would reconnect without a delay to a master
//! that has no quorum and so ends every watch at once.

use crate::watch::reflector::RETRY_DELAY;
use crate::watch::stall::StallDetector;
use http::Request;
use http_body_util::BodyExt as _;
use kube::Client;
use kube::client::Body;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::Instant;

/// `watch_ended` is notified before each watch but the first.
pub fn wrap(client: Client, stall: Arc<StallDetector>, watch_ended: Arc<Notify>) -> Client {
    let mut last_watch: Option<Instant> = None;

    let service = tower::service_fn(move |request: Request<Body>| {
        let is_watch = request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "watch=true"));

        let mut start = Instant::now();
        if is_watch {
            if let Some(last) = last_watch {
                watch_ended.notify_one();
                start = start.max(last + RETRY_DELAY);
            }
            last_watch = Some(start);
        }

        let client = client.clone();
        let stall = stall.clone();
        async move {
            tokio::time::sleep_until(start).await;
            let response = client.send(request).await?;

            let observe = move |frame: hyper::body::Frame<bytes::Bytes>| {
                if is_watch && frame.data_ref().is_some_and(|data| has_bookmark(data)) {
                    stall.record_progress();
                }
                frame
            };
            Ok::<_, kube::Error>(response.map(|body| body.map_frame(observe)))
        }
    });

    Client::new(service, "default")
}

fn has_bookmark(events: &[u8]) -> bool {
    memchr::memmem::find(events, br#""BOOKMARK""#).is_some()
}
