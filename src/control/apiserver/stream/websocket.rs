//! The server side of WebSocket (RFC 6455): handshake, subprotocol negotiation and closing.

use super::{HEARTBEAT_INTERVAL, InputError};
use crate::audit;
use crate::http::{HttpResponse, buffered};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, Stream, StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use http::header::{
    CONNECTION, HeaderMap, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use raftsman_apimachinery::status::Status;
use raftsman_util::task;
use std::future::ready;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, Interval, MissedTickBehavior, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::{CapacityError, Error, ProtocolError};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};
use tracing::Instrument as _;

/// A normal close frame (RFC 6455, 7.4.1). kubectl treats a close without a code as an error.
pub(super) fn close_frame() -> Message {
    Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: Utf8Bytes::default() }))
}

/// A close frame which says that the stream is incomplete.
pub(super) fn error_frame(reason: &str) -> Message {
    const MAX_REASON_BYTES: usize = 123;

    let characters = reason.char_indices().take_while(|(at, character)| at + character.len_utf8() <= MAX_REASON_BYTES);
    let reason: String = characters.map(|(_, character)| character).collect();

    Message::Close(Some(CloseFrame { code: CloseCode::Error, reason: reason.into() }))
}

/// A message is held in memory until it is complete. Kubernetes accepts 32 MiB.
const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// One such message on each of a tenant's streams is as large as its share.
const MAX_TENANT_MESSAGE_BYTES: usize = 2 << 20;

/// How long a client has to reply to the close frame before the server ends its side of the connection.
const CLOSE_REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client then has to read the rest of its output: the kubelet's `streamingConnectionIdleTimeout`.
const LINGER_TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// Sends a close frame, and keeps reading until the client closes its side. A client that is slow to read may still send,
/// if only pings. Closing earlier would then reset the connection, and lose the output that it has not received.
pub(super) async fn close(
    mut to_client: SplitSink<Socket, Message>,
    mut from_client: SplitStream<Socket>,
    frame: Message,
) {
    if to_client.send(frame).await.is_err() {
        return;
    }

    let reply = from_client.by_ref().any(|message| ready(message.is_ok_and(|message| message.is_close())));
    if timeout(CLOSE_REPLY_TIMEOUT, reply).await == Ok(true) {
        return;
    }

    // Read bytes from here on, because after a message that is too large no frames can be told apart.
    let Ok(mut socket) = from_client.reunite(to_client) else { return };
    let connection = socket.get_mut();
    let linger = async {
        connection.shutdown().await?;
        tokio::io::copy(connection, &mut tokio::io::sink()).await
    };
    let _ = timeout(LINGER_TIMEOUT, linger).await;
}

/// The payloads of a client's messages, until it disconnects.
pub(super) fn data_messages(
    from_client: &mut SplitStream<Socket>,
) -> impl Stream<Item = Result<Bytes, InputError>> + Send {
    from_client
        .take_while(|message| ready(!is_disconnect(message)))
        .map_err(input_error)
        .try_filter_map(|message| ready(Ok((message.is_binary() || message.is_text()).then(|| message.into_data()))))
}

fn is_disconnect(message: &Result<Message, Error>) -> bool {
    matches!(
        message,
        Ok(Message::Close(_))
            | Err(Error::Io(_)
                | Error::ConnectionClosed
                | Error::AlreadyClosed
                | Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))
    )
}

fn input_error(error: Error) -> InputError {
    match error {
        Error::Capacity(CapacityError::MessageTooLong { max_size, .. }) => InputError::TooLarge { limit: max_size },
        error => InputError::Invalid(error.to_string()),
    }
}

/// Heartbeats are unsolicited pongs (RFC 6455, 5.5.3). kubectl gives up after a minute without a pong, and its pings are
/// not read while its input is held back. Nor could it reply to a ping then.
pub(super) struct Heartbeats(Interval);

impl Heartbeats {
    pub fn new() -> Self {
        let mut interval = tokio::time::interval_at(Instant::now() + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);

        Self(interval)
    }

    /// Waits until the next one is due. Cancel safe.
    pub async fn next(&mut self) -> Message {
        self.0.tick().await;
        Message::Pong(Bytes::new())
    }
}

/// Subprotocols of streams on which only the server sends. The empty one is for clients that request none.
pub(super) const SEND_ONLY_PROTOCOLS: &[&str] = &["binary.k8s.io", "base64.binary.k8s.io", ""];

/// Sends messages until they end or the client disconnects. An error ends them, and is the reason in the close frame.
pub(super) async fn send_all(socket: Socket, messages: impl Stream<Item = Result<Message, String>> + Send) {
    enum Interrupted {
        Disconnected,
        Failed(String),
    }

    let (mut to_client, mut from_client) = socket.split();
    let mut messages = std::pin::pin!(messages.map_err(Interrupted::Failed));
    let mut sink = (&mut to_client).sink_map_err(|_| Interrupted::Disconnected);

    let sent = tokio::select! {
        sent = sink.send_all(&mut messages) => sent,
        () = from_client.by_ref().for_each(|_| ready(())) => Err(Interrupted::Disconnected),
    };

    match sent {
        Ok(()) => close(to_client, from_client, close_frame()).await,
        Err(Interrupted::Failed(reason)) => close(to_client, from_client, error_frame(&reason)).await,
        Err(Interrupted::Disconnected) => {}
    }
}

/// How message payloads are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DataEncoding {
    Plain,
    /// For clients that read text only.
    Base64,
}

impl DataEncoding {
    pub(super) fn from_subprotocol(protocol: &str) -> Self {
        if protocol.split('.').any(|part| part == "base64") { Self::Base64 } else { Self::Plain }
    }

    pub(super) fn encode(self, data: &[u8]) -> String {
        match self {
            Self::Plain => String::from_utf8_lossy(data).into_owned(),
            Self::Base64 => STANDARD.encode(data),
        }
    }

    /// Decodes a message's payload; `None` if it is malformed.
    pub(super) fn decode(self, text: &Bytes) -> Option<Bytes> {
        match self {
            Self::Plain => Some(text.clone()),
            Self::Base64 => STANDARD.decode(text).ok().map(Bytes::from),
        }
    }
}

/// A client's connection, upgraded.
pub(super) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// A validated upgrade request.
#[derive(Debug)]
pub(super) struct Handshake {
    accept: String,
    /// The negotiated subprotocol.
    pub protocol: &'static str,
    upgrade: OnUpgrade,
}

pub(crate) fn is_websocket_upgrade(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|wanted| wanted.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Validates an upgrade request. `offered` lists the supported subprotocols, with the empty one for clients that
/// request none. The client's order of preference wins.
///
/// # Errors
///
/// 400 for an invalid handshake.
pub(super) fn handshake(
    headers: &HeaderMap,
    upgrade: Option<OnUpgrade>,
    offered: &[&'static str],
) -> Result<Handshake, Status> {
    let text = |name: http::HeaderName| {
        let all: Vec<&str> = headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect();
        all.join(",")
    };

    let wanted = text(UPGRADE).to_ascii_lowercase();
    let (Some(upgrade), true) = (upgrade, wanted.contains("websocket")) else {
        return Err(Status::bad_request("you must send an upgrade to websocket over HTTP/1.1"));
    };
    if text(SEC_WEBSOCKET_VERSION) != "13" {
        return Err(Status::bad_request("only WebSocket version 13 is supported"));
    }
    let key = headers
        .get(SEC_WEBSOCKET_KEY)
        .ok_or_else(|| Status::bad_request("the upgrade to websocket has no Sec-WebSocket-Key"))?;

    let requested = text(SEC_WEBSOCKET_PROTOCOL);
    let requested: Vec<&str> = requested.split(',').map(str::trim).collect();
    let protocol = requested
        .iter()
        .find_map(|name| offered.iter().copied().find(|supported| supported == name))
        .ok_or_else(|| {
            Status::bad_request(format!("none of the subprotocols {requested:?} is supported: use one of {offered:?}"))
        })?;

    Ok(Handshake { accept: derive_accept_key(key.as_bytes()), protocol, upgrade })
}

impl Handshake {
    /// Returns the 101 response, and passes the connection to `serve` once it is upgraded.
    pub(super) fn accept<F, T>(self, serve: F) -> HttpResponse
    where
        F: FnOnce(Socket) -> T + Send + 'static,
        T: Future<Output = ()> + Send + 'static,
    {
        let mut response = HttpResponse::new(buffered(Bytes::new()));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        if !self.protocol.is_empty() {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(self.protocol));
        }
        if let Ok(accept) = HeaderValue::from_str(&self.accept) {
            headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
        }

        let audit_guard = audit::current_record();
        let session = async move {
            let _audit_guard = audit_guard;
            match self.upgrade.await {
                Ok(upgraded) => {
                    serve(WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(limits())).await)
                        .await;
                }
                Err(error) => {
                    tracing::debug!(%error, "client disconnected during the connection upgrade")
                }
            }
        };
        task::spawn(crate::shares::counted(session).in_current_span());

        response
    }
}

/// Clients send a message as one frame, so both have the same limit.
fn limits() -> WebSocketConfig {
    let limit = if crate::shares::current().is_some() { MAX_TENANT_MESSAGE_BYTES } else { MAX_MESSAGE_BYTES };

    WebSocketConfig::default().max_message_size(Some(limit)).max_frame_size(Some(limit))
}
