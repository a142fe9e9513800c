//! Request handler: routes a request, applies filters, and forwards it.

use crate::plan::matching::RequestInfo;
use crate::plan::normalize;
use crate::plan::route::{HeaderChange, Route, WeightedBackend};
use crate::plan::table::Protocol;
use crate::serve::access_log::RequestRecord;
use crate::serve::body::{RequestBody, ResponseBody, StreamingResponse};
use crate::serve::client::Client;
use crate::serve::forward::{ForwardError, ForwardOptions, UpstreamResponse, forward, is_idempotent};
use crate::serve::headers;
use crate::serve::request_guard::RequestGuard;
use crate::serve::routing::RoutingState;
use crate::serve::tunnel;
use crate::serve::worker::Worker;
use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::{Method, Request, Response, StatusCode, Version};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body as _, Incoming};
use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;

/// Idempotent requests with a body up to this size are buffered so that they can be retried.
const MAX_BUFFERED_REQUEST_BYTES: u64 = 64 << 10;

pub async fn handle_request(
    worker: Arc<Worker>,
    client: Arc<Client>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    let routing = worker.shared.routing();
    let record = worker.log().is_enabled().then(|| RequestRecord::new(&request, client.address.ip()));
    let mut guard = Some(RequestGuard::new(&worker, &routing, &client, record));
    let host = match headers::host(&request) {
        Some(host) => host,
        // HTTP/1.0 may omit the host; rules for any host then apply.
        None if request.version() == Version::HTTP_10 => Cow::Borrowed(""),
        None => return Ok(local_response(&mut guard, StatusCode::BAD_REQUEST, "missing Host header")),
    };
    if request.method() == Method::CONNECT {
        return Ok(local_response(&mut guard, StatusCode::NOT_IMPLEMENTED, "CONNECT is not supported"));
    }
    let cleaned = headers::remove_dot_segments(request.uri().path());
    let raw_path = cleaned.as_deref().unwrap_or_else(|| request.uri().path());
    let canonical = normalize::canonical(raw_path);
    let lenient = normalize::lenient(&canonical);
    if lenient.as_ref().is_some_and(|path| path.split('/').any(|segment| segment == "..")) {
        // Some backends would resolve the segment, and so escape the path that the rule allows.
        return Ok(local_response(&mut guard, StatusCode::BAD_REQUEST, "the path contains an obfuscated .. segment"));
    }
    let info = RequestInfo {
        host: &host,
        path: &canonical,
        query: request.uri().query(),
        method: request.method(),
        headers: request.headers(),
    };
    let Some((rule, route)) = routing.table.find(client.port, &info) else {
        return Ok(local_response(
            &mut guard,
            StatusCode::NOT_FOUND,
            "no Ingress or HTTPRoute matches this host and path",
        ));
    };
    if let Some(guard) = &mut guard {
        guard.route = Some(rule.route);
    }
    let is_denied = |path: &str| {
        routing.table.find(client.port, &RequestInfo { path, ..info }).is_some_and(|(_, route)| route.denied)
    };
    if route.denied || lenient.as_deref().is_some_and(is_denied) {
        let message = "the Ingress requires access control that this gateway does not support: see its Events";
        return Ok(local_response(&mut guard, StatusCode::FORBIDDEN, message));
    }
    let matched = || normalize::raw_prefix_len(raw_path, canonical.get(..rule.prefix_len).unwrap_or_default());
    if let Some(redirect) = &route.redirect {
        let location = redirect.location(client.scheme, info.host, client.port, raw_path, matched(), info.query);
        let mut response = local_response(&mut guard, redirect.status, "");
        if let Ok(location) = HeaderValue::try_from(location) {
            response.headers_mut().insert(header::LOCATION, location);
        }
        HeaderChange::apply(&route.response_headers, response.headers_mut());
        return Ok(response);
    }
    let path = match &route.rewrite.path {
        Some(change) => Some(change.apply(raw_path, matched())),
        None => cleaned.clone(),
    };
    let exchange = Exchange { worker: &worker, client: &client, live: &routing, route };
    let Some(timeout) = route.timeout else {
        return Ok(exchange.proxy(request, path, &mut guard).await);
    };
    // Boxed, like every rarely used future: each connection reserves memory for the whole request future.
    let result = Box::pin(tokio::time::timeout(timeout, exchange.proxy(request, path, &mut guard))).await;
    Ok(result.unwrap_or_else(|_| failure_response(&mut guard, ForwardError::Timeout)))
}

/// Builds a response from the proxy itself.
fn local_response(
    guard: &mut Option<RequestGuard>,
    status: StatusCode,
    message: &'static str,
) -> Response<ResponseBody> {
    if let Some(guard) = guard {
        (guard.status, guard.bytes) = (status, message.len() as u64);
    }
    let body = (!message.is_empty()).then(|| Bytes::from_static(message.as_bytes()));
    let mut response = Response::new(ResponseBody::Buffered(body));
    *response.status_mut() = status;
    if !message.is_empty() {
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    }
    response
}

fn failure_response(guard: &mut Option<RequestGuard>, failure: ForwardError) -> Response<ResponseBody> {
    let (status, message) = match failure {
        ForwardError::NoEndpoints => (StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoints"),
        ForwardError::NoResponse => (StatusCode::BAD_GATEWAY, "no endpoint of the Service responded"),
        ForwardError::Timeout => (StatusCode::GATEWAY_TIMEOUT, "the backend timed out"),
    };
    local_response(guard, status, message)
}

struct Exchange<'a> {
    worker: &'a Arc<Worker>,
    client: &'a Arc<Client>,
    live: &'a Arc<RoutingState>,
    route: &'a Route,
}

impl Exchange<'_> {
    /// `guard` stays with the caller unless a streaming response takes it.
    async fn proxy(
        &self,
        mut request: Request<Incoming>,
        path: Option<String>,
        guard: &mut Option<RequestGuard>,
    ) -> Response<ResponseBody> {
        let Some(chosen) = choose_weighted(&self.route.backends) else {
            return local_response(guard, StatusCode::INTERNAL_SERVER_ERROR, "the route has no backend");
        };
        let Some(pool) = chosen.backend.and_then(|backend| self.live.pool(backend)) else {
            let (status, message) = match self.route.name.starts_with("Ingress") {
                true => (StatusCode::SERVICE_UNAVAILABLE, "Service or port not found"),
                false => (StatusCode::INTERNAL_SERVER_ERROR, "the route's backend cannot be used: see its status"),
            };
            return local_response(guard, status, message);
        };
        let upgrade = tunnel::upgrade(request.headers());
        let upgrade = upgrade.map(|protocol| (protocol, hyper::upgrade::on(&mut request)));
        let grpc = request.headers().get(header::CONTENT_TYPE);
        let grpc = grpc.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let http2 = upgrade.is_none() && (grpc || pool.backend().protocol == Protocol::H2c);
        let (mut parts, body) = request.into_parts();
        let body = match buffer_if_retryable(&parts.method, body).await {
            Ok(body) => body,
            Err(_) => return local_response(guard, StatusCode::BAD_REQUEST, "failed to read the request body"),
        };
        headers::prepare_request(&mut parts, self.client, self.worker.shared.behind_proxy, http2);
        if let Some(host) = &self.route.rewrite.host {
            parts.headers.insert(header::HOST, host.clone());
        }
        HeaderChange::apply(&self.route.request_headers, &mut parts.headers);
        HeaderChange::apply(&chosen.request_headers, &mut parts.headers);
        headers::set_uri(&mut parts, path.as_deref(), http2);
        if !http2 && matches!(&body, RequestBody::Stream(body) if body.size_hint().exact().is_none()) {
            // hyper sends no body for a GET without this header.
            parts.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        let request = Request::from_parts(parts, body);
        if let Some((protocol, client)) = upgrade {
            let opened = Box::pin(tunnel::open(self.worker, pool, request, protocol, client, guard)).await;
            return opened.unwrap_or_else(|failure| failure_response(guard, failure));
        }
        self.mirror(&request, http2);
        let options = ForwardOptions::new(http2, self.route.attempt_timeout);
        match forward(self.worker, pool, request, options).await {
            Ok(reply) => self.build_response(reply, chosen, guard),
            Err(failure) => failure_response(guard, failure),
        }
    }

    fn build_response(
        &self,
        reply: UpstreamResponse,
        chosen: &WeightedBackend,
        guard: &mut Option<RequestGuard>,
    ) -> Response<ResponseBody> {
        let (mut parts, body) = reply.response.into_parts();
        headers::strip_hop_by_hop(&mut parts.headers);
        parts.version = Version::HTTP_11;
        HeaderChange::apply(&self.route.response_headers, &mut parts.headers);
        HeaderChange::apply(&chosen.response_headers, &mut parts.headers);
        if let Some(guard) = guard {
            (guard.status, guard.pod) = (parts.status, Some(reply.pod));
            guard.bytes = reply.buffered.as_ref().map_or(0, |collected| collected.len() as u64);
        }
        let body = match body {
            Some(body) => ResponseBody::Stream(Box::new(StreamingResponse {
                body,
                connection: reply.connection,
                guard: guard.take(),
            })),
            None => ResponseBody::Buffered(reply.buffered),
        };
        Response::from_parts(parts, body)
    }

    /// Sends copies of the request to the mirror backends. Skipped for streamed bodies, and when too many copies are in
    /// flight.
    fn mirror(&self, request: &Request<RequestBody>, http2: bool) {
        let RequestBody::Buffered(body) = request.body() else { return };
        for pool in self.route.mirrors.iter().filter_map(|mirror| self.live.pool(*mirror)) {
            let Ok(permit) = Arc::clone(&self.worker.shared.mirror_permits).try_acquire_owned() else { return };
            let mut copy = Request::new(RequestBody::Buffered(body.clone()));
            *copy.method_mut() = request.method().clone();
            *copy.uri_mut() = request.uri().clone();
            *copy.version_mut() = request.version();
            *copy.headers_mut() = request.headers().clone();
            let (worker, pool) = (Arc::clone(self.worker), Arc::clone(pool));
            tokio::spawn(async move {
                let _ = forward(&worker, &pool, copy, ForwardOptions::new(http2, None)).await;
                drop(permit);
            });
        }
    }
}

/// Picks a backend at random, in proportion to its weight.
fn choose_weighted(backends: &[WeightedBackend]) -> Option<&WeightedBackend> {
    if let [only] = backends {
        return (only.weight > 0).then_some(only);
    }
    let total: u64 = backends.iter().map(|backend| u64::from(backend.weight)).sum();
    let mut remaining = if total == 0 { return None } else { rand::random_range(0..total) };
    backends.iter().find(|backend| {
        let weight = u64::from(backend.weight);
        let found = remaining < weight;
        remaining = remaining.saturating_sub(weight);
        found
    })
}

/// Buffers a small body of an idempotent request, and streams all others.
async fn buffer_if_retryable(method: &Method, body: Incoming) -> Result<RequestBody, ()> {
    if body.is_end_stream() {
        return Ok(RequestBody::Buffered(None));
    }
    match body.size_hint().exact() {
        Some(length) if length <= MAX_BUFFERED_REQUEST_BYTES && is_idempotent(method) => {
            let collected =
                Box::pin(Limited::new(body, MAX_BUFFERED_REQUEST_BYTES as usize).collect()).await.map_err(|_| ())?;
            Ok(RequestBody::Buffered(Some(collected.to_bytes())))
        }
        _ => Ok(RequestBody::Stream(body)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backends_are_chosen_by_weight() {
        let weighted = |weights: &[u32]| -> Vec<WeightedBackend> {
            let backend = |(index, weight): (usize, &u32)| WeightedBackend {
                backend: Some(index),
                weight: *weight,
                ..Default::default()
            };
            weights.iter().enumerate().map(backend).collect()
        };
        assert!(
            choose_weighted(&[]).is_none()
                && choose_weighted(&weighted(&[0])).is_none()
                && choose_weighted(&weighted(&[0, 0])).is_none()
        );
        let backends = weighted(&[1, 0, 3]);
        let mut counts = [0; 3];
        for _ in 0..4000 {
            counts[choose_weighted(&backends).unwrap().backend.unwrap()] += 1;
        }
        assert_eq!(counts[1], 0);
        assert!((2700..3300).contains(&counts[2]), "{counts:?}");
    }
}
