//! A pipelined [`Transport`] over any authenticated byte stream. A frame is a length, a request ID and a message.

use crate::host::Host;
use crate::protocol::{Access, Lane, Transport};
use crate::types::Node;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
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

/// A connection is replaced if a caller gives up, and nothing at all has arrived for this long since the first such call.
/// TCP would take minutes to notice that the peer has lost power. One call need not wait that long: a lease's renewal
/// gives up on a peer as soon as another has responded.
const SILENCE: Duration = Duration::from_secs(1);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

#[async_trait::async_trait]
pub trait Connector: Send + Sync + 'static {
    /// Opens a stream whose other end has proved to be the node of this name, and is passed to [`serve`] there.
    async fn connect(&self, node: &Node) -> io::Result<Box<dyn ByteStream>>;
}

/// Answers a peer's requests until the stream ends.
pub async fn serve(host: &Host, stream: impl ByteStream, access: &Access) -> io::Result<()> {
    answer_requests(host, Box::new(stream), access).await
}

/// Boxed and not generic, so that it is compiled and optimized with this crate.
fn answer_requests<'a>(
    host: &'a Host,
    stream: Box<dyn ByteStream>,
    access: &'a Access,
) -> BoxFuture<'a, io::Result<()>> {
    let (responses, requests) = Framed::new(stream, Frames::new()).split();
    let handled = requests.map_ok(move |(id, request)| async move { Ok((id, host.handle(request, access).await)) });

    Box::pin(handled.try_buffer_unordered(CONCURRENT_REQUESTS).forward(responses))
}

/// Keeps one connection per node and lane, for all volumes.
pub struct StreamTransport {
    connector: Arc<dyn Connector>,
    connections: Mutex<BTreeMap<(String, Lane), Connection>>,
}

impl StreamTransport {
    pub fn new(connector: impl Connector) -> Self {
        Self { connector: Arc::new(connector), connections: Mutex::default() }
    }

    fn connection(&self, to: &Node, lane: Lane) -> Connection {
        let start = || Connection::start(self.connector.clone(), to.clone());
        let mut connections = self.connections.lock();

        let connection = connections.entry((to.name.clone(), lane)).or_insert_with(start);
        if connection.calls.closed.is_cancelled() {
            *connection = start();
        }
        connection.clone()
    }
}

#[async_trait::async_trait]
impl Transport for StreamTransport {
    async fn call(&self, to: &Node, lane: Lane, request: Bytes) -> io::Result<Bytes> {
        self.connection(to, lane).call(request).await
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
    connected_at: Option<Instant>,
    /// When the first call began that was given up since the last response.
    silent_since: Option<Instant>,
    /// Why the connection has ended.
    failure: Option<String>,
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

        let Some(connected_at) = state.connected_at.filter(|_| state.responses == self.responses_before) else {
            return;
        };
        if state.silent_since.get_or_insert(self.started.max(connected_at)).elapsed() >= SILENCE {
            self.calls.closed.cancel();
        }
    }
}

impl Calls {
    /// Connects, and then passes requests and responses until the connection ends.
    async fn run(
        &self,
        connector: &dyn Connector,
        node: &Node,
        mut queue: mpsc::Receiver<(u64, Bytes)>,
    ) -> io::Result<()> {
        let stream = rt::timeout(CONNECT_TIMEOUT, connector.connect(node)).await.map_err(io::Error::other)??;
        self.state.lock().connected_at = Some(Instant::now());

        let (sink, responses) = Framed::new(stream, Frames::new()).split();
        let send = futures::stream::poll_fn(|cx| queue.poll_recv(cx)).map(Ok).forward(sink);
        let receive = responses.try_for_each(|(id, response)| {
            let mut state = self.state.lock();
            state.responses += 1;
            state.silent_since = None;
            if let Some(caller) = state.waiting.remove(&id) {
                let _ = caller.send(response);
            }
            std::future::ready(Ok(()))
        });

        tokio::select! {
            biased;
            () = self.closed.cancelled() => Err(io::Error::new(io::ErrorKind::TimedOut, "the node is silent")),
            ended = receive => ended,
            ended = send => ended,
        }
    }
}

impl Connection {
    /// It connects on a task of its own. A caller that gives up early would otherwise abort every handshake.
    fn start(connector: Arc<dyn Connector>, node: Node) -> Self {
        let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
        let calls = Arc::<Calls>::default();
        let connection = Self { requests, calls: calls.clone() };

        rt::spawn(async move {
            if let Err(error) = calls.run(&*connector, &node, queue).await {
                tracing::debug!(%error, node = node.name, "a connection to another node's volumes failed");
                calls.state.lock().failure = Some(error.to_string());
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
        tokio::select! {
            biased;
            Some(response) = exchange => Ok(response),
            () = self.calls.closed.cancelled() => {
                let failure = self.calls.state.lock().failure.clone();
                let reason = failure.unwrap_or_else(|| "the connection was closed".into());
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason))
            }
        }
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
