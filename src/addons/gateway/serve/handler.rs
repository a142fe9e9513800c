//! Request handler: routes a request, applies policies and filters, and forwards it.

use crate::header_value::utf8_value;
use crate::plan::matching::RequestInfo;
use crate::plan::normalize;
use crate::plan::route::{HeaderChange, PathChange, Route, WeightedBackend};
use crate::plan::table::Protocol;
use crate::serve::access_log::RequestRecord;
use crate::serve::admission::{self, MatchedRoute};
use crate::serve::body::{RequestBody, ResponseBody, StreamingResponse, UploadMeter};
use crate::serve::client::Client;
use crate::serve::forward::{ForwardError, ForwardOptions, UpstreamBody, UpstreamResponse, forward, is_idempotent};
use crate::serve::headers;
use crate::serve::limits::has_too_many_fields;
use crate::serve::nginx_headers;
use crate::serve::policy::{Decision, PolicyContext};
use crate::serve::raw_target;
use crate::serve::request_guard::RequestGuard;
use crate::serve::routing::ActiveRoute;
use crate::serve::sender::{HttpVersion, copy_with_body};
use crate::serve::spellings::has_parent_segment;
use crate::serve::tunnel;
use crate::serve::worker::Worker;
use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::{Request, Response, StatusCode, Version};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body as _, Incoming};
use std::convert::Infallible;
use std::sync::Arc;

/// Idempotent requests with a body up to this size are buffered so that they can be retried.
const MAX_BUFFERED_REQUEST_BYTES: u64 = 64 << 10;
/// Limits mirrored requests in flight, because a mirror may never respond.
const MAX_MIRRORED_REQUESTS: usize = 1024;

pub async fn handle_request(
    worker: Arc<Worker>,
    client: Arc<Client>,
    mut request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    raw_target::extract(&mut request);

    let routing = worker.shared.routing();
    let record = worker.log().is_enabled().then(|| RequestRecord::new(&request, client.address.ip()));
    let mut guard = Some(RequestGuard::new(&worker, &routing, &client, record));

    if has_too_many_fields(request.headers(), client.idle.is_some()) {
        return Ok(local_response(&mut guard, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "too many header fields"));
    }

    let host = match admission::target_host(&request) {
        Ok(host) => host,
        Err((status, message)) => return Ok(local_response(&mut guard, status, message)),
    };

    let cleaned = headers::remove_dot_segments(request.uri().path());
    let raw_path = cleaned.as_deref().unwrap_or_else(|| request.uri().path());
    let canonical = normalize::canonical(raw_path);
    let info = RequestInfo {
        host: &host,
        path: &canonical,
        query: request.uri().query(),
        method: request.method(),
        headers: request.headers(),
    };

    let MatchedRoute { active, prefix_len } = match admission::admit(&routing, &client, &info, &mut guard) {
        Ok(matched) => matched,
        Err((status, message)) => return Ok(local_response(&mut guard, status, message)),
    };
    let route = &*active.route;
    drop(routing);

    let mut decision = None;
    if let Some(policies) = &route.policies {
        let authority = request.uri().authority().map(http::uri::Authority::as_str);
        let context = PolicyContext { worker: &worker, active: &active, client: &client, route };
        let mut decided = Box::pin(context.decide(policies, info, raw_path, authority)).await;
        if let Some(guard) = &mut guard {
            guard.permit = decided.permit.take();
        }
        decision = Some(decided);
    }
    let decision = decision.as_deref();

    let matched = || normalize::raw_prefix_len(raw_path, canonical.get(..prefix_len).unwrap_or_default());
    let path = match &route.rewrite.path {
        Some(change) => Some(change.apply(raw_path, matched())),
        None => cleaned.clone(),
    };

    let is_http2 = request.version() == Version::HTTP_2;
    let exchange = Exchange { worker: &worker, client: &client, active: &active, route, decision };
    let mut response = if let Some((status, message)) = decision.and_then(|decision| decision.response) {
        local_response(&mut guard, status, message)
    } else if let Some(redirect) = &route.redirect {
        let port = client.listener.port;
        let location = redirect.location(client.scheme, info.host, port, raw_path, matched(), info.query);
        redirect_response(&mut guard, route, redirect.status, location)
    } else if matches!(route.rewrite.path, Some(PathChange::Regex(_)))
        && path.as_deref().is_some_and(has_parent_segment)
    {
        // A group may start in the middle of a segment: `/app(.*)` and `/public/$1` turn `/app../x` into `/public/../x`.
        local_response(&mut guard, StatusCode::BAD_REQUEST, "the rewritten path contains a .. segment")
    } else if let Some(timeout) = route.timeout {
        // Boxed, like every rarely used future: each connection reserves memory for the whole request future.
        let result = Box::pin(tokio::time::timeout(timeout, exchange.proxy(request, path, &mut guard))).await;
        result.unwrap_or_else(|_| failure_response(&mut guard, ForwardError::Timeout))
    } else {
        exchange.proxy(request, path, &mut guard).await
    };

    if let Some(decision) = decision {
        decision.finish(&mut response);
    }
    if is_http2 {
        headers::unshare_values(response.headers_mut());
    }
    Ok(response)
}

/// Builds a response from the proxy itself.
fn local_response(
    guard: &mut Option<RequestGuard>,
    status: StatusCode,
    message: &'static str,
) -> Response<ResponseBody> {
    if let Some(guard) = guard {
        guard.status = status;
        guard.bytes = message.len() as u64;
    }

    let body = (!message.is_empty()).then(|| Bytes::from_static(message.as_bytes()));
    let mut response = Response::new(ResponseBody::Buffered(body));
    *response.status_mut() = status;
    if !message.is_empty() {
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    }

    response
}

fn redirect_response(
    guard: &mut Option<RequestGuard>,
    route: &Route,
    status: StatusCode,
    location: String,
) -> Response<ResponseBody> {
    let mut response = local_response(guard, status, "");

    if let Ok(location) = utf8_value(location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    HeaderChange::apply(&route.response_headers, response.headers_mut());

    response
}

fn failure_response(guard: &mut Option<RequestGuard>, failure: ForwardError) -> Response<ResponseBody> {
    let (status, message) = match failure {
        ForwardError::NoEndpoints => (StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoints"),
        ForwardError::NoResponse => (StatusCode::BAD_GATEWAY, "no endpoint of the Service responded"),
        ForwardError::Timeout => (StatusCode::GATEWAY_TIMEOUT, "the backend timed out"),
        ForwardError::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "the request body is too large"),
        ForwardError::InvalidBody => (StatusCode::BAD_REQUEST, "failed to read the request body"),
    };
    local_response(guard, status, message)
}

struct Exchange<'a> {
    worker: &'a Arc<Worker>,
    client: &'a Arc<Client>,
    active: &'a ActiveRoute,
    route: &'a Route,
    decision: Option<&'a Decision>,
}

impl Exchange<'_> {
    /// `guard` stays with the caller unless a streaming response takes it.
    async fn proxy(
        &self,
        mut request: Request<Incoming>,
        path: Option<String>,
        guard: &mut Option<RequestGuard>,
    ) -> Response<ResponseBody> {
        if headers::has_unknown_transfer_coding(request.headers()) {
            return local_response(guard, StatusCode::NOT_IMPLEMENTED, "only the transfer coding chunked is supported");
        }

        let Some(chosen) = choose_weighted(&self.route.backends) else {
            return local_response(
                guard,
                self.unresolved_status(),
                "the route has no backend, or a rejected rule: see its Events or status",
            );
        };
        let Some(pool) = chosen.backend.and_then(|backend| self.active.pool(backend)) else {
            let message = match self.route.name.starts_with("Ingress") {
                true => "Service or port not found",
                false => "the route's backend cannot be used: see its status",
            };
            return local_response(guard, self.unresolved_status(), message);
        };

        let upgrade = tunnel::upgrade(request.headers());
        let upgrade = upgrade.map(|protocol| (protocol, hyper::upgrade::on(&mut request)));
        let grpc = headers::is_grpc(request.headers());
        let needs_http2 = upgrade.is_none() && (grpc || pool.backend().protocol == Protocol::H2c);
        let version = if needs_http2 { HttpVersion::Http2 } else { HttpVersion::Http1 };

        let (mut parts, body) = request.into_parts();
        let may_repeat = is_idempotent(&parts.method) || !self.route.mirrors.is_empty();
        let mut body = match buffer_if_small(may_repeat, RequestBody::Stream(body, None)).await {
            Ok(body) => body,
            Err(_) => return failure_response(guard, ForwardError::InvalidBody),
        };

        headers::prepare_request(&mut parts, self.client, self.worker.shared.behind_proxy, version);
        if self.route.sends_nginx_headers {
            nginx_headers::add(&mut parts.headers, self.client);
        }

        let mut options = ForwardOptions::new(version, self.route.attempt_timeout);
        options.request_timeout = self.route.timeout;
        if let (Some(policies), Some(decision)) = (&self.route.policies, self.decision) {
            options.timeouts = policies.timeouts;
            options.preference = decision.preference;
            HeaderChange::apply(&decision.certificate_headers, &mut parts.headers);
            HeaderChange::apply(&decision.request_headers, &mut parts.headers);
            if let RequestBody::Stream(_, meter) = &mut body {
                *meter = Some(Box::new(UploadMeter::new(policies.max_body_bytes)));
            }
        }

        if let Some(host) = &self.route.rewrite.host {
            parts.headers.insert(header::HOST, host.clone());
        }
        HeaderChange::apply(&self.route.request_headers, &mut parts.headers);
        HeaderChange::apply(&chosen.request_headers, &mut parts.headers);

        if headers::set_uri(&mut parts, path.as_deref(), version).is_err() {
            return local_response(guard, StatusCode::BAD_REQUEST, "the rewritten path is too long or not valid");
        }
        if needs_http2 && pool.backend().tls.is_some() {
            headers::set_https_scheme(&mut parts);
        }

        let mut request = Request::from_parts(parts, body);
        if let Some((protocol, connection)) = upgrade {
            let client = tunnel::ClientUpgrade { connection, reset: self.client.reset.clone() };
            let opened = Box::pin(tunnel::open(self.worker, pool, request, protocol, client, options, guard)).await;
            return opened.unwrap_or_else(|failure| failure_response(guard, failure));
        }

        self.mirror(&request, version);
        match forward(self.worker, pool, &mut request, options).await {
            Ok(reply) => self.build_response(reply, chosen, guard),
            Err(failure) => failure_response(guard, failure),
        }
    }

    /// gRPC clients read 503 as `UNAVAILABLE`, which GRPCRoute requires. HTTPRoute requires 500.
    fn unresolved_status(&self) -> StatusCode {
        match self.route.name.starts_with("HTTPRoute") {
            true => StatusCode::INTERNAL_SERVER_ERROR,
            false => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    fn build_response(
        &self,
        reply: UpstreamResponse,
        chosen: &WeightedBackend,
        guard: &mut Option<RequestGuard>,
    ) -> Response<ResponseBody> {
        let UpstreamResponse { mut parts, body, pod } = reply;
        headers::strip_hop_by_hop(&mut parts.headers);
        parts.version = Version::HTTP_11;
        HeaderChange::apply(&self.route.response_headers, &mut parts.headers);
        HeaderChange::apply(&chosen.response_headers, &mut parts.headers);
        if let Some(guard) = guard {
            guard.status = parts.status;
            guard.pod = Some(pod);
        }
        if self.decision.is_some() {
            parts.extensions.insert(pod);
        }

        let body = match (body, guard) {
            (UpstreamBody::Stream(connection), guard) => {
                let read_timeout = self.route.policies.as_ref().and_then(|policies| policies.timeouts.read);
                ResponseBody::Stream(Box::new(StreamingResponse::new(connection, guard.take(), read_timeout)))
            }
            (UpstreamBody::Buffered(Some(data)), Some(guard)) => {
                guard.bytes = data.len() as u64;
                ResponseBody::Buffered(Some(guard.count_until_sent(data)))
            }
            (UpstreamBody::Buffered(data), _) => ResponseBody::Buffered(data),
        };
        Response::from_parts(parts, body)
    }

    /// Sends copies of the request to the mirror backends. Skipped for streamed bodies, and when too many copies are in
    /// flight.
    fn mirror(&self, request: &Request<RequestBody>, version: HttpVersion) {
        let RequestBody::Buffered(body) = request.body() else { return };
        let mirrors = self.route.mirrors.iter();
        let sampled = mirrors.filter(|mirror| rand::random_range(0..mirror.denominator.max(1)) < mirror.numerator);
        for pool in sampled.filter_map(|mirror| self.active.pool(mirror.backend)) {
            let shared = &self.worker.shared;
            let permit = if self.active.is_tenant {
                shared.tenant_slots.acquire(self.route.namespace(), shared.routing().table.budget.requests)
            } else {
                shared.mirror_slots.acquire(self.route.namespace(), MAX_MIRRORED_REQUESTS)
            };
            let Some(permit) = permit else { return };

            let mut copy = copy_with_body(request, body.clone());
            let worker = Arc::clone(self.worker);
            let pool = Arc::clone(pool);
            tokio::spawn(async move {
                let _ = forward(&worker, &pool, &mut copy, ForwardOptions::new(version, None)).await;
                drop(permit);
            });
        }
    }
}

/// Picks a backend at random, in proportion to its weight.
pub fn choose_weighted(backends: &[WeightedBackend]) -> Option<&WeightedBackend> {
    if let [only] = backends {
        return (only.weight > 0).then_some(only);
    }

    let total: u64 = backends.iter().map(|backend| u64::from(backend.weight)).sum();
    let mut remaining = if total == 0 { return None } else { rand::random_range(0..total) };

    backends.iter().find(|backend| {
        let weight = u64::from(backend.weight);
        let is_chosen = remaining < weight;
        remaining = remaining.saturating_sub(weight);
        is_chosen
    })
}

/// Buffers a small body of a request that may be retried or mirrored, and streams all others.
async fn buffer_if_small(may_repeat: bool, body: RequestBody) -> Result<RequestBody, ()> {
    if body.is_end_stream() {
        return Ok(RequestBody::Buffered(None));
    }
    match body.size_hint().exact() {
        Some(length) if length <= MAX_BUFFERED_REQUEST_BYTES && may_repeat => {
            let collected =
                Box::pin(Limited::new(body, MAX_BUFFERED_REQUEST_BYTES as usize).collect()).await.map_err(|_| ())?;
            Ok(RequestBody::Buffered(Some(collected.to_bytes())))
        }
        _ => Ok(body),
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
