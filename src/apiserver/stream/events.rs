//! A watch over a WebSocket, as pages in browsers ask for it: a message for each event.

use super::socket::{self, Handshake};
use crate::http::Answer;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http::HeaderMap;
use hyper::upgrade::OnUpgrade;
use raftsman_api::status::Status;
use tokio_tungstenite::tungstenite::Message;

/// A client that wants its events as messages.
pub(crate) struct EventSocket(Handshake);

impl EventSocket {
    /// `None` if the request asks for no WebSocket.
    ///
    /// # Errors
    /// 400 for a handshake that cannot succeed.
    pub(crate) fn asked_for(headers: &HeaderMap, upgrade: Option<OnUpgrade>) -> Result<Option<Self>, Status> {
        socket::is_asked_for(headers)
            .then(|| socket::handshake(headers, upgrade, socket::ONE_WAY).map(Self))
            .transpose()
    }

    /// Says yes and sends the events. As with Kubernetes their encoding says whether they are text, not the sub-protocol.
    pub(crate) fn send(self, events: impl Stream<Item = Bytes> + Send + 'static, binary: bool) -> Answer {
        let message = move |event: Bytes| {
            if binary { Message::Binary(event) } else { Message::text(String::from_utf8_lossy(&event).into_owned()) }
        };
        self.0.accept(move |socket| socket::send_all(socket, events.map(message)))
    }
}
