//! Transports for SPDY: tunneled through a WebSocket's messages, or directly on an upgraded connection.

use super::websocket::{self, Socket, close_frame, error_frame};
use super::{CHUNK_SIZE, InputError};
use crate::audit;
use crate::http::{HttpResponse, buffered};
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use http::header::{CONNECTION, HeaderMap, HeaderName, HeaderValue, UPGRADE};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use raftsman_apimachinery::status::Status;
use raftsman_util::task;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio_tungstenite::tungstenite::Message;
use tracing::Instrument as _;

const SPDY: HeaderValue = HeaderValue::from_static("SPDY/3.1");
/// Negotiates the subprotocol over SPDY, in both request and response.
const PROTOCOL_VERSION_HEADER: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// Adapts a WebSocket's binary messages to a byte stream.
pub(super) fn websocket_tunnel(socket: Socket) -> DuplexStream {
    let (spdy_end, socket_end) = tokio::io::duplex(4 * CHUNK_SIZE);
    let (mut to_client, mut from_client) = socket.split();
    let (mut outgoing, mut incoming) = tokio::io::split(socket_end);

    // Closing can outlast the session by hours.
    task::spawn(crate::shares::counted(async move {
        let reading = async {
            let mut messages = std::pin::pin!(websocket::data_messages(&mut from_client));
            while let Some(bytes) = messages.try_next().await? {
                if incoming.write_all(&bytes).await.is_err() {
                    break;
                }
            }
            Ok::<_, InputError>(())
        };

        let writing = async {
            let mut chunk = vec![0; CHUNK_SIZE];
            // Reading from memory cannot fail.
            while let Ok(length @ 1..) = outgoing.read(&mut chunk).await {
                let bytes = Bytes::copy_from_slice(chunk.get(..length).unwrap_or_default());
                to_client.send(Message::Binary(bytes)).await.ok()?;
            }
            Some(close_frame())
        };

        let frame = tokio::select! {
            read = reading => read.err().map(|error| error_frame(&error.to_string())),
            frame = writing => frame,
        };

        drop((outgoing, incoming));
        if let Some(frame) = frame {
            websocket::close(to_client, from_client, frame).await;
        }
    }));

    spdy_end
}

pub(super) fn is_spdy_upgrade(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|wanted| wanted.as_bytes().eq_ignore_ascii_case(SPDY.as_bytes()))
}

/// Upgrades a connection to SPDY and passes it to `serve` with the negotiated subprotocol.
///
/// # Errors
///
/// 400 if the request is not an upgrade; 403 if there is no common subprotocol, as upstream.
pub(super) fn upgrade_to_spdy<F, T>(
    headers: &HeaderMap,
    upgrade: Option<OnUpgrade>,
    offered: &[&'static str],
    serve: F,
) -> Result<HttpResponse, Status>
where
    F: FnOnce(&'static str, TokioIo<Upgraded>) -> T + Send + 'static,
    T: Future<Output = ()> + Send + 'static,
{
    let (Some(upgrade), true) = (upgrade, is_spdy_upgrade(headers)) else {
        return Err(Status::bad_request("you must send an upgrade to websocket or SPDY/3.1 over HTTP/1.1"));
    };

    let wanted: Vec<&str> = headers
        .get_all(PROTOCOL_VERSION_HEADER)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .collect();
    let protocol = wanted.iter().find_map(|name| offered.iter().copied().find(|supported| supported == name));
    let Some(protocol) = protocol else {
        let message = format!("unable to negotiate protocol: client supports {wanted:?}, server accepts {offered:?}");
        return Err(Status::new(403, "Forbidden", message));
    };

    let mut response = HttpResponse::new(buffered(Bytes::new()));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, SPDY);
    response.headers_mut().insert(PROTOCOL_VERSION_HEADER, HeaderValue::from_static(protocol));

    let audit_guard = audit::current_record();
    let session = async move {
        let _audit_guard = audit_guard;
        match upgrade.await {
            Ok(connection) => serve(protocol, TokioIo::new(connection)).await,
            Err(error) => tracing::debug!(%error, "client disconnected during the connection upgrade"),
        }
    };
    task::spawn(crate::shares::counted(session).in_current_span());

    Ok(response)
}
