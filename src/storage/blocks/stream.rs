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
use tokio_util::io::InspectWriter;
use tokio_util::sync::CancellationToken;

const MAX_FRAME_BYTES: usize = 8 << 20;

/// Requests that wait for the socket. Further callers wait for room.
const QUEUED_REQUESTS: usize = 16;

/// Requests of one connection that are handled at a time. Each copy also limits its own, by size.
const CONCURRENT_REQUESTS: usize = 4096;

/// Sending this much counts as progress, as a response does. A dead peer soon takes no more, whereas small requests would fit
/// into the socket's buffer for minutes.
const PROGRESS_BYTES: usize = 64 << 10;

/// A connection is replaced if a caller gives up, and it has made no progress for this long since the first such call.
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

    fn last_progress(&self, to: &Node, lane: Lane) -> Option<Instant> {
        self.connections.lock().get(&(to.name.clone(), lane))?.calls.state.lock().last_progress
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
    last_progress: Option<Instant>,
    /// Sent since the last progress.
    sent_bytes: usize,
    connected_at: Option<Instant>,
    /// When the first call began that was given up since the last progress.
    silent_since: Option<Instant>,
    /// Why the connection has ended.
    failure: Option<String>,
}

impl CallState {
    fn record_progress(&mut self) {
        self.last_progress = Some(Instant::now());
        self.sent_bytes = 0;
        self.silent_since = None;
    }

    fn record_sent(&mut self, bytes: usize) {
        self.sent_bytes += bytes;
        if self.sent_bytes >= PROGRESS_BYTES {
            self.record_progress();
        }
    }
}

/// Removes a call when its caller returns or gives up.
struct CallGuard<'a> {
    calls: &'a Calls,
    id: u64,
    started: Instant,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.calls.state.lock();
        state.waiting.remove(&self.id);

        let Some(connected_at) = state.connected_at.filter(|_| state.last_progress < Some(self.started)) else {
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

        let stream = InspectWriter::new(stream, |sent: &[u8]| self.state.lock().record_sent(sent.len()));
        let (sink, responses) = Framed::new(stream, Frames::new()).split();
        let send = futures::stream::poll_fn(|cx| queue.poll_recv(cx)).map(Ok).forward(sink);
        let receive = responses.try_for_each(|(id, response)| {
            let mut state = self.state.lock();
            state.record_progress();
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
            CallGuard { calls: &self.calls, id, started: Instant::now() }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::call_until_stalled;
    use futures::SinkExt as _;
    use tokio::io::AsyncReadExt as _;

    const REQUEST_BYTES: usize = 4 << 20;
    const STEP_BYTES: usize = 32 << 10;
    const TIMEOUT: Duration = Duration::from_secs(3);

    /// Takes 13 s to read a request, and then answers the first call.
    struct SlowPeer {
        is_answering: bool,
    }

    #[async_trait::async_trait]
    impl Connector for SlowPeer {
        async fn connect(&self, _node: &Node) -> io::Result<Box<dyn ByteStream>> {
            let (client, mut server) = tokio::io::duplex(STEP_BYTES);
            let is_answering = self.is_answering;

            rt::spawn(async move {
                for _ in 0..REQUEST_BYTES / STEP_BYTES {
                    rt::sleep(Duration::from_millis(100)).await;
                    server.read_exact(&mut vec![0; STEP_BYTES]).await?;
                }
                if is_answering {
                    Framed::new(&mut server, Frames::new()).send((1, Bytes::new())).await?;
                }
                tokio::io::copy(&mut server, &mut tokio::io::sink()).await
            });
            Ok(Box::new(client))
        }
    }

    /// Makes a large call, while small ones are given up all the time, as probes and heartbeats are.
    async fn call_among_impatient_callers(peer: SlowPeer) -> io::Result<Bytes> {
        let transport = StreamTransport::new(peer);
        let node = Node::default();

        let probe = async {
            loop {
                let _ = rt::timeout(Duration::from_millis(50), transport.call(&node, Lane::Data, Bytes::new())).await;
            }
        };
        tokio::select! {
            biased;
            result = call_until_stalled(&transport, &node, Lane::Data, vec![0; REQUEST_BYTES].into(), TIMEOUT) => result,
            never = probe => never,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_as_long_as_the_peer_takes_data() {
        call_among_impatient_callers(SlowPeer { is_answering: true }).await.unwrap();
        call_among_impatient_callers(SlowPeer { is_answering: false }).await.unwrap_err();
    }
}
