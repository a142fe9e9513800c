//! Keeps the heartbeat stream to a member open, so that a heartbeat costs one frame in each direction instead of a new
//! gRPC call.
//!
//! The leader's lease is safe only if each response is matched to its own request. So a stream has at most one
//! outstanding request, and is reused only after the response was read. Cancelling a request drops the stream, so a late
//! response cannot be matched to a later request.

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use raftsman_proto::v1::RaftMessage;
use tokio::sync::mpsc;
use tonic::Status;

/// The reusable stream to one member; `R` is its response half.
pub(super) struct HeartbeatStream<R> {
    idle: Mutex<Option<(mpsc::Sender<RaftMessage>, R)>>,
}

impl<R: Stream<Item = Result<RaftMessage, Status>> + Unpin> HeartbeatStream<R> {
    pub(super) fn new() -> Self {
        Self { idle: Mutex::new(None) }
    }

    /// Sends a request on the idle stream. Returns `None` if there is no idle stream or the request fails, for example
    /// because the member has restarted since the stream was last used.
    pub(super) async fn reuse(&self, request: RaftMessage) -> Option<RaftMessage> {
        let (requests, responses) = self.idle.lock().take()?;
        requests.try_send(request).ok()?;
        self.receive(requests, responses).await.ok()
    }

    /// Reads the response to a stream's outstanding request, then keeps the stream for reuse.
    #[allow(clippy::result_large_err)]
    pub(super) async fn receive(
        &self,
        requests: mpsc::Sender<RaftMessage>,
        mut responses: R,
    ) -> Result<RaftMessage, Status> {
        let Some(response) = responses.next().await.transpose()? else {
            return Err(Status::unavailable("the peer closed the heartbeat stream"));
        };
        *self.idle.lock() = Some((requests, responses));
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::FutureExt;
    use tokio_stream::wrappers::ReceiverStream;

    type Response = Result<RaftMessage, Status>;
    type Fake = HeartbeatStream<ReceiverStream<Response>>;

    fn message(text: &'static str) -> RaftMessage {
        RaftMessage { payload: Bytes::from_static(text.as_bytes()) }
    }

    /// An idle stream, and the member's ends of it.
    fn opened() -> (Fake, mpsc::Receiver<RaftMessage>, mpsc::Sender<Response>) {
        let (requests, received) = mpsc::channel(1);
        let (respond, responses) = mpsc::channel::<Response>(1);
        let stream = Fake::new();
        respond.try_send(Ok(message("first"))).unwrap();
        let first = stream.receive(requests, ReceiverStream::new(responses)).now_or_never();
        assert_eq!(first.unwrap().unwrap(), message("first"));
        (stream, received, respond)
    }

    #[test]
    fn heartbeats_share_one_stream() {
        let (stream, mut received, respond) = opened();
        for text in ["second", "third"] {
            respond.try_send(Ok(message(text))).unwrap();
            assert_eq!(stream.reuse(message("request")).now_or_never(), Some(Some(message(text))));
            assert_eq!(received.try_recv().unwrap(), message("request"));
        }
    }

    #[test]
    fn late_response_is_never_returned_for_a_later_request() {
        let (stream, _received, respond) = opened();
        assert_eq!(stream.reuse(message("abandoned")).now_or_never(), None);
        assert!(respond.is_closed());
        assert_eq!(stream.reuse(message("next")).now_or_never(), Some(None));
    }

    #[test]
    fn failed_stream_is_dropped() {
        let (stream, _received, respond) = opened();
        respond.try_send(Err(Status::unavailable("stopping"))).unwrap();
        assert_eq!(stream.reuse(message("request")).now_or_never(), Some(None));
        assert!(respond.is_closed());
    }
}
