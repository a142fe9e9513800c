//! A client's request from its head to its answer.

use crate::plan::matching::Asked;
use crate::plan::normalize;
use crate::plan::route::{HeaderChange, Route, Weighted};
use crate::plan::table::Protocol;
use crate::serve::body::{Answer, Outgoing, Streamed};
use crate::serve::client::Client;
use crate::serve::finish::Finish;
use crate::serve::forward::{Failure, Manner, Reply, forward, is_idempotent};
use crate::serve::headers;
use crate::serve::live::Live;
use crate::serve::log::Record;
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

/// A request's body that is no longer is read first, if the request may be repeated.
const BUFFERED: u64 = 64 << 10;

/// Answers a request.
pub async fn answer(
    worker: Arc<Worker>,
    client: Arc<Client>,
    request: Request<Incoming>,
) -> Result<Response<Answer>, Infallible> {
    let live = worker.shared.live();
    let record = worker.log().is_on().then(|| Record::of(&request, client.address.ip()));
    let mut finish = Some(Finish::new(&worker, &live, &client, record));
    let host = match headers::host(&request) {
        Some(host) => host,
        // It need not say one: what is for any host is for it.
        None if request.version() == Version::HTTP_10 => Cow::Borrowed(""),
        None => return Ok(refuse(&mut finish, StatusCode::BAD_REQUEST, "the request names no host")),
    };
    if request.method() == Method::CONNECT {
        return Ok(refuse(&mut finish, StatusCode::NOT_IMPLEMENTED, "this is no forward proxy"));
    }
    let cleaned = headers::clean(request.uri().path());
    let sent = cleaned.as_deref().unwrap_or_else(|| request.uri().path());
    let canonical = normalize::canonical(sent);
    let lenient = normalize::lenient(&canonical);
    if lenient.as_ref().is_some_and(|path| path.split('/').any(|segment| segment == "..")) {
        // Some backends would resolve it, and so leave the path that a rule lets through.
        return Ok(refuse(&mut finish, StatusCode::BAD_REQUEST, "the path hides a .. segment"));
    }
    let asked = Asked {
        host: &host,
        path: &canonical,
        query: request.uri().query(),
        method: request.method(),
        headers: request.headers(),
    };
    let Some((rule, route)) = live.table.find(client.port, &asked) else {
        return Ok(refuse(&mut finish, StatusCode::NOT_FOUND, "no Ingress or HTTPRoute is for this host and path"));
    };
    if let Some(finish) = &mut finish {
        finish.route = Some(rule.route);
    }
    let is_denied =
        |path: &str| live.table.find(client.port, &Asked { path, ..asked }).is_some_and(|(_, route)| route.denied);
    if route.denied || lenient.as_deref().is_some_and(is_denied) {
        let why = "the Ingress asks for access control that this gateway does not support: see its Events";
        return Ok(refuse(&mut finish, StatusCode::FORBIDDEN, why));
    }
    let matched = || normalize::raw_prefix_len(sent, canonical.get(..rule.matched).unwrap_or_default());
    if let Some(redirect) = &route.redirect {
        let to = redirect.location(client.scheme, asked.host, client.port, sent, matched(), asked.query);
        let mut response = refuse(&mut finish, redirect.status, "");
        if let Ok(to) = HeaderValue::try_from(to) {
            response.headers_mut().insert(header::LOCATION, to);
        }
        HeaderChange::apply(&route.response_headers, response.headers_mut());
        return Ok(response);
    }
    let path = match &route.rewrite.path {
        Some(change) => Some(change.apply(sent, matched())),
        None => cleaned.clone(),
    };
    let exchange = Exchange { worker: &worker, client: &client, live: &live, route };
    let Some(timeout) = route.timeout else {
        return Ok(exchange.pass(request, path, &mut finish).await);
    };
    // In a box, as all that most requests do not need: each connection has room for one request's whole way.
    let passed = Box::pin(tokio::time::timeout(timeout, exchange.pass(request, path, &mut finish))).await;
    Ok(passed.unwrap_or_else(|_| refuse_for(&mut finish, Failure::Late)))
}

/// An answer from here.
fn refuse(finish: &mut Option<Finish>, status: StatusCode, why: &'static str) -> Response<Answer> {
    if let Some(finish) = finish {
        (finish.status, finish.bytes) = (status, why.len() as u64);
    }
    let body = (!why.is_empty()).then(|| Bytes::from_static(why.as_bytes()));
    let mut response = Response::new(Answer::Whole(body));
    *response.status_mut() = status;
    if !why.is_empty() {
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    }
    response
}

fn refuse_for(finish: &mut Option<Finish>, failure: Failure) -> Response<Answer> {
    let (status, why) = match failure {
        Failure::NoPods => (StatusCode::SERVICE_UNAVAILABLE, "the Service has no pod that is ready"),
        Failure::NoAnswer => (StatusCode::BAD_GATEWAY, "no pod of the Service answered"),
        Failure::Late => (StatusCode::GATEWAY_TIMEOUT, "the backend took too long"),
    };
    refuse(finish, status, why)
}

struct Exchange<'a> {
    worker: &'a Arc<Worker>,
    client: &'a Arc<Client>,
    live: &'a Arc<Live>,
    route: &'a Route,
}

impl Exchange<'_> {
    /// `finish` stays with the caller, unless the answer takes it along.
    async fn pass(
        &self,
        mut request: Request<Incoming>,
        path: Option<String>,
        finish: &mut Option<Finish>,
    ) -> Response<Answer> {
        let Some(chosen) = choose(&self.route.backends) else {
            return refuse(finish, StatusCode::INTERNAL_SERVER_ERROR, "the route has no backend");
        };
        let Some(pool) = chosen.backend.and_then(|backend| self.live.pool(backend)) else {
            let (status, why) = match self.route.name.starts_with("Ingress") {
                true => (StatusCode::SERVICE_UNAVAILABLE, "there is no such Service"),
                false => (StatusCode::INTERNAL_SERVER_ERROR, "the route's backend cannot be used: see its status"),
            };
            return refuse(finish, status, why);
        };
        let upgrade = tunnel::wanted(request.headers());
        let upgrade = upgrade.map(|protocol| (protocol, hyper::upgrade::on(&mut request)));
        let grpc = request.headers().get(header::CONTENT_TYPE);
        let grpc = grpc.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let http2 = upgrade.is_none() && (grpc || pool.backend().protocol == Protocol::H2c);
        let (mut parts, body) = request.into_parts();
        let body = match collect(&parts.method, body).await {
            Ok(body) => body,
            Err(_) => return refuse(finish, StatusCode::BAD_REQUEST, "the request's body broke off"),
        };
        headers::prepare(&mut parts, self.client, self.worker.shared.behind_proxy, http2);
        if let Some(host) = &self.route.rewrite.host {
            parts.headers.insert(header::HOST, host.clone());
        }
        HeaderChange::apply(&self.route.request_headers, &mut parts.headers);
        HeaderChange::apply(&chosen.request_headers, &mut parts.headers);
        headers::set_uri(&mut parts, path.as_deref(), http2);
        if !http2 && matches!(&body, Outgoing::Stream(body) if body.size_hint().exact().is_none()) {
            // Of a GET that does not say so hyper sends no body.
            parts.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        let request = Request::from_parts(parts, body);
        if let Some((protocol, client)) = upgrade {
            let opened = Box::pin(tunnel::open(self.worker, pool, request, protocol, client, finish)).await;
            return opened.unwrap_or_else(|failure| refuse_for(finish, failure));
        }
        self.mirror(&request, http2);
        let manner = Manner::new(http2, self.route.attempt_timeout);
        match forward(self.worker, pool, request, manner).await {
            Ok(reply) => self.deliver(reply, chosen, finish),
            Err(failure) => refuse_for(finish, failure),
        }
    }

    fn deliver(&self, reply: Reply, chosen: &Weighted, finish: &mut Option<Finish>) -> Response<Answer> {
        let (mut parts, body) = reply.response.into_parts();
        headers::strip(&mut parts.headers);
        parts.version = Version::HTTP_11;
        HeaderChange::apply(&self.route.response_headers, &mut parts.headers);
        HeaderChange::apply(&chosen.response_headers, &mut parts.headers);
        if let Some(finish) = finish {
            (finish.status, finish.pod) = (parts.status, Some(reply.pod));
            finish.bytes = reply.whole.as_ref().map_or(0, |whole| whole.len() as u64);
        }
        let body = match body {
            Some(body) => {
                Answer::Stream(Box::new(Streamed { body, connection: reply.connection, finish: finish.take() }))
            }
            None => Answer::Whole(reply.whole),
        };
        Response::from_parts(parts, body)
    }

    /// Sends copies to those who only listen. What cannot be copied they do not get, nor what is too much for them.
    fn mirror(&self, request: &Request<Outgoing>, http2: bool) {
        let Outgoing::Whole(body) = request.body() else { return };
        for pool in self.route.mirrors.iter().filter_map(|mirror| self.live.pool(*mirror)) {
            let Ok(room) = Arc::clone(&self.worker.shared.copies).try_acquire_owned() else { return };
            let mut copy = Request::new(Outgoing::Whole(body.clone()));
            *copy.method_mut() = request.method().clone();
            *copy.uri_mut() = request.uri().clone();
            *copy.version_mut() = request.version();
            *copy.headers_mut() = request.headers().clone();
            let (worker, pool) = (Arc::clone(self.worker), Arc::clone(pool));
            tokio::spawn(async move {
                let _ = forward(&worker, &pool, copy, Manner::new(http2, None)).await;
                drop(room);
            });
        }
    }
}

/// By chance, each as often as its weight says.
fn choose(backends: &[Weighted]) -> Option<&Weighted> {
    if let [one] = backends {
        return (one.weight > 0).then_some(one);
    }
    let all: u64 = backends.iter().map(|backend| u64::from(backend.weight)).sum();
    let mut left = if all == 0 { return None } else { rand::random_range(0..all) };
    backends.iter().find(|backend| {
        let weight = u64::from(backend.weight);
        let found = left < weight;
        left = left.saturating_sub(weight);
        found
    })
}

/// A small body is read as a whole if the request may be repeated; others go through as they come.
async fn collect(method: &Method, body: Incoming) -> Result<Outgoing, ()> {
    if body.is_end_stream() {
        return Ok(Outgoing::Whole(None));
    }
    match body.size_hint().exact() {
        Some(length) if length <= BUFFERED && is_idempotent(method) => {
            let whole = Box::pin(Limited::new(body, BUFFERED as usize).collect()).await.map_err(|_| ())?;
            Ok(Outgoing::Whole(Some(whole.to_bytes())))
        }
        _ => Ok(Outgoing::Stream(body)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn backends_get_their_share() {
        let of = |weights: &[u32]| -> Vec<Weighted> {
            let one = |(index, weight): (usize, &u32)| Weighted {
                backend: Some(index),
                weight: *weight,
                ..Default::default()
            };
            weights.iter().enumerate().map(one).collect()
        };
        assert!(choose(&[]).is_none() && choose(&of(&[0])).is_none() && choose(&of(&[0, 0])).is_none());
        let backends = of(&[1, 0, 3]);
        let mut counts = [0; 3];
        for _ in 0..4000 {
            counts[choose(&backends).unwrap().backend.unwrap()] += 1;
        }
        assert_eq!(counts[1], 0);
        assert!((2700..3300).contains(&counts[2]), "{counts:?}");
    }
}
