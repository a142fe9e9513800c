//! Encodes the results of a search as NDJSON.

use super::api::{Frame, Line, Stream, encode_text, format_time, stream_name};
use super::lines::channel;
use super::merge::Found;
use crate::line::Level;
use crate::model::StreamId;
use bytes::Bytes;
use std::collections::HashSet;
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 64 << 10;

pub(super) struct Output {
    sender: mpsc::Sender<Bytes>,
    buffer: Vec<u8>,
    announced: HashSet<StreamId>,
}

impl Output {
    pub(super) fn new(sender: mpsc::Sender<Bytes>) -> Self {
        Self { sender, buffer: Vec::new(), announced: HashSet::new() }
    }

    pub(super) fn push(&mut self, frame: &Frame) {
        // Neither a frame nor a vector can fail.
        if serde_json::to_writer(&mut self.buffer, frame).is_ok() {
            self.buffer.push(b'\n');
        }
    }

    pub(super) async fn send_lines(&mut self, lines: Vec<Found>) {
        for Found { info, line, .. } in lines {
            if self.announced.insert(info.id.clone()) {
                self.push(&Frame::Stream(Stream::from(&*info)));
            }

            let (text, base64) = encode_text(&line.text);
            self.push(&Frame::Line(Line {
                stream: stream_name(&info.id),
                offset: line.offset,
                time: format_time(line.time),
                channel: channel(line.stderr),
                level: Level::of(&line.text, channel(line.stderr)),
                text,
                base64,
                context: line.context,
                partial: line.partial,
            }));

            if self.buffer.len() >= CHUNK_BYTES {
                self.flush().await;
            }
        }

        self.flush().await;
    }

    /// Waits for a slow client. A client that disconnects cancels the search, so that is no error here.
    pub(super) async fn flush(&mut self) {
        if !self.buffer.is_empty() {
            let _ = self.sender.send(std::mem::take(&mut self.buffer).into()).await;
        }
    }
}
