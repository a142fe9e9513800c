//! Connections that become something else: WebSockets and the like, passed through byte by byte.

use crate::serve::attempts::Attempts;
use crate::serve::body::{Answer, Outgoing, Streamed};
use crate::serve::finish::Finish;
use crate::serve::forward::Failure;
use crate::serve::headers::strip;
use crate::serve::upstream::{Pool, Sender};
use crate::serve::worker::Worker;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Request, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// What a client wants its connection to become.
pub fn wanted(headers: &HeaderMap) -> Option<HeaderValue> {
    let named = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let mut names = named.flat_map(|value| value.split(',')).map(str::trim);
    let wanted = headers.get(header::UPGRADE)?;
    // HTTP/2 without TLS is offered this way by some clients, and none insists. Its tunnel would carry requests past every rule.
    let mut protocols = wanted.to_str().ok()?.split(',').map(|protocol| protocol.trim().to_ascii_lowercase());
    let offers_http = protocols.any(|protocol| protocol.starts_with("h2") || protocol.starts_with("http/"));
    (names.any(|name| name.eq_ignore_ascii_case("upgrade")) && !offers_http).then(|| wanted.clone())
}

/// Asks pods until one answers, and joins both ends if it agrees. `finish` goes with the connection.
pub async fn open(
    worker: &Arc<Worker>,
    pool: &Pool,
    mut request: Request<Outgoing>,
    protocol: HeaderValue,
    client: OnUpgrade,
    finish: &mut Option<Finish>,
) -> Result<Response<Answer>, Failure> {
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    request.headers_mut().insert(header::UPGRADE, protocol);
    let (mut attempts, clock) = (Attempts::default(), worker.shared.clock);
    let (mut response, connection) = loop {
        let Some((endpoint, patience)) = attempts.next(pool, clock).await else {
            return Err(if attempts.all == 0 { Failure::NoPods } else { Failure::NoAnswer });
        };
        attempts.missed(endpoint.address);
        // Never by a connection that may be closing: it is too late to ask again then.
        let Ok(mut connection) = endpoint.connect(worker.index, false, false, patience).await else {
            endpoint.avoid(clock);
            continue;
        };
        let Sender::Http1(sender) = &mut connection.sender else { return Err(Failure::NoAnswer) };
        match sender.try_send_request(request).await {
            Ok(response) => {
                if let Some(finish) = finish {
                    (finish.pod, finish.status) = (Some(endpoint.address), response.status());
                }
                break (response, connection);
            }
            Err(mut error) => match error.take_message() {
                Some(unsent) => request = unsent,
                None => return Err(Failure::NoAnswer),
            },
        }
    };
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let (mut parts, body) = response.into_parts();
        strip(&mut parts.headers);
        let streamed = Streamed { body, connection: Some(connection), finish: finish.take() };
        return Ok(Response::from_parts(parts, Answer::Stream(Box::new(streamed))));
    }
    worker.shared.metrics.upgrades.fetch_add(1, Ordering::Relaxed);
    let backend = hyper::upgrade::on(&mut response);
    let mut finish = finish.take();
    worker.tunnels.spawn(async move {
        let (Ok(client), Ok(backend)) = (client.await, backend.await) else { return };
        let (mut client, mut backend) = (TokioIo::new(client), TokioIo::new(backend));
        let joined = tokio::io::copy_bidirectional(&mut client, &mut backend).await;
        if let (Ok((_, sent)), Some(finish)) = (joined, &mut finish) {
            finish.bytes = sent;
        }
        drop(connection);
    });
    let (parts, _) = response.into_parts();
    Ok(Response::from_parts(parts, Answer::Whole(None)))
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
            assert_eq!(wanted(&headers).is_some(), expected, "{protocols}");
        }
    }
}
