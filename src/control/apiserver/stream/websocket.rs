//! The server side of WebSocket (RFC 6455): handshake, subprotocol negotiation and closing.

use crate::audit;
use crate::http::{HttpResponse, buffered};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::SplitStream;
use futures::{SinkExt as _, Stream, StreamExt as _};
use http::StatusCode;
use http::header::{
    CONNECTION, HeaderMap, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use raftsman_apimachinery::status::Status;
use raftsman_util::task;
use std::time::Duration;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};
use tracing::Instrument as _;

/// A normal close frame (RFC 6455, 7.4.1). kubectl treats a close without a code as an error.
pub(super) fn close_frame() -> Message {
    Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: Utf8Bytes::default() }))
}

/// How long a client has to close its side after the close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps reading after the close frame until the client closes its side. Closing with unread input resets the
/// connection, which loses data that the client has not read yet.
pub(super) async fn wait_for_close(from_client: &mut SplitStream<Socket>) {
    let rest = async { while let Some(Ok(_)) = from_client.next().await {} };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, rest).await;
}

/// Subprotocols of streams on which only the server sends. The empty one is for clients that request none.
pub(super) const SEND_ONLY_PROTOCOLS: &[&str] = &["binary.k8s.io", "base64.binary.k8s.io", ""];

/// Sends messages until they end or the client disconnects.
pub(super) async fn send_all(socket: Socket, messages: impl Stream<Item = Message> + Send) {
    let (mut to_client, mut from_client) = socket.split();
    let messages = messages.chain(futures::stream::once(async { close_frame() })).map(Ok);
    let mut messages = std::pin::pin!(messages);

    let close_sent = {
        let writing = to_client.send_all(&mut messages);
        let reading = async { while let Some(Ok(_)) = from_client.next().await {} };
        tokio::select! {
            written = writing => written.is_ok(),
            () = reading => false,
        }
    };

    if close_sent {
        wait_for_close(&mut from_client).await;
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
                    serve(
                        WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, tenant_limits()).await,
                    )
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

/// Sessions queue input by the message, whose default limit is as large as a tenant's whole share.
fn tenant_limits() -> Option<WebSocketConfig> {
    const MAX_BYTES: Option<usize> = Some(256 << 10);

    crate::shares::current().map(|_| WebSocketConfig::default().max_message_size(MAX_BYTES).max_frame_size(MAX_BYTES))
}
