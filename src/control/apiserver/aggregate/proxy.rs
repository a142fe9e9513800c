//! Proxies requests to aggregated API servers.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kube-aggregator/pkg/apiserver/handler_proxy.go`.

use super::ApiService;
use crate::auth::{EXTRA_HEADER_PREFIX, GROUP_HEADER, USER_HEADER, UserInfo};
use crate::dialer::{ClientTunnel, DialTarget, TargetRef, Trust, dial, dial_exclusive, exchange, tls_connect};
use crate::http::{Handler, HttpResponse, buffered, relayed};
use crate::stream::NodeClients;
use crate::write::Api;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, Collected, Full, Limited};
use hyper::body::{Body as HttpBody, Incoming};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftsman_apimachinery::status::Status;
use serde_json::Value;
use std::error::Error;
use std::time::Duration;

/// Timeout for this server's own requests, such as discovery.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Each attempt of an availability check picks an endpoint anew.
const CHECK_ATTEMPTS: usize = 5;
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// The socket of a server takes this much without being read.
const SMALL_BODY_BYTES: u64 = 32 << 10;
/// Error messages are truncated because they end up in conditions and Events.
const MAX_ERROR_CHARS: usize = 1000;
/// Prefixes of the headers that assert an identity. The client's are removed; only the identity that this master
/// authenticated is sent.
const IDENTITY_HEADER_PREFIXES: [&str; 2] = ["x-remote-", "impersonate-"];
/// Characters that a header name cannot contain.
const HEADER_NAME_ESCAPES: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'(')
    .add(b')')
    .add(b',')
    .add(b'/')
    .add(b':')
    .add(b';')
    .add(b'<')
    .add(b'=')
    .add(b'>')
    .add(b'?')
    .add(b'@')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'{')
    .add(b'}')
    .add(b'%');

/// The parts of a client's request that are forwarded, besides its body.
pub(crate) struct RequestHead<'a> {
    pub method: &'a Method,
    pub uri: &'a Uri,
    pub headers: &'a HeaderMap,
}

impl ApiService {
    fn unreachable(&self, error: &dyn std::fmt::Display) -> Status {
        Status::unavailable(format!("error trying to reach service {}/{}: {error}", self.namespace, self.service))
    }

    /// Clients expect that an APIService which responds also has the `Available` condition.
    ///
    /// # Errors
    /// 503 if the last check failed, or there has been none.
    pub(super) fn ensure_available(&self) -> Result<(), Status> {
        if self.is_available {
            return Ok(());
        }

        Err(self.unreachable(&format_args!("APIService {} is not available; see its conditions", self.name)))
    }

    /// Sends a request with this master's client certificate, on behalf of the user.
    pub(super) async fn send<B>(
        &self,
        (api, nodes): (&Api, &NodeClients),
        user: &UserInfo,
        mut request: Request<B>,
    ) -> Result<Response<Incoming>, Status>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let address = format!("https:{}:{}", self.service, self.port);
        let proxy_target = TargetRef { plural: "services", namespace: &self.namespace, name: &address };
        // A 404 would tell the client that the object which it asked for is gone.
        let backend = DialTarget::resolve(&api.store().view(), api.config().node_port, &proxy_target)
            .map_err(|error| if error.code == 404 { Status::unavailable(error.message) } else { error })?;

        let host = format!("{}.{}.svc", self.service, self.namespace);
        let trust = match &self.ca_bundle {
            None => Trust::SkipVerify,
            Some(pem) if pem.is_empty() => Trust::System,
            Some(pem) => Trust::CaBundle(pem),
        };

        let is_small = request.body().size_hint().upper().is_some_and(|bytes| bytes <= SMALL_BODY_BYTES);
        let can_stall = !(is_small || request.body().is_end_stream()) || request.headers().contains_key(UPGRADE);
        let io = if can_stall { dial_exclusive(nodes, &backend).await? } else { dial(nodes, &backend).await? };

        let identity = nodes.identity();
        let io = tls_connect(io, &host, &trust, identity.as_ref()).await.map_err(|error| self.unreachable(&error))?;

        set_identity_headers(user, request.headers_mut());
        if let Ok(host) = HeaderValue::from_str(&host) {
            request.headers_mut().insert(HOST, host);
        }
        exchange(io, request).await.map_err(|error| self.unreachable(&error))
    }

    /// Proxies a request and its response.
    ///
    /// # Errors
    /// 503 if the APIService is not available, or its server cannot be reached.
    pub(crate) async fn proxy<B>(
        &self,
        handler: &Handler,
        user: &UserInfo,
        head: RequestHead<'_>,
        body: B,
        upgrade: Option<ClientTunnel>,
    ) -> Result<HttpResponse, Status>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        self.ensure_available()?;

        let RequestHead { method, uri, headers } = head;
        let mut request = Request::new(body);
        *request.method_mut() = method.clone();
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = path.parse().unwrap_or_else(|_| Uri::from_static("/"));
        *request.headers_mut() = headers.clone();

        let forwarded = request.headers_mut();
        forwarded.remove(TRANSFER_ENCODING);
        if upgrade.is_none() {
            forwarded.remove(CONNECTION);
            forwarded.remove(UPGRADE);
        }

        let mut response = self.send((&handler.api, &handler.nodes), user, request).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(client) = upgrade
        {
            client.splice(&mut response);
            return Ok(Response::from_parts(response.into_parts().0, buffered(Bytes::new())));
        }

        let (mut parts, body) = response.into_parts();
        let is_chunked = parts.headers.remove(TRANSFER_ENCODING).is_some();
        parts.headers.remove(CONNECTION);
        Ok(Response::from_parts(parts, relayed(body, is_chunked)))
    }

    /// Fetches a discovery document as `system:aggregator`.
    ///
    /// # Errors
    /// The server does not return one.
    pub(super) async fn document(&self, api: &Api, nodes: &NodeClients, path: &str) -> Result<Value, Status> {
        self.get((api, nodes), &aggregator_user(), path).await
    }

    /// Requests the discovery document several times at once, so that one lost endpoint rarely fails the check. As
    /// upstream, only the status code counts.
    ///
    /// # Errors
    /// In each attempt, the server cannot be reached or returns an error status.
    pub(super) async fn check(&self, api: &Api, nodes: &NodeClients) -> Result<(), Status> {
        let user = aggregator_user();
        let path = format!("/apis/{}/{}", self.group, self.version);

        let attempts = (0..CHECK_ATTEMPTS).map(|_| Box::pin(self.open((api, nodes), &user, &path)));
        self.with_timeout(futures::future::select_ok(attempts)).await.map(drop)
    }

    /// Gets JSON on behalf of a user.
    ///
    /// # Errors
    /// The server returns no JSON or an error status. The server's own message is used, if it has one.
    pub(super) async fn get(
        &self,
        clients: (&Api, &NodeClients),
        user: &UserInfo,
        path: &str,
    ) -> Result<Value, Status> {
        let fetch = async { self.read(self.open(clients, user, path).await?).await };
        let body = self.with_timeout(fetch).await?;

        serde_json::from_slice(&body).map_err(|error| self.unreachable(&error))
    }

    /// Sends a GET request, and returns the unread body of a successful response.
    async fn open(&self, clients: (&Api, &NodeClients), user: &UserInfo, path: &str) -> Result<Incoming, Status> {
        let request = Request::get(path).body(Full::new(Bytes::new())).map_err(|error| self.unreachable(&error))?;
        let (head, body) = self.send(clients, user, request).await?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }

        let status: Value = serde_json::from_slice(&self.read(body).await?).unwrap_or_default();
        Err(match status["message"].as_str() {
            Some(message) => Status::unavailable(message.chars().take(MAX_ERROR_CHARS).collect::<String>()),
            None => self.unreachable(&format!("unexpected status {} for {path}", head.status)),
        })
    }

    async fn read(&self, body: Incoming) -> Result<Bytes, Status> {
        let collected = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        collected.map(Collected::to_bytes).map_err(|error| self.unreachable(&error))
    }

    async fn with_timeout<T>(&self, request: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let result = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
        result.unwrap_or_else(|_| Err(self.unreachable(&"request timed out")))
    }
}

fn aggregator_user() -> UserInfo {
    UserInfo::new("system:aggregator", [crate::auth::MASTERS.to_owned()])
}

/// Sets the identity headers for the user and removes any that the client supplied.
fn set_identity_headers(user: &UserInfo, headers: &mut HeaderMap) {
    let supplied: Vec<HeaderName> = headers
        .keys()
        .filter(|name| IDENTITY_HEADER_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix)))
        .cloned()
        .collect();
    supplied.iter().for_each(|name| drop(headers.remove(name)));
    headers.remove(AUTHORIZATION);

    let mut append = |name: &str, value: &str| {
        // Names of users and groups may be any UTF-8, and `HeaderValue::from_str` accepts only ASCII.
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_bytes(value.as_bytes()))
        {
            headers.append(name, value);
        }
    };
    append(USER_HEADER, &user.name);
    user.groups.iter().for_each(|group| append(GROUP_HEADER, group));
    for (key, values) in &user.extra {
        let key = utf8_percent_encode(key, HEADER_NAME_ESCAPES);
        values.iter().for_each(|value| append(&format!("{EXTRA_HEADER_PREFIX}{key}"), value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_headers_keep_non_ascii_names() {
        let mut headers = HeaderMap::new();

        set_identity_headers(&UserInfo::new("zoë", ["équipe".to_owned()]), &mut headers);

        assert_eq!(headers[USER_HEADER].as_bytes(), "zoë".as_bytes());
        assert!(headers.get_all(GROUP_HEADER).iter().any(|group| group.as_bytes() == "équipe".as_bytes()));
    }
}
