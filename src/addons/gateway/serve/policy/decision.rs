//! Applies a route's policies to a request, in nginx's order: redirects, limits, then access control.

use crate::header_value::utf8_value;
use crate::plan::matching::RequestInfo;
use crate::plan::route::{HeaderChange, Route};
use crate::serve::client::Client;
use crate::serve::policy::hash_queue::Requester;
use crate::serve::policy::template::Variables;
use crate::serve::policy::{Affinity, ConnectionPermit, Policies, client_certificate};
use crate::serve::routing::ActiveRoute;
use crate::serve::upstream::{Preference, endpoint_id, stable_hash};
use crate::serve::worker::Worker;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

/// Certificate authorities fetch these over plain HTTP, before the host has a certificate.
const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";

/// The status and text of a response from the proxy itself.
pub type LocalResponse = (StatusCode, &'static str);

const SOURCE_FORBIDDEN: LocalResponse = (StatusCode::FORBIDDEN, "the client's address is not allowed");

/// The result of applying the policies to one request.
#[derive(Debug, Default)]
pub struct Decision {
    /// If set, the request is not forwarded.
    pub response: Option<LocalResponse>,
    pub request_headers: Vec<HeaderChange>,
    /// Describe the client's certificate, to the authentication server and to the backend.
    pub certificate_headers: Vec<HeaderChange>,
    pub preference: Option<Preference>,
    pub permit: Option<ConnectionPermit>,
    pub(super) response_headers: Vec<HeaderChange>,
    /// Applied unless the response is an error.
    pub(super) success_headers: Vec<HeaderChange>,
    hsts: Option<HeaderValue>,
    cookie: Option<AffinityCookie>,
}

#[derive(Debug)]
struct AffinityCookie {
    name: String,
    /// Each starts with a semicolon.
    attributes: String,
}

impl Decision {
    /// Adds the policies' headers. The response's `SocketAddr` extension names the pod that sent it.
    pub fn finish<T>(&self, response: &mut Response<T>) {
        let pod = response.extensions().get::<SocketAddr>().copied();
        if response.status().as_u16() < 400 {
            HeaderChange::apply(&self.success_headers, response.headers_mut());
        }

        let headers = response.headers_mut();
        HeaderChange::apply(&self.response_headers, headers);
        if let Some(hsts) = &self.hsts {
            headers.entry(header::STRICT_TRANSPORT_SECURITY).or_insert(hsts.clone());
        }

        if let Some(AffinityCookie { name, attributes }) = &self.cookie
            && let Some(id) = pod.map(endpoint_id)
            && self.preference != Some(Preference::Endpoint(id))
            && let Ok(cookie) = utf8_value(format!("{name}={id:016x}{attributes}"))
        {
            headers.append(header::SET_COOKIE, cookie);
        }
    }

    pub(super) fn redirect(&mut self, status: StatusCode, location: &[u8]) -> LocalResponse {
        let Ok(location) = HeaderValue::from_bytes(location) else {
            return (StatusCode::INTERNAL_SERVER_ERROR, "the route's redirect is not a valid URL");
        };
        self.response_headers.push(HeaderChange::Set(header::LOCATION, location));
        (status, "")
    }

    fn set_affinity(&mut self, affinity: &Affinity, request: &Variables<'_>) {
        match affinity {
            Affinity::Hash(key) => self.preference = Some(Preference::Hash(stable_hash(&key.render(request)))),
            Affinity::Cookie { name, attributes } => {
                let id = request.cookie(name).and_then(|value| u64::from_str_radix(value, 16).ok());
                self.preference = id.map(Preference::Endpoint);
                let secure =
                    if request.scheme == "https" && !attributes.contains("; Secure") { "; Secure" } else { "" };
                self.cookie = Some(AffinityCookie { name: name.clone(), attributes: format!("{attributes}{secure}") });
            }
        }
    }
}

pub struct PolicyContext<'a> {
    pub worker: &'a Arc<Worker>,
    pub active: &'a ActiveRoute,
    pub client: &'a Client,
    pub route: &'a Route,
}

impl PolicyContext<'_> {
    /// `raw_path` is the client's spelling of the path, and `authority` comes from the request's URI.
    pub async fn decide(
        &self,
        policies: &Policies,
        info: RequestInfo<'_>,
        raw_path: &str,
        authority: Option<&str>,
    ) -> Box<Decision> {
        let mut decision = Box::<Decision>::default();
        decision.response = match self.variables(info, raw_path, authority) {
            Ok(request) => self.apply(policies, &request, &mut decision).await.err(),
            Err(response) => Some(response),
        };
        decision
    }

    fn variables<'a>(
        &self,
        info: RequestInfo<'a>,
        path: &'a str,
        authority: Option<&'a str>,
    ) -> Result<Variables<'a>, LocalResponse> {
        let RequestInfo { host, query, method, headers, .. } = info;
        let authority = authority.or_else(|| headers.get(header::HOST)?.to_str().ok()).unwrap_or_default();
        // It becomes part of URLs that browsers and authentication servers trust.
        if !authority.is_empty() && (authority.contains('@') || authority.parse::<Authority>().is_err()) {
            return Err((StatusCode::BAD_REQUEST, "invalid Host header"));
        }

        let mut scheme = self.client.scheme;
        let mut client = self.client.address.ip();
        if self.worker.shared.behind_proxy {
            if let Some(forwarded) = last_item(headers, "x-forwarded-proto") {
                scheme = if forwarded.eq_ignore_ascii_case("https") { "https" } else { "http" };
            }
            if let Some(forwarded) = last_item(headers, "x-forwarded-for") {
                let with_port = || forwarded.parse::<SocketAddr>().ok().map(|address| address.ip());
                let address = forwarded.parse::<IpAddr>().ok().or_else(with_port);
                client = address.ok_or((StatusCode::BAD_REQUEST, "invalid X-Forwarded-For header"))?.to_canonical();
            }
        }

        Ok(Variables { scheme, host, authority, path, query, method, headers, client })
    }

    async fn apply(
        &self,
        policies: &Policies,
        request: &Variables<'_>,
        decision: &mut Decision,
    ) -> Result<(), LocalResponse> {
        if request.scheme == "https" {
            decision.hsts.clone_from(&policies.hsts);
        } else if let Some(status) = policies.https_redirect
            && !request.path.starts_with(ACME_CHALLENGES)
        {
            let location = format!("https://{}{}", request.host, request.request_uri());
            return Err(decision.redirect(status, location.as_bytes()));
        }

        if let Some(policy) = &policies.client_certificate {
            client_certificate::check(policy, self.client.tls.as_ref(), request, decision)?;
        }

        if let Some(cors) = &policies.cors {
            decision.response_headers.extend(cors.response_headers(request));
            if cors.is_preflight(request) {
                return Err((StatusCode::NO_CONTENT, ""));
            }
        }

        if let Some(root) = policies.app_root.as_ref().filter(|_| request.path == "/") {
            let location = format!("{}://{}{root}", request.scheme, request.authority);
            return Err(decision.redirect(StatusCode::FOUND, location.as_bytes()));
        }
        if let Some(redirect) = &policies.url_redirect {
            return Err(decision.redirect(redirect.status, redirect.location.render(request).as_bytes()));
        }

        let length = request.headers.get(header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
        if length.zip(policies.max_body_bytes).is_some_and(|(length, limit)| length > limit) {
            return Err((StatusCode::PAYLOAD_TOO_LARGE, "the request body is too large"));
        }

        if let Some(limits) = policies.limits.as_ref().filter(|limits| !contains(&limits.exempt, request.client)) {
            let limiter = &self.worker.shared.policies.limiter;
            decision.permit =
                limiter.admit(limits, self.route.namespace(), &self.route.name, request.client, Instant::now())?;
        }

        self.authorize(policies, request, decision).await?;
        if let Some(affinity) = &policies.affinity {
            decision.set_affinity(affinity, request);
        }

        Ok(())
    }

    async fn authorize(
        &self,
        policies: &Policies,
        request: &Variables<'_>,
        decision: &mut Decision,
    ) -> Result<(), LocalResponse> {
        if contains(&policies.denied_sources, request.client) {
            return Err(SOURCE_FORBIDDEN);
        }

        // First, because `satisfy_any` may skip the checks.
        if policies.basic_auth.is_some() {
            decision.request_headers.push(HeaderChange::Remove(header::AUTHORIZATION));
        }
        for name in policies.external_auth.iter().flat_map(|auth| &auth.response_headers) {
            decision.request_headers.extend(HeaderChange::remove_spellings(request.headers, name));
        }

        // With `satisfy_any` the first success decides, and otherwise the first failure.
        let is_final = |result: &Result<(), LocalResponse>| result.is_ok() == policies.satisfy_any;
        let mut result = Ok(());
        if let Some(allowed) = &policies.allowed_sources {
            result = if contains(allowed, request.client) { Ok(()) } else { Err(SOURCE_FORBIDDEN) };
            if is_final(&result) {
                return result;
            }
        }

        let mut challenge = None;
        if let Some(auth) = &policies.basic_auth {
            let requester = Requester { namespace: self.route.namespace(), client: request.client };
            let accepted = self.worker.shared.policies.passwords.check(auth, request.headers, requester).await?;
            challenge = (!accepted).then(|| HeaderChange::Add(header::WWW_AUTHENTICATE, auth.challenge()));
            result = if accepted { Ok(()) } else { Err((StatusCode::UNAUTHORIZED, "authentication is required")) };
        }

        if let Some(auth) = &policies.external_auth
            && (policies.basic_auth.is_none() || !is_final(&result))
        {
            result = self.authenticate(auth, request, decision).await;
        }

        decision.response_headers.extend(challenge.filter(|_| result.is_err()));
        result
    }
}

impl Policies {
    /// A stream has no requests, so only its source can be checked. Any other restriction closes it.
    /// `client` is `None` behind a proxy, whose address says nothing about its clients.
    pub(in crate::serve) fn admits_stream(&self, client: Option<IpAddr>) -> bool {
        let Some(client) = client else { return !self.restricts_access() };
        self.basic_auth.is_none()
            && self.external_auth.is_none()
            && self.client_certificate.is_none()
            && !contains(&self.denied_sources, client)
            && self.allowed_sources.as_ref().is_none_or(|allowed| contains(allowed, client))
    }
}

fn contains(ranges: &[IpNet], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}

/// The item that the proxy in front added to a list. Earlier ones come from its client.
fn last_item<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let line = headers.get_all(name).into_iter().next_back()?.as_bytes();
    let item = line.rsplit(|byte| *byte == b',').next()?;
    Some(std::str::from_utf8(item).unwrap_or_default().trim())
}
