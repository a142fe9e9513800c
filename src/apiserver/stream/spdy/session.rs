//! The streams of one connection.

use super::frame::{self, Frame};
use super::headers::Reader;
use bytes::Bytes;
use std::collections::HashMap;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

/// Pieces that a stream holds for who reads it. The protocol has no flow control as its clients speak it: a full stream holds up the
/// others.
const HELD: usize = 64;
/// Most streams at once.
const STREAMS_MOST: usize = 1000;

/// A stream that the client has opened.
pub(in super::super) struct Opened {
    /// What it says of it; names are lower-case.
    pub headers: HashMap<String, String>,
    /// What it sends; ends when it has sent all.
    pub input: mpsc::Receiver<Bytes>,
    /// What it gets.
    pub output: Output,
}

impl Opened {
    /// A header, or empty.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

/// The way to the client within a stream.
#[derive(Clone)]
pub(in super::super) struct Output {
    id: u32,
    frames: mpsc::Sender<Vec<u8>>,
}

impl Output {
    /// Sends data; `false`: the client is gone.
    pub async fn send(&self, data: &[u8]) -> bool {
        self.frames.send(frame::data(self.id, data, false)).await.is_ok()
    }

    /// Says that there is no more.
    pub async fn close(&self) {
        let _ = self.frames.send(frame::data(self.id, &[], true)).await;
    }
}

/// Speaks SPDY over a connection, and gives the streams that the client opens. It lasts as long as somebody holds the streams or one of
/// their ends.
pub(in super::super) fn open(io: impl AsyncRead + AsyncWrite + Send + 'static) -> mpsc::Receiver<Opened> {
    let (mut from, mut to) = tokio::io::split(io);
    let (frames, mut outgoing) = mpsc::channel::<Vec<u8>>(HELD);
    let (opened, streams) = mpsc::channel(HELD);
    tokio::spawn(async move {
        while let Some(frame) = outgoing.recv().await {
            if to.write_all(&frame).await.is_err() || outgoing.is_empty() && to.flush().await.is_err() {
                return;
            }
        }
        let _ = to.shutdown().await;
    });
    tokio::spawn(async move {
        let (mut headers, mut inputs, mut first) = (Reader::new(), HashMap::<u32, mpsc::Sender<Bytes>>::new(), true);
        while let Ok(read) = frame::read(&mut from).await {
            let (ended, answer) = match read {
                Frame::Open { id, block, last } => {
                    let Ok(headers) = headers.read(&block) else { return };
                    if inputs.len() >= STREAMS_MOST {
                        return;
                    }
                    let (input, received) = mpsc::channel(HELD);
                    inputs.insert(id, input);
                    let output = Output { id, frames: frames.clone() };
                    let answer = frame::reply(id, std::mem::take(&mut first));
                    if frames.send(answer).await.is_err()
                        || opened.send(Opened { headers, input: received, output }).await.is_err()
                    {
                        return;
                    }
                    (last.then_some(id), None)
                }
                Frame::Data { id, data, last } => {
                    if let Some(input) = inputs.get(&id).filter(|_| !data.is_empty()) {
                        // Nobody reads it any more: it goes nowhere.
                        let _ = input.send(data.into()).await;
                    }
                    (last.then_some(id), None)
                }
                Frame::Reset { id } => (Some(id), None),
                Frame::Ping { id } => (None, Some(frame::pong(id))),
                Frame::GoAway => return,
                Frame::Other => (None, None),
            };
            if let Some(id) = ended {
                inputs.remove(&id);
            }
            if let Some(answer) = answer {
                // A client that has left may still have input to be read.
                let _ = frames.send(answer).await;
            }
        }
    });
    streams
}
