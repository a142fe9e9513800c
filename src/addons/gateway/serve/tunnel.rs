//! HTTP upgrades, such as WebSockets, tunnelled as raw bytes.

use crate::serve::body::{RequestBody, ResponseBody, StreamingResponse};
use crate::serve::forward::{ForwardError, ForwardOptions, send_with_timeouts};
use crate::serve::header_list;
use crate::serve::headers::strip_hop_by_hop;
use crate::serve::idle_backends::Reuse;
use crate::serve::request_guard::RequestGuard;
use crate::serve::sender::{Channel, HttpVersion, SendError};
use crate::serve::upstream::Pool;
use crate::serve::worker::Worker;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Request, Response, StatusCode};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use raftsman_util::relay::{self, ResetHandle};
use std::sync::Arc;

/// Returns the `Upgrade` header if the client requests a permitted upgrade.
pub fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    // The protocols of a value that is not ASCII cannot be checked.
    let upgrade = headers.get(header::UPGRADE).filter(|value| value.to_str().is_ok())?;

    // Some clients offer h2c this way, but none requires it. Its tunnel would let requests bypass every rule.
    let mut protocols = header_list::items(upgrade).map(str::to_ascii_lowercase);
    let offers_http = protocols.any(|protocol| protocol.starts_with("h2") || protocol.starts_with("http/"));

    let mut connection_options = header_list::all_items(headers, header::CONNECTION);
    let is_requested = connection_options.any(|option| option.eq_ignore_ascii_case("upgrade"));

    (is_requested && !offers_http).then(|| upgrade.clone())
}

/// The client's connection, once the response has been sent.
pub struct ClientUpgrade {
    pub connection: OnUpgrade,
    pub reset: ResetHandle,
}

/// Tries endpoints until one responds, and splices both connections if it accepts the upgrade. `guard` moves into the
/// tunnel.
pub async fn open(
    worker: &Arc<Worker>,
    pool: &Pool,
    mut request: Request<RequestBody>,
    protocol: HeaderValue,
    client: ClientUpgrade,
    options: ForwardOptions,
    guard: &mut Option<RequestGuard>,
) -> Result<Response<ResponseBody>, ForwardError> {
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    request.headers_mut().insert(header::UPGRADE, protocol);

    let mut attempts = options.attempts();
    let clock = worker.shared.clock;
    let (mut parts, connection) = loop {
        let Some((endpoint, connect_timeout)) = attempts.next(pool, clock).await else {
            return Err(if attempts.total == 0 { ForwardError::NoEndpoints } else { ForwardError::NoResponse });
        };
        attempts.mark_failed(endpoint.address);

        // Avoid a connection that may be closing, because the request cannot be retried after it is sent.
        let connected = endpoint.connect(worker.index, HttpVersion::Http1, Reuse::RecentOnly, connect_timeout).await;
        let Ok(mut connection) = connected else {
            endpoint.record_failure(clock);
            continue;
        };
        if !matches!(connection.sender.channel, Channel::Http1(_)) {
            return Err(ForwardError::NoResponse);
        }

        let sent = send_with_timeouts(&mut connection.sender, &mut request, options).await;
        match sent.ok_or(ForwardError::Timeout)? {
            Ok(mut parts) => {
                parts.extensions.insert(endpoint.address);
                if let Some(guard) = guard {
                    guard.pod = Some(endpoint.address);
                    guard.status = parts.status;
                }
                break (parts, connection);
            }
            Err(SendError::InvalidBody) => return Err(ForwardError::InvalidBody),
            Err(SendError::Lost(_) | SendError::TooManyFields) => return Err(ForwardError::NoResponse),
            Err(SendError::Unsent) => {}
        }
    };

    if parts.status != StatusCode::SWITCHING_PROTOCOLS {
        strip_hop_by_hop(&mut parts.headers);
        let streamed = StreamingResponse::new(connection, guard.take(), options.timeouts.read);
        return Ok(Response::from_parts(parts, ResponseBody::Stream(Box::new(streamed))));
    }

    // The connection's task hands over the socket, so `connection` must live until then.
    let backend = parts.extensions.remove::<OnUpgrade>().ok_or(ForwardError::NoResponse)?;
    let backend = backend.await.map_err(|_| ForwardError::NoResponse)?;
    if let Channel::Http1(connection) = &connection.sender.channel {
        connection.reset.arm();
    }
    drop(connection);
    worker.shared.metrics.upgrades.inc();

    let mut guard = guard.take();
    worker.tunnels.spawn(async move {
        if let (Some(sent), Some(guard)) = (splice(client, backend).await, &mut guard) {
            guard.bytes = sent;
        }
    });

    Ok(Response::from_parts(parts, ResponseBody::Buffered(None)))
}

/// Copies in both directions. Returns the number of bytes that the client was sent, or `None` if either side failed,
/// which resets the other.
async fn splice(client: ClientUpgrade, backend: Upgraded) -> Option<u64> {
    let connection = client.connection.await.ok()?;
    client.reset.arm();

    relay::splice(TokioIo::new(connection), TokioIo::new(backend)).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_tunnel_is_opened_for_http2() {
        for (protocols, expected) in
            [("websocket", true), ("SPDY/3.1", true), ("h2c", false), ("websocket, H2C", false)]
        {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
            headers.insert(header::UPGRADE, HeaderValue::from_static(protocols));
            assert_eq!(upgrade(&headers).is_some(), expected, "{protocols}");
        }
    }
}
