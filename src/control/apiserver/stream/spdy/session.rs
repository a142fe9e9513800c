//! A SPDY session: the streams of one connection.

use super::frame::{self, Frame, FrameReader};
use super::headers::HeaderDecoder;
use crate::shares::{self, Permit};
use crate::stream::{HEARTBEAT_INTERVAL, InputError};
use bytes::Bytes;
use raftsman_util::task;
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Chunks buffered per stream. Kubernetes clients do not use SPDY flow control, so a full stream blocks the others.
const QUEUE_CAPACITY: usize = 64;
/// Streams on which the client can still send. In a port-forward, each is a connection to the node.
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
    reset: Arc<CancellationToken>,
}

impl StreamWriter {
    /// Sends data. Returns `false` if the client has disconnected or reset the stream.
    pub async fn send(&self, data: &[u8]) -> bool {
        !self.reset.is_cancelled() && self.frames.send(frame::data(self.id, data)).await.is_ok()
    }

    /// Ends the stream with a FIN frame.
    pub async fn close(&self) {
        let _ = self.frames.send(frame::fin(self.id)).await;
    }

    /// Waits until the client has disconnected or reset the stream.
    pub async fn closed(&self) {
        self.reset.run_until_cancelled(self.frames.closed()).await;
    }
}

/// A client's connection. It lasts until the client disconnects and no half of a stream is held.
pub(in super::super) struct SpdyConnection {
    streams: mpsc::Receiver<SpdyStream>,
    failure: Failure,
}

/// Why the server has stopped reading from a client. It is set before the input of any stream ends for that reason.
#[derive(Clone, Default)]
pub(in super::super) struct Failure(Arc<OnceLock<InputError>>);

impl Failure {
    pub fn check(&self) -> Result<(), InputError> {
        self.0.get().cloned().map_or(Ok(()), Err)
    }
}

impl SpdyConnection {
    /// The next stream that the client opens; `None` once nothing more is read from it.
    pub async fn accept(&mut self) -> Option<SpdyStream> {
        self.streams.recv().await
    }

    pub fn failure(&self) -> Failure {
        self.failure.clone()
    }
}

/// Serves SPDY on a connection.
pub(in super::super) fn open(io: impl AsyncRead + AsyncWrite + Send + 'static) -> SpdyConnection {
    let (mut from, to) = tokio::io::split(io);
    let (frames, outgoing) = mpsc::channel(QUEUE_CAPACITY);
    let (opened, streams) = mpsc::channel(QUEUE_CAPACITY);
    let connection = SpdyConnection { streams, failure: Failure::default() };

    // Either task can outlast the session for as long as the client likes.
    task::spawn(shares::counted(write_frames(to, outgoing)));

    let failure = connection.failure();
    let mut demultiplexer = Demultiplexer {
        frames,
        opened,
        permit: shares::current(),
        headers: HeaderDecoder::new(),
        has_replied: false,
        inputs: HashMap::new(),
        resets: HashMap::new(),
    };
    task::spawn(shares::counted(async move {
        let Err(error) = demultiplexer.run(&mut from).await else { return };

        let _ = failure.0.set(error);
        drop(demultiplexer);

        // The client may read the report of the error only once it has finished writing.
        let _ = tokio::io::copy(&mut from, &mut tokio::io::sink()).await;
    }));

    connection
}

async fn write_frames(mut to: impl AsyncWrite + Unpin, mut outgoing: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    while let Some(frame) =
        timeout(HEARTBEAT_INTERVAL, outgoing.recv()).await.unwrap_or_else(|_| Some(frame::heartbeat()))
    {
        to.write_all(&frame).await?;
        if outgoing.is_empty() {
            to.flush().await?;
        }
    }

    to.shutdown().await
}

/// Passes the client's frames to their streams.
struct Demultiplexer {
    frames: mpsc::Sender<Vec<u8>>,
    opened: mpsc::Sender<SpdyStream>,
    permit: Option<Arc<Permit>>,
    headers: HeaderDecoder,
    has_replied: bool,
    inputs: HashMap<u32, mpsc::Sender<Bytes>>,
    /// Apart from `inputs`, because a client can reset a stream on which it has finished sending.
    resets: HashMap<u32, Weak<CancellationToken>>,
}

impl Demultiplexer {
    /// Returns `Ok` when the client disconnects.
    async fn run(&mut self, from: &mut (impl AsyncRead + Unpin)) -> Result<(), InputError> {
        let mut reader = FrameReader::default();

        loop {
            let frame = match reader.read(from).await {
                Ok(frame) => frame,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(invalid(&error)),
                Err(_) => return Ok(()),
            };

            let ended = match frame {
                Frame::Open { id, block, fin } => {
                    let stream = self.open_stream(id, &block).await?;
                    if self.opened.send(stream).await.is_err() {
                        return Ok(());
                    }
                    fin.then_some(id)
                }
                Frame::Data { id, data, fin } => {
                    self.deliver(id, data.into()).await?;
                    fin.then_some(id)
                }
                Frame::Reset { id } => {
                    if let Some(reset) = self.resets.get(&id).and_then(Weak::upgrade) {
                        reset.cancel();
                    }
                    Some(id)
                }
                Frame::Ping { id } => {
                    // Waiting for room would hold up the input of a client that is not reading its output.
                    let _ = self.frames.try_send(frame::pong(id));
                    None
                }
                Frame::GoAway => return Ok(()),
                Frame::Other => None,
            };

            if let Some(id) = ended {
                self.inputs.remove(&id);
            }
        }
    }

    async fn open_stream(&mut self, id: u32, block: &[u8]) -> Result<SpdyStream, InputError> {
        let headers = self.headers.read(block).map_err(|error| invalid(&error))?;

        self.inputs.retain(|_, input| !input.is_closed());
        self.resets.retain(|_, reset| reset.strong_count() > 0);
        if self.inputs.len() >= MAX_STREAMS {
            return Err(InputError::Invalid(format!("more than {MAX_STREAMS} streams are open in one session")));
        }

        let (sender, input) = mpsc::channel(QUEUE_CAPACITY);
        let output = StreamWriter { id, frames: self.frames.clone(), reset: Arc::default() };
        self.inputs.insert(id, sender);
        self.resets.insert(id, Arc::downgrade(&output.reset));

        let is_first = !std::mem::replace(&mut self.has_replied, true);
        // Ignore failure: a client that has disconnected may still have unread input.
        let _ = self.frames.send(frame::reply(id, is_first)).await;

        Ok(SpdyStream { headers, input, output })
    }

    async fn deliver(&mut self, id: u32, mut data: Bytes) -> Result<(), InputError> {
        let Some(input) = self.inputs.get(&id).filter(|_| !data.is_empty()) else { return Ok(()) };

        if let Some(permit) = &self.permit {
            data = permit.reserve_when_free(data.len()).await.ok_or(InputError::ShareExhausted)?.attach(data);
        }

        // Data for a stream that has ended is discarded.
        let _ = input.send(data).await;
        Ok(())
    }
}

fn invalid(error: &io::Error) -> InputError {
    InputError::Invalid(error.to_string())
}
