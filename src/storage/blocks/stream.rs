//! A pipelined [`Transport`] over any authenticated byte stream. A frame is a length, a request ID and a message.

use crate::host::Host;
use crate::protocol::{Access, Lane, Transport};
use crate::types::Node;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use raftsman_raft::rt::{self, Instant};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio_util::codec::{Decoder, Encoder, Framed, LengthDelimitedCodec};
use tokio_util::sync::CancellationToken;

const MAX_FRAME_BYTES: usize = 8 << 20;

/// Requests that wait for the socket. Further callers wait for room.
const QUEUED_REQUESTS: usize = 16;

/// Requests of one connection that are handled at a time. Each copy also limits its own, by size.
const CONCURRENT_REQUESTS: usize = 4096;

/// A connection is replaced if a caller gives up after this long, and nothing at all has arrived meanwhile. TCP would
/// take minutes to notice that the peer has lost power.
const SILENCE: Duration = Duration::from_secs(1);

pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

#[async_trait::async_trait]
pub trait Connector: Send + Sync + 'static {
    /// Opens a stream whose other end has proved to be the node of this name, and is passed to [`serve`] there.
    async fn connect(&self, node: &Node) -> io::Result<Box<dyn ByteStream>>;
}

/// Answers a peer's requests until the stream ends.
pub async fn serve(host: &Host, stream: impl ByteStream, access: &Access) -> io::Result<()> {
    let (responses, requests) = Framed::new(stream, Frames::new()).split();
    let handled = requests.map_ok(|(id, request)| async move { Ok((id, host.handle(request, access).await)) });

    handled.try_buffer_unordered(CONCURRENT_REQUESTS).forward(responses).await
}

type Slot = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// Keeps one connection per node and lane, for all volumes.
pub struct StreamTransport {
    connector: Box<dyn Connector>,
    connections: Mutex<BTreeMap<(String, Lane), Slot>>,
}

impl StreamTransport {
    pub fn new(connector: impl Connector) -> Self {
        Self { connector: Box::new(connector), connections: Mutex::default() }
    }

    async fn connection(&self, to: &Node, lane: Lane) -> io::Result<Connection> {
        let slot = self.connections.lock().entry((to.name.clone(), lane)).or_default().clone();
        let mut slot = slot.lock().await;

        match &*slot {
            Some(connection) if !connection.calls.closed.is_cancelled() => Ok(connection.clone()),
            _ => Ok(slot.insert(Connection::start(self.connector.connect(to).await?)).clone()),
        }
    }
}

#[async_trait::async_trait]
impl Transport for StreamTransport {
    async fn call(&self, to: &Node, lane: Lane, request: Bytes) -> io::Result<Bytes> {
        self.connection(to, lane).await?.call(request).await
    }
}

#[derive(Clone)]
struct Connection {
    requests: mpsc::Sender<(u64, Bytes)>,
    calls: Arc<Calls>,
}

#[derive(Default)]
struct Calls {
    state: Mutex<CallState>,
    closed: CancellationToken,
}

#[derive(Default)]
struct CallState {
    waiting: BTreeMap<u64, oneshot::Sender<Bytes>>,
    last_id: u64,
    responses: u64,
}

/// Removes a call when its caller returns or gives up.
struct CallGuard<'a> {
    calls: &'a Calls,
    id: u64,
    started: Instant,
    responses_before: u64,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.calls.state.lock();
        state.waiting.remove(&self.id);
        if state.responses == self.responses_before && self.started.elapsed() >= SILENCE {
            self.calls.closed.cancel();
        }
    }
}

impl Connection {
    fn start(stream: Box<dyn ByteStream>) -> Self {
        let (requests, mut queue) = mpsc::channel(QUEUED_REQUESTS);
        let calls = Arc::<Calls>::default();
        let connection = Self { requests, calls: calls.clone() };

        rt::spawn(async move {
            let (sink, responses) = Framed::new(stream, Frames::new()).split();
            let send = futures::stream::poll_fn(|cx| queue.poll_recv(cx)).map(Ok).forward(sink);
            let receive = responses.try_for_each(|(id, response)| {
                let mut state = calls.state.lock();
                state.responses += 1;
                if let Some(caller) = state.waiting.remove(&id) {
                    let _ = caller.send(response);
                }
                std::future::ready(Ok(()))
            });

            let ended = tokio::select! {
                biased;
                () = calls.closed.cancelled() => Ok(()),
                ended = receive => ended,
                ended = send => ended,
            };
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection to another node's volumes failed");
            }
            calls.closed.cancel();
        });

        connection
    }

    async fn call(&self, request: Bytes) -> io::Result<Bytes> {
        let (responder, response) = oneshot::channel();
        let guard = {
            let mut state = self.calls.state.lock();
            state.last_id += 1;
            let id = state.last_id;
            state.waiting.insert(id, responder);
            CallGuard { calls: &self.calls, id, started: Instant::now(), responses_before: state.responses }
        };

        let exchange = async {
            self.requests.send((guard.id, request)).await.ok()?;
            response.await.ok()
        };
        let response = tokio::select! {
            biased;
            response = exchange => response,
            () = self.calls.closed.cancelled() => None,
        };

        response.ok_or_else(|| io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was closed"))
    }
}

struct Frames(LengthDelimitedCodec);

impl Frames {
    fn new() -> Self {
        Self(LengthDelimitedCodec::builder().max_frame_length(MAX_FRAME_BYTES).new_codec())
    }
}

impl Decoder for Frames {
    type Item = (u64, Bytes);
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<Self::Item>> {
        let Some(mut frame) = self.0.decode(buffer)? else { return Ok(None) };
        let id = frame.try_get_u64()?;
        Ok(Some((id, frame.freeze())))
    }
}

impl Encoder<(u64, Bytes)> for Frames {
    type Error = io::Error;

    fn encode(&mut self, (id, message): (u64, Bytes), buffer: &mut BytesMut) -> io::Result<()> {
        buffer.put_u32(u32::try_from(size_of::<u64>() + message.len()).map_err(io::Error::other)?);
        buffer.put_u64(id);
        buffer.put_slice(&message);
        Ok(())
    }
}
