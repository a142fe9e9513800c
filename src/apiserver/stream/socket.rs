//! Becoming a WebSocket (RFC 6455).

use crate::audit;
use crate::http::{Answer, whole};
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
use raftsman_api::status::Status;
use std::time::Duration;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

/// The normal end (RFC 6455, 7.4.1): without a code kubectl takes the end for an error.
pub(super) fn goodbye() -> Message {
    Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: Utf8Bytes::default() }))
}

/// A client that was told the end gets so long to close its side, too.
const PARTING: Duration = Duration::from_secs(10);

/// Reads on after the end was told, until the client has closed its side: a connection that is closed with input unread is reset,
/// and what the client has not read yet is lost with it.
pub(super) async fn part(from_client: &mut SplitStream<Socket>) {
    let rest = async { while let Some(Ok(_)) = from_client.next().await {} };
    let _ = tokio::time::timeout(PARTING, rest).await;
}

/// Sub-protocols of what only the server speaks in. The empty one is spoken with clients that name none.
pub(super) const ONE_WAY: &[&str] = &["binary.k8s.io", "base64.binary.k8s.io", ""];

/// Sends messages until they end or the client goes away.
pub(super) async fn send_all(socket: Socket, messages: impl Stream<Item = Message> + Send) {
    let (mut to_client, mut from_client) = socket.split();
    let messages = messages.chain(futures::stream::once(async { goodbye() })).map(Ok);
    let mut messages = std::pin::pin!(messages);
    let told = {
        let writing = to_client.send_all(&mut messages);
        let reading = async { while let Some(Ok(_)) = from_client.next().await {} };
        tokio::select! {
            written = writing => written.is_ok(),
            () = reading => false,
        }
    };
    if told {
        part(&mut from_client).await;
    }
}

/// How the data of messages is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coding {
    /// As it is.
    Plain,
    /// For clients that read text only.
    Base64,
}

impl Coding {
    /// Of a sub-protocol.
    pub(super) fn of(protocol: &str) -> Self {
        if protocol.split('.').any(|part| part == "base64") { Self::Base64 } else { Self::Plain }
    }

    /// Data as text.
    pub(super) fn text(self, data: &[u8]) -> String {
        match self {
            Self::Plain => String::from_utf8_lossy(data).into_owned(),
            Self::Base64 => STANDARD.encode(data),
        }
    }

    /// The data of a message; `None` if it cannot be read.
    pub(super) fn read(self, text: &Bytes) -> Option<Bytes> {
        match self {
            Self::Plain => Some(text.clone()),
            Self::Base64 => STANDARD.decode(text).ok().map(Bytes::from),
        }
    }
}

/// A client's connection, upgraded.
pub(super) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// A handshake that may succeed.
#[derive(Debug)]
pub(super) struct Handshake {
    accept: String,
    /// The sub-protocol that both sides speak.
    pub protocol: &'static str,
    upgrade: OnUpgrade,
}

/// The client asks for a WebSocket.
pub(crate) fn is_asked_for(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|wanted| wanted.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Checks a request for an upgrade; `offered` are the sub-protocols spoken here, the empty one for clients that name none. The
/// client's first choice wins.
///
/// # Errors
/// 400 with what to do instead.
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
        return Err(Status::bad_request("only version 13 of WebSocket is spoken here"));
    }
    let key = headers
        .get(SEC_WEBSOCKET_KEY)
        .ok_or_else(|| Status::bad_request("the upgrade to websocket has no Sec-WebSocket-Key"))?;
    let asked = text(SEC_WEBSOCKET_PROTOCOL);
    let asked: Vec<&str> = asked.split(',').map(str::trim).collect();
    let protocol = asked.iter().find_map(|one| offered.iter().copied().find(|own| own == one)).ok_or_else(|| {
        Status::bad_request(format!("none of the sub-protocols {asked:?} is spoken here: use one of {offered:?}"))
    })?;
    Ok(Handshake { accept: derive_accept_key(key.as_bytes()), protocol, upgrade })
}

impl Handshake {
    /// Says yes, and hands the connection to `serve` once the client has read it.
    pub(super) fn accept<F, T>(self, serve: F) -> Answer
    where
        F: FnOnce(Socket) -> T + Send + 'static,
        T: Future<Output = ()> + Send + 'static,
    {
        let mut answer = Answer::new(whole(Bytes::new()));
        *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = answer.headers_mut();
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        if !self.protocol.is_empty() {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(self.protocol));
        }
        if let Ok(accept) = HeaderValue::from_str(&self.accept) {
            headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
        }
        let held = audit::held();
        tokio::spawn(async move {
            let _held = held;
            match self.upgrade.await {
                Ok(upgraded) => {
                    serve(WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, None).await).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "a client went away while its connection was upgraded")
                }
            }
        });
        answer
    }
}
