//! The messages to one node, in chunks that keep its stream's encoding buffer small.
//!
//! tonic encodes all ready messages into one buffer, and a stream keeps that buffer at its largest size: 64 KiB after a
//! first sync. It sends the buffer as soon as no message is ready.

use futures::Stream;
use raftsman_proto::v1::MasterMessage;
use raftsman_proto::v1::master_message::Message;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::mpsc;
use tonic::Status;

const CHUNK_BYTES: usize = 8 << 10;
/// Assumed for a message's other fields.
const OVERHEAD_BYTES: usize = 64;

pub struct Outbound {
    receiver: mpsc::Receiver<Result<MasterMessage, Status>>,
    chunk_bytes: usize,
}

impl Outbound {
    pub(crate) fn new(receiver: mpsc::Receiver<Result<MasterMessage, Status>>) -> Self {
        Self { receiver, chunk_bytes: 0 }
    }
}

fn payload_bytes(message: &MasterMessage) -> usize {
    match &message.message {
        Some(Message::Put(put)) => put.json.len(),
        Some(Message::Batch(batch)) => batch.lz4.len(),
        _ => 0,
    }
}

impl Stream for Outbound {
    type Item = Result<MasterMessage, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.chunk_bytes >= CHUNK_BYTES {
            self.chunk_bytes = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let next = self.receiver.poll_recv(cx);
        self.chunk_bytes = match &next {
            Poll::Ready(Some(Ok(message))) => self.chunk_bytes + OVERHEAD_BYTES + payload_bytes(message),
            _ => 0,
        };
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt as _;
    use raftsman_proto::v1::Put;

    #[tokio::test]
    async fn ready_messages_are_split_into_chunks() {
        let (out, receiver) = mpsc::channel(8);
        for _ in 0..5 {
            let put = Put { json: vec![0_u8; CHUNK_BYTES / 2].into(), ..Put::default() };
            out.try_send(Ok(MasterMessage { message: Some(Message::Put(put)) })).unwrap();
        }
        drop(out);
        let chunks: Vec<usize> = Outbound::new(receiver).ready_chunks(8).map(|chunk| chunk.len()).collect().await;
        assert_eq!(chunks, [2, 2, 1]);
    }
}
