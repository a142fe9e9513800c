//! Drains the bodies of requests that are rejected unread. A client that is still sending gets the response only if it
//! can finish; otherwise its stream (HTTP/2) or connection (HTTP/1) would be reset.

use bytes::Bytes;
use http::{HeaderMap, header::EXPECT};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body, Frame, SizeHint};
use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;

/// The most that is read and discarded. Larger than the request body limit.
const MAX_DRAIN_BYTES: usize = 8 * 1024 * 1024;
/// A client that takes longer than this to finish is cut off.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A request body that is handed to its [`Drainer`] when dropped before its end.
pub(super) struct DrainOnDrop<B> {
    body: Option<Pin<Box<B>>>,
    sender: Option<oneshot::Sender<Pin<Box<B>>>>,
}

/// Receives the unread remainder of a body.
pub(super) struct Drainer<B> {
    receiver: oneshot::Receiver<Pin<Box<B>>>,
    should_drain: bool,
}

/// Wraps a request body so that its unread remainder can be drained.
pub(super) fn drain_on_drop<B: Body>(headers: &HeaderMap, body: B) -> (DrainOnDrop<B>, Drainer<B>) {
    let (sender, receiver) = oneshot::channel();
    // A client that waits for `100 Continue` gets the response without sending the body.
    let should_drain = !headers.contains_key(EXPECT);
    (DrainOnDrop { body: Some(Box::pin(body)), sender: Some(sender) }, Drainer { receiver, should_drain })
}

impl<B> Drainer<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    /// Reads and discards the unread remainder. Call once the response is ready.
    pub(super) async fn drain(mut self) {
        if let Ok(body) = self.receiver.try_recv()
            && self.should_drain
        {
            let mut body = std::pin::pin!(Limited::new(body, MAX_DRAIN_BYTES));
            let read = async { while let Some(Ok(_)) = body.frame().await {} };
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, read).await;
        }
    }
}

impl<B: Body> Body for DrainOnDrop<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let polled = body.as_mut().poll_frame(context);
        if matches!(polled, Poll::Ready(None)) {
            self.body = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(|body| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(|body| body.size_hint()).unwrap_or_default()
    }
}

impl<B> Drop for DrainOnDrop<B> {
    fn drop(&mut self) {
        if let (Some(body), Some(sender)) = (self.body.take(), self.sender.take()) {
            // The receiver is gone if the request was cancelled.
            let _ = sender.send(body);
        }
    }
}
