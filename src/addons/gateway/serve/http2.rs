//! HTTP/2 connections to a backend, each shared by as many requests as the backend allows.

use crate::plan::budget::TENANT_WINDOW_BYTES;
use crate::serve::body::RequestBody;
use crate::serve::limits::{buffer_bytes, has_too_many_fields, header_list_bytes};
use crate::serve::sender::{SendError, copy_or_take, unpack};
use crate::serve::slots::Slot;
use crate::serve::socket::UnreadData;
use crate::serve::stream::Duplex;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

/// How much of a response is buffered for a client that does not read. Round trips within a cluster are short, so this
/// does not limit throughput.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The protocol's maximum. With a smaller window, a few clients that do not read would use it up and stall all others.
const CONNECTION_WINDOW_BYTES: u32 = i32::MAX.unsigned_abs();

type DispatchFuture = http2::Connection<TokioIo<Box<dyn Duplex>>, RequestBody, TokioExecutor>;

/// hyper's future that passes requests to the socket. It is shared, because only it knows the backend's stream limit.
/// `None` once it has finished.
struct Dispatcher(Mutex<Option<DispatchFuture>>);

impl Dispatcher {
    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        let Some(connection) = state.as_mut() else { return Poll::Ready(()) };

        // A request gets its own copy of any error that affects it.
        let _ = ready!(Pin::new(connection).poll(context));
        *state = None;
        Poll::Ready(())
    }

    fn max_streams(&self) -> usize {
        self.0.lock().as_ref().map_or(0, http2::Connection::current_max_send_streams)
    }
}

impl fmt::Debug for Dispatcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Dispatcher").finish_non_exhaustive()
    }
}

/// Closes when its pool and its streams have dropped it.
#[derive(Debug)]
pub struct Connection {
    sender: SendRequest<RequestBody>,
    dispatcher: Arc<Dispatcher>,
    unread: UnreadData,
    is_tenant: bool,
}

impl Connection {
    pub async fn handshake(stream: Box<dyn Duplex>, unread: UnreadData, is_tenant: bool) -> io::Result<Self> {
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            // Until the backend's settings arrive, only one stream is known to be allowed.
            .initial_max_send_streams(1_usize)
            .initial_stream_window_size(if is_tenant { TENANT_WINDOW_BYTES } else { STREAM_WINDOW_BYTES })
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buf_size(buffer_bytes(is_tenant))
            .max_header_list_size(header_list_bytes(is_tenant));
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;

        let dispatcher = Arc::new(Dispatcher(Mutex::new(Some(connection))));
        let polled = Arc::clone(&dispatcher);
        tokio::spawn(std::future::poll_fn(move |context| polled.poll(context)));

        Ok(Self { sender, dispatcher, unread, is_tenant })
    }
}

/// One request's share of a connection. Each holds a reference, by which the pool counts them.
#[derive(Debug)]
pub struct Stream(Arc<Connection>);

impl Stream {
    pub fn new(connection: Connection) -> Self {
        Self(Arc::new(connection))
    }

    pub async fn send(
        &self,
        request: &mut Request<RequestBody>,
        pause_timeout: Duration,
    ) -> Result<Response<Incoming>, SendError> {
        self.0.unread.extend_pause_timeout(pause_timeout);

        let mut sender = self.0.sender.clone();
        let sent = sender.try_send_request(copy_or_take(request)).await;
        let response = unpack(sent, request)?;

        if has_too_many_fields(response.headers(), self.0.is_tenant) {
            return Err(SendError::TooManyFields);
        }
        Ok(response)
    }
}

/// One worker's connections to one endpoint.
#[derive(Debug, Default)]
pub struct SharedConnections(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    connection: Arc<Connection>,
    _slot: Option<Slot>,
}

impl Entry {
    fn open_streams(&self) -> usize {
        Arc::strong_count(&self.connection) - 1
    }

    fn has_room(&self) -> bool {
        self.open_streams() < self.connection.dispatcher.max_streams()
    }
}

impl SharedConnections {
    /// Offers the connection of `stream` to later requests.
    pub fn add(&self, stream: &Stream, slot: Option<Slot>) {
        self.0.lock().push(Entry { connection: Arc::clone(&stream.0), _slot: slot });
    }

    /// Returns `None` if every connection is at the backend's limit. hyper would queue the request until another ends,
    /// which a streaming call may never do.
    pub fn open_stream(&self) -> Option<Stream> {
        let mut entries = self.0.lock();
        let stream = entries.iter().find(|entry| entry.has_room()).map(|entry| Stream(Arc::clone(&entry.connection)));

        // The oldest connection with room is preferred, so the others drain after a burst.
        entries.retain(|entry| entry.open_streams() > 0 && !entry.connection.sender.is_closed());
        stream
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
