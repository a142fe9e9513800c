//! A SPDY session: the streams of one connection.

use super::frame::{self, Frame};
use super::headers::HeaderDecoder;
use crate::shares;
use bytes::Bytes;
use raftsman_util::task;
use std::collections::HashMap;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

/// Chunks buffered per stream. Kubernetes clients do not use SPDY flow control, so a full stream blocks the others.
const QUEUE_CAPACITY: usize = 64;
const MAX_STREAMS: usize = 1000;

/// A stream that the client has opened.
pub(in super::super) struct SpdyStream {
    /// The stream's headers, with lowercase names.
    pub headers: HashMap<String, String>,
    /// Data from the client; closes when the client ends the stream.
    pub input: mpsc::Receiver<Bytes>,
    /// Data to the client.
    pub output: StreamWriter,
}

impl SpdyStream {
    /// A header, or empty.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

/// The client-bound half of a stream.
#[derive(Clone)]
pub(in super::super) struct StreamWriter {
    id: u32,
    frames: mpsc::Sender<Vec<u8>>,
}

impl StreamWriter {
    /// Sends data. Returns `false` if the client has disconnected.
    pub async fn send(&self, data: &[u8]) -> bool {
        self.frames.send(frame::data(self.id, data)).await.is_ok()
    }

    /// Ends the stream with a FIN frame.
    pub async fn close(&self) {
        let _ = self.frames.send(frame::fin(self.id)).await;
    }
}

/// Serves SPDY on a connection and yields the streams that the client opens. The session lasts as long as the receiver
/// or any half of a stream is held.
pub(in super::super) fn open(io: impl AsyncRead + AsyncWrite + Send + 'static) -> mpsc::Receiver<SpdyStream> {
    let (mut from, mut to) = tokio::io::split(io);
    let (frames, mut outgoing) = mpsc::channel::<Vec<u8>>(QUEUE_CAPACITY);
    let (opened, streams) = mpsc::channel(QUEUE_CAPACITY);

    task::spawn(async move {
        while let Some(frame) = outgoing.recv().await {
            if to.write_all(&frame).await.is_err() || outgoing.is_empty() && to.flush().await.is_err() {
                return;
            }
        }
        let _ = to.shutdown().await;
    });

    let permit = shares::current();
    task::spawn(async move {
        let mut headers = HeaderDecoder::new();
        let mut inputs = HashMap::<u32, mpsc::Sender<Bytes>>::new();
        let mut first = true;
        while let Ok(read) = frame::read(&mut from).await {
            let (ended, reply) = match read {
                Frame::Open { id, block, fin } => {
                    let Ok(headers) = headers.read(&block) else { return };
                    if inputs.len() >= MAX_STREAMS {
                        return;
                    }

                    let (input, received) = mpsc::channel(QUEUE_CAPACITY);
                    inputs.insert(id, input);
                    let output = StreamWriter { id, frames: frames.clone() };

                    let reply = frame::reply(id, std::mem::take(&mut first));
                    if frames.send(reply).await.is_err()
                        || opened.send(SpdyStream { headers, input: received, output }).await.is_err()
                    {
                        return;
                    }
                    (fin.then_some(id), None)
                }
                Frame::Data { id, data, fin } => {
                    if let Some(input) = inputs.get(&id).filter(|_| !data.is_empty()) {
                        let mut data = Bytes::from(data);
                        if let Some(permit) = &permit {
                            let Some(reservation) = permit.reserve_when_free(data.len()).await else { return };
                            data = reservation.attach(data);
                        }

                        // Data for a dropped stream is discarded.
                        let _ = input.send(data).await;
                    }
                    (fin.then_some(id), None)
                }
                Frame::Reset { id } => (Some(id), None),
                Frame::Ping { id } => (None, Some(frame::pong(id))),
                Frame::GoAway => return,
                Frame::Other => (None, None),
            };

            if let Some(id) = ended {
                inputs.remove(&id);
            }
            if let Some(reply) = reply {
                // Ignore failure: a client that has disconnected may still have unread input.
                let _ = frames.send(reply).await;
            }
        }
    });

    streams
}
