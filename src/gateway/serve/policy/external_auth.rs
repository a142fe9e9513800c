//! External authentication, with the request headers that ingress-nginx sends.

use crate::plan::matching::RequestInfo;
use crate::plan::normalize;
use crate::plan::route::HeaderChange;
use crate::plan::table::{Backend, Protocol};
use crate::serve::body::RequestBody;
use crate::serve::forward::{ForwardOptions, forward};
use crate::serve::handler::choose_weighted;
use crate::serve::headers;
use crate::serve::policy::decision::{Decision, LocalResponse, PolicyContext};
use crate::serve::policy::template::Variables;
use crate::serve::policy::{AuthServer, BackendTls, ExternalAuth, ServerVerification};
use crate::serve::upstream::Pool;
use http::{HeaderValue, Request, StatusCode, Version, header, request, response};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const AUTH_TIMEOUT: Duration = Duration::from_secs(60);
const AUTH_FAILED: LocalResponse =
    (StatusCode::INTERNAL_SERVER_ERROR, "the authentication server failed: see the gateway's log");

impl PolicyContext<'_> {
    pub(super) async fn authenticate(
        &self,
        auth: &ExternalAuth,
        request: &Variables<'_>,
        decision: &mut Decision,
    ) -> Result<(), LocalResponse> {
        let result = Box::pin(tokio::time::timeout(AUTH_TIMEOUT, self.ask(auth, request))).await;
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

    async fn ask(&self, auth: &ExternalAuth, request: &Variables<'_>) -> Result<response::Parts, &'static str> {
        let mut parts = self.build_request(auth, request).ok_or("the URL or a header is not valid")?;
        let pool = match &auth.server {
            AuthServer::Backend(index) => self.routing.pool(*index).cloned().ok_or("the Service does not exist")?,
            AuthServer::Routed { namespace } => self.routed_pool(&mut parts, namespace.as_deref())?,
            AuthServer::Public { host, port, tls } => self.public_pool(host, *port, *tls).await?,
        };
        let http2 = pool.backend().protocol == Protocol::H2c;
        if http2 {
            parts.version = Version::HTTP_2;
            headers::set_uri(&mut parts, None, true).map_err(|_| "the URL is not valid")?;
        }
        let request = Request::from_parts(parts, RequestBody::Buffered(None));
        let reply = forward(self.worker, &pool, request, ForwardOptions::new(http2, None)).await;
        Ok(reply.map_err(|_| "no endpoint responded")?.response.into_parts().0)
    }

    fn build_request(&self, auth: &ExternalAuth, request: &Variables<'_>) -> Option<request::Parts> {
        let (mut parts, ()) = Request::new(()).into_parts();
        // As HTTP/2, so that several `Cookie` headers are joined.
        (parts.headers, parts.version) = (request.headers.clone(), Version::HTTP_2);
        parts.headers.insert(header::HOST, HeaderValue::from_str(request.authority).ok()?);
        headers::prepare_request(&mut parts, self.client, self.worker.shared.behind_proxy, false);
        parts.headers.remove(header::CONTENT_LENGTH);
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
            ("x-real-ip", request.client.to_string()),
        ] {
            parts.headers.insert(name, HeaderValue::try_from(value).ok()?);
        }
        for (name, value) in &auth.request_headers {
            parts.headers.insert(name, HeaderValue::try_from(value.render(request)).ok()?);
        }
        Some(parts)
    }

    /// Also applies the route's path rewrite to the request.
    fn routed_pool(&self, parts: &mut request::Parts, namespace: Option<&str>) -> Result<Arc<Pool>, &'static str> {
        let host = parts.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let host = headers::without_port(host).trim_end_matches('.').to_ascii_lowercase();
        let path = normalize::canonical(parts.uri.path()).into_owned();
        let lenient = normalize::lenient(&path);
        if lenient.is_some() || headers::remove_dot_segments(&path).is_some() {
            return Err("the URL's path is ambiguous");
        }
        let (query, method, headers) = (parts.uri.query(), &parts.method, &parts.headers);
        let info = RequestInfo { host: &host, path: &path, query, method, headers };
        let (rule, route) = self.routing.table.find(self.client.listener, &info).ok_or("no route matches the URL")?;
        if route.restricts_access() {
            return Err("the URL's route restricts access");
        }
        let owner = route.name.split([' ', '/']).nth(1);
        if namespace.is_some() && owner != namespace {
            return Err("the URL's route belongs to another namespace");
        }
        if let Some(rewritten) = route.rewrite.path.as_ref().map(|change| change.apply(&path, rule.prefix_len)) {
            headers::set_uri(parts, Some(&rewritten), false).map_err(|_| "the rewritten path is not valid")?;
        }
        let backend = choose_weighted(&route.backends).and_then(|chosen| chosen.backend);
        backend.and_then(|index| self.routing.pool(index)).cloned().ok_or("the URL's route has no backend")
    }

    /// Connects to the addresses that were checked, so a second DNS response cannot replace them.
    async fn public_pool(&self, host: &str, port: u16, tls: bool) -> Result<Arc<Pool>, &'static str> {
        let addresses = tokio::net::lookup_host((host, port)).await.map_err(|_| "the host name does not resolve")?;
        let addresses: Vec<SocketAddr> = addresses.filter(|address| is_public(address.ip())).collect();
        if addresses.is_empty() {
            return Err("the host has no public address: use a Service");
        }
        let verification = Some(ServerVerification::default());
        let tls =
            tls.then(|| Arc::new(BackendTls { server_name: Some(host.to_owned()), verification, identity: None }));
        let pool = Pool::new(Backend { port, tls, ..Backend::default() }, self.worker.shared.workers);
        pool.set_endpoints(&addresses);
        Ok(Arc::new(pool))
    }
}

/// Whether the address is global unicast, by IANA's registries of special-purpose addresses.
fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => !matches!(
            address.octets(),
            [0 | 10 | 127 | 224..=255, ..]
                | [100, 64..=127, ..]
                | [169, 254, ..]
                | [172, 16..=31, ..]
                | [192, 168, ..]
                | [192, 0, 0 | 2, _]
                | [198, 18 | 19, ..]
                | [198, 51, 100, _]
                | [203, 0, 113, _]
                // Azure's platform services.
                | [168, 63, 129, 16]
        ),
        IpAddr::V6(address) => match address.segments() {
            [0x2001, 0..=0x1FF | 0xDB8, ..] | [0x2002, ..] => false,
            [first, ..] => (0x2000..0x3FFF).contains(&first),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_global_addresses_are_public() {
        let private =
            ["0.0.0.0", "10.1.2.3", "100.64.0.1", "169.254.1.1", "172.31.0.1", "::1", "::ffff:10.0.0.1", "fd00::1"];
        for address in private {
            assert!(!is_public(address.parse().unwrap()), "{address}");
        }
        for address in ["172.32.0.1", "100.128.0.1", "2a00::1"] {
            assert!(is_public(address.parse().unwrap()), "{address}");
        }
    }
}
