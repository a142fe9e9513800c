//! External authentication, with the request headers that ingress-nginx sends.

use crate::header_value::utf8_value;
use crate::plan::matching::RequestInfo;
use crate::plan::normalize;
use crate::plan::route::HeaderChange;
use crate::plan::table::Protocol;
use crate::serve::body::RequestBody;
use crate::serve::forward::{ForwardOptions, forward};
use crate::serve::handler::choose_weighted;
use crate::serve::headers;
use crate::serve::policy::decision::{Decision, LocalResponse, PolicyContext};
use crate::serve::policy::template::Variables;
use crate::serve::policy::{AuthServer, ExternalAuth};
use crate::serve::sender::HttpVersion;
use crate::serve::spellings::{has_parent_segment, readings};
use crate::serve::upstream::Pool;
use http::{HeaderValue, Request, StatusCode, Version, header, request, response};
use std::sync::Arc;
use std::time::Duration;

const AUTH_TIMEOUT: Duration = Duration::from_secs(60);
/// Only rules for all paths match this.
const UNNAMED_PATH: &str = "/unnamed-5d0c1f6e";
const AUTH_FAILED: LocalResponse =
    (StatusCode::INTERNAL_SERVER_ERROR, "the authentication server failed: see the gateway's log");

impl PolicyContext<'_> {
    pub(super) async fn authenticate(
        &self,
        auth: &ExternalAuth,
        request: &Variables<'_>,
        decision: &mut Decision,
    ) -> Result<(), LocalResponse> {
        let asking = self.ask(auth, request, &decision.certificate_headers);
        let result = Box::pin(tokio::time::timeout(AUTH_TIMEOUT, asking)).await;
        let response = result.unwrap_or(Err("timed out")).map_err(|error| {
            tracing::warn!(route = self.route.name, error, "external authentication failed");
            AUTH_FAILED
        })?;

        let copy = |name: &header::HeaderName| -> Vec<HeaderChange> {
            let values = response.headers.get_all(name).into_iter();
            values.map(|value| HeaderChange::Add(name.clone(), value.clone())).collect()
        };
        let cookies = copy(&header::SET_COOKIE);
        let changes =
            if auth.always_set_cookie { &mut decision.response_headers } else { &mut decision.success_headers };
        changes.extend(cookies);

        match (response.status, &auth.sign_in) {
            (status, _) if status.is_success() => {
                decision.request_headers.extend(auth.response_headers.iter().flat_map(copy));
                Ok(())
            }
            (StatusCode::UNAUTHORIZED, Some(sign_in)) => {
                Err(decision.redirect(StatusCode::FOUND, sign_in.render(request).as_bytes()))
            }
            (StatusCode::UNAUTHORIZED, None) => {
                decision.response_headers.extend(copy(&header::WWW_AUTHENTICATE));
                Err((StatusCode::UNAUTHORIZED, "authentication is required"))
            }
            (StatusCode::FORBIDDEN, _) => Err((StatusCode::FORBIDDEN, "the authentication server denied the request")),
            (status, _) => {
                tracing::warn!(route = self.route.name, %status, "unexpected status from the authentication server");
                Err(AUTH_FAILED)
            }
        }
    }

    async fn ask(
        &self,
        auth: &ExternalAuth,
        request: &Variables<'_>,
        certificate_headers: &[HeaderChange],
    ) -> Result<response::Parts, &'static str> {
        let mut parts = self.build_request(auth, request).ok_or("the URL or a header is not valid")?;
        HeaderChange::apply(certificate_headers, &mut parts.headers);
        // A variable may come from the client.
        if has_parent_segment(parts.uri.path()) {
            return Err("the URL's path contains a .. segment");
        }

        let pool = self.select_pool(&auth.server, &mut parts, request.host).await?;
        let version = if pool.backend().protocol == Protocol::H2c { HttpVersion::Http2 } else { HttpVersion::Http1 };
        if version == HttpVersion::Http2 {
            parts.version = Version::HTTP_2;
            headers::set_uri(&mut parts, None, version).map_err(|_| "the URL is not valid")?;
            if pool.backend().tls.is_some() {
                headers::set_https_scheme(&mut parts);
            }
        }

        let mut request = Request::from_parts(parts, RequestBody::Buffered(None));
        let reply = forward(self.worker, &pool, &mut request, ForwardOptions::new(version, None)).await;
        Ok(reply.map_err(|_| "no endpoint responded")?.parts)
    }

    fn build_request(&self, auth: &ExternalAuth, request: &Variables<'_>) -> Option<request::Parts> {
        let (mut parts, ()) = Request::new(()).into_parts();

        // As HTTP/2, so that several `Cookie` headers are joined.
        parts.headers = request.headers.clone();
        parts.version = Version::HTTP_2;
        parts.headers.insert(header::HOST, HeaderValue::from_str(request.authority).ok()?);
        headers::prepare_request(&mut parts, self.client, self.worker.shared.behind_proxy, HttpVersion::Http1);
        parts.headers.remove(header::CONTENT_LENGTH);

        // As in nginx: some servers read `X_Original_URL` as `X-Original-URL`.
        for name in request.headers.keys().filter(|name| name.as_str().contains('_')) {
            parts.headers.remove(name);
        }

        parts.method = auth.method.clone().unwrap_or_default();
        parts.uri = auth.path.render(request).parse::<http::uri::PathAndQuery>().ok()?.into();

        let uri = request.request_uri();
        // Servers decide by these, so none may come from the client.
        for (name, value) in [
            ("host", auth.host.render(request)),
            ("x-original-url", format!("{}://{}{uri}", request.scheme, request.authority)),
            ("x-original-method", request.method.to_string()),
            ("x-forwarded-method", request.method.to_string()),
            ("x-forwarded-host", request.authority.to_owned()),
            ("x-original-uri", uri.clone()),
            ("x-forwarded-uri", uri.clone()),
            ("x-auth-request-redirect", uri),
            ("x-scheme", request.scheme.to_owned()),
            ("x-forwarded-proto", request.scheme.to_owned()),
            ("x-forwarded-for", request.client.to_string()),
            ("x-real-ip", request.client.to_string()),
        ] {
            parts.headers.insert(name, utf8_value(value).ok()?);
        }

        for (name, value) in &auth.request_headers {
            parts.headers.insert(name, utf8_value(value.render(request)).ok()?);
        }

        Some(parts)
    }

    async fn select_pool(
        &self,
        server: &AuthServer,
        parts: &mut request::Parts,
        client_host: &str,
    ) -> Result<Arc<Pool>, &'static str> {
        let (host, port, tls, served) = match server {
            AuthServer::Backend(index) => {
                return self.active.pool(*index).cloned().ok_or("the Service does not exist");
            }
            AuthServer::Routed { namespace } => return self.routed_pool(parts, namespace, client_host),
            AuthServer::Dns { host, port, tls, served } => (host, *port, *tls, served),
        };

        let shared = &self.worker.shared;
        let share = shared.routing().idle_share(self.route.namespace());
        let auth_host = shared.policies.auth_hosts.resolve(host, port, shared.workers, share).await;

        match served {
            Some(served) if served.addresses.iter().any(|own| auth_host.addresses.contains(own)) => {
                self.routed_pool(parts, &served.namespace, client_host)
            }
            _ if auth_host.addresses.is_empty() => Err("the host name does not resolve"),
            _ if tls && auth_host.has_public_address() => Ok(auth_host.public),
            _ => Err("the host is neither this gateway nor a public HTTPS server: name the server by its Service"),
        }
    }

    /// Also applies the route's rewrites to the request.
    fn routed_pool(
        &self,
        parts: &mut request::Parts,
        namespace: &str,
        client_host: &str,
    ) -> Result<Arc<Pool>, &'static str> {
        let host = parts.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let host = headers::without_port(host).trim_end_matches('.').to_ascii_lowercase();
        let path = normalize::canonical(parts.uri.path()).into_owned();
        if !readings(&path, 0).is_empty() || headers::remove_dot_segments(&path).is_some() {
            return Err("the URL's path is ambiguous");
        }

        let query = parts.uri.query();
        let method = &parts.method;
        let headers = &parts.headers;
        let info = RequestInfo { host: &host, path: &path, query, method, headers };

        let routing = self.worker.shared.routing();
        let table = &routing.table;
        let listener = self.client.listener;
        let (rule, route) = table.find(listener, &info).ok_or("no route matches the URL")?;

        if route.restricts_access() {
            return Err("the URL's route restricts access");
        }
        if table.over_limit.contains(namespace) {
            return Err("the URL's namespace exceeds its share of memory");
        }
        if route.namespace() != namespace {
            return Err("the URL's route belongs to another namespace");
        }
        if route.redirect.is_some() || route.policies.as_ref().is_some_and(|policies| policies.url_redirect.is_some()) {
            return Err("the URL's route is a redirect");
        }

        // If the server's own rule is missing, an application that answers every path with 200 would admit everyone.
        let catch_all = table.find(listener, &RequestInfo { path: UNNAMED_PATH, ..info });
        if host == client_host && catch_all.is_some_and(|(catch_all, _)| catch_all.route == rule.route) {
            return Err("only a catch-all rule matches the URL: add a rule for its path, or name the Service");
        }

        if let Some(rewritten) = route.rewrite.path.as_ref().map(|change| change.apply(&path, rule.prefix_len)) {
            if has_parent_segment(&rewritten) {
                return Err("the rewritten path contains a .. segment");
            }
            headers::set_uri(parts, Some(&rewritten), HttpVersion::Http1)
                .map_err(|_| "the rewritten path is not valid")?;
        }

        let chosen = choose_weighted(&route.backends).ok_or("the URL's route has no backend")?;
        if let Some(host) = &route.rewrite.host {
            parts.headers.insert(header::HOST, host.clone());
        }
        HeaderChange::apply(&route.request_headers, &mut parts.headers);
        HeaderChange::apply(&chosen.request_headers, &mut parts.headers);

        chosen.backend.and_then(|index| routing.pool(index)).cloned().ok_or("the URL's route has no backend")
    }
}
