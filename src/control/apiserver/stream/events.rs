//! Watches over a WebSocket, as browsers use them: one message per event.

use super::websocket::{self, Handshake};
use crate::http::HttpResponse;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http::HeaderMap;
use hyper::upgrade::OnUpgrade;
use raftsman_apimachinery::status::Status;
use tokio_tungstenite::tungstenite::Message;

/// A pending WebSocket upgrade for a watch.
pub(crate) struct EventSocket(Handshake);

impl EventSocket {
    /// Returns `None` if the request is not a WebSocket upgrade.
    ///
    /// # Errors
    ///
    /// 400 for an invalid handshake.
    pub(crate) fn from_request(headers: &HeaderMap, upgrade: Option<OnUpgrade>) -> Result<Option<Self>, Status> {
        websocket::is_websocket_upgrade(headers)
            .then(|| websocket::handshake(headers, upgrade, websocket::SEND_ONLY_PROTOCOLS).map(Self))
            .transpose()
    }

    /// Accepts the upgrade and sends the events. As upstream, their encoding decides between text and binary frames,
    /// not the subprotocol.
    pub(crate) fn send(self, events: impl Stream<Item = Bytes> + Send + 'static, binary: bool) -> HttpResponse {
        let message = move |event: Bytes| {
            if binary { Message::Binary(event) } else { Message::text(String::from_utf8_lossy(&event).into_owned()) }
        };
        self.0.accept(move |socket| websocket::send_all(socket, events.map(message).map(Ok)))
    }
}
