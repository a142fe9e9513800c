//! `pods/NAME/proxy` and `services/NAME/proxy`: HTTP to a port of a pod, through its node.

mod links;
mod node;

pub(crate) use node::node_proxy;

use crate::dialer::{DialTarget, Io, TargetRef, Trust, dial, dial_exclusive, exchange, tls_connect};
use crate::http::{Handler, HttpResponse, RequestContext, buffered, relayed};
use crate::shares;
use crate::write::{Caller, Target};
use bytes::Bytes;
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, HeaderMap,
    HeaderName, HeaderValue, LOCATION, TRANSFER_ENCODING, UPGRADE,
};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Incoming};
use hyper::upgrade::OnUpgrade;
use links::LinkRewriter;
use raftsman_apimachinery::status::Status;
use raftsman_resources::kind::Subresource;
use serde_json::json;
use std::error::Error;
use std::sync::Arc;

/// Hop-by-hop headers (RFC 9110, 7.6.1), and the credentials that the client meant only for this server.
const STRIPPED_HEADERS: [HeaderName; 8] = [
    CONNECTION,
    TRANSFER_ENCODING,
    UPGRADE,
    AUTHORIZATION,
    // Rewriting links requires an uncompressed body.
    ACCEPT_ENCODING,
    HOST,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("te"),
];
/// Maximum size of an HTML page whose links are rewritten.
const MAX_HTML_BYTES: usize = 16 << 20;
/// Without `allow-same-origin`, a pod's page has an opaque origin and cannot act as the user who views it.
const SANDBOX_POLICY: &str = "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads";

/// The target of a proxy request, parsed from its path.
pub(crate) struct Proxied<'a> {
    /// The pod or service.
    pub reference: TargetRef<'a>,
    /// The path after `proxy`, with its leading slash.
    pub rest: &'a str,
}

/// Runs admission for a request to the proxy of a pod, a Service or a node.
///
/// # Errors
///
/// Admission errors, and 404.
async fn admit_proxy(handler: &Handler, proxied: &Proxied<'_>, ctx: &RequestContext) -> Result<(), Status> {
    let TargetRef { plural, namespace, .. } = proxied.reference;
    let target = Target::named("", "v1", plural, namespace, proxied.reference.object_name()?)
        .ok_or_else(|| Status::internal(format!("{plural} are not served")))?;
    let options = json!({ "kind": target.info().proxy_options(), "apiVersion": "v1", "path": proxied.rest });
    let caller = Caller::client(ctx.user.clone(), ctx.default_field_manager());
    handler.api.admit_connect(&caller, &target.with_subresource(Subresource::Proxy), &options, &ctx.warnings).await
}

/// Forwards a request and returns the response.
///
/// # Errors
///
/// 400 for an invalid name, 404 for a missing object, 503 if there is no endpoint or it is unreachable.
pub(crate) async fn proxy<B>(
    handler: &Arc<Handler>,
    proxied: &Proxied<'_>,
    ctx: &RequestContext,
    uri: &Uri,
    body: B,
    upgrade: Option<OnUpgrade>,
) -> Result<HttpResponse, Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    // Redirect to a trailing slash; otherwise relative links would resolve outside `…/proxy`.
    if proxied.rest.is_empty() && matches!(ctx.method, Method::GET | Method::HEAD) {
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        return redirect(&format!("{}/{query}", uri.path()));
    }

    admit_proxy(handler, proxied, ctx).await?;

    let target =
        DialTarget::resolve_pod(&handler.api.store().view(), handler.api.config().node_port, &proxied.reference)?;
    let has_input = upgrade.is_some() || !body.is_end_stream();
    let io =
        if has_input { dial_exclusive(&handler.nodes, &target).await? } else { dial(&handler.nodes, &target).await? };
    let unreachable =
        |error: &dyn Error| Status::unavailable(format!("error trying to reach {}: {error}", target.describe()));
    let io: Box<dyn Io> = if target.https {
        tls_connect(io, "localhost", &Trust::SkipVerify, None).await.map_err(|error| unreachable(&error))?
    } else {
        io
    };

    let request = backend_request(&target, proxied, ctx, uri, body, upgrade.is_some());
    let mut response = exchange(io, request).await.map_err(|error| unreachable(&error))?;

    if response.status() == StatusCode::SWITCHING_PROTOCOLS
        && let Some(client) = ctx.tunnel(upgrade)
    {
        client.splice(&mut response);
        let (parts, _) = response.into_parts();
        return Ok(Response::from_parts(parts, buffered(Bytes::new())));
    }

    let prefix = uri.path().strip_suffix(proxied.rest).unwrap_or(uri.path());
    rewrite_response(response, &LinkRewriter { prefix, host: &target.host }).await
}

fn redirect(to: &str) -> Result<HttpResponse, Status> {
    let mut response = Response::new(buffered(Bytes::new()));
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    let to = HeaderValue::from_bytes(to.as_bytes())
        .map_err(|_| Status::bad_request("the path has unprintable characters"))?;
    response.headers_mut().insert(LOCATION, to);
    Ok(response)
}

/// Builds the request to the pod.
fn backend_request<B>(
    target: &DialTarget,
    proxied: &Proxied<'_>,
    ctx: &RequestContext,
    uri: &Uri,
    body: B,
    upgrades: bool,
) -> Request<B> {
    let mut path = if proxied.rest.is_empty() { "/".to_owned() } else { proxied.rest.to_owned() };
    // Use the raw path, because the parsed one is percent-decoded. Its form is
    // `/api/v1/namespaces/NAMESPACE/pods/NAME/proxy/REST`, and the namespace or name may also be "proxy".
    if let Some(rest) = uri.path().splitn(9, '/').nth(8) {
        path = format!("/{rest}");
    }
    if let Some(query) = uri.query() {
        path = format!("{path}?{query}");
    }

    let mut request = Request::new(body);
    *request.method_mut() = ctx.method.clone();
    *request.uri_mut() = path.parse().unwrap_or_else(|_| Uri::from_static("/"));

    let headers = request.headers_mut();
    *headers = ctx.headers.clone();
    let wanted = headers.get(UPGRADE).cloned().filter(|_| upgrades);
    STRIPPED_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
    if let Some(wanted) = wanted {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, wanted);
    }

    let mut set_header = |name: HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            headers.insert(name, value);
        }
    };
    set_header(HOST, &target.host);
    set_header(HeaderName::from_static("x-forwarded-uri"), uri.path());
    set_header(HeaderName::from_static("x-forwarded-proto"), "https");

    request
}

/// Builds the response to the client, rewriting redirects and links to go through the proxy.
async fn rewrite_response(response: Response<Incoming>, links: &LinkRewriter<'_>) -> Result<HttpResponse, Status> {
    let (mut parts, body) = response.into_parts();
    let is_chunked = parts.headers.contains_key(TRANSFER_ENCODING);
    STRIPPED_HEADERS.iter().filter(|name| **name != HOST).for_each(|name| drop(parts.headers.remove(name)));
    // Browsers enforce every policy of a response, so the pod's own can only add restrictions.
    parts.headers.append(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX_POLICY));
    if let Some(to) = header_string(&parts.headers, &LOCATION)
        && let Ok(to) = HeaderValue::from_bytes(links.rewrite_url(&to).as_bytes())
    {
        parts.headers.insert(LOCATION, to);
    }
    let page = header_string(&parts.headers, &CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
    if page {
        let announced = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        let _reservation = shares::reserve(announced.unwrap_or(MAX_HTML_BYTES).min(MAX_HTML_BYTES))?;

        let page = http_body_util::Limited::new(body, MAX_HTML_BYTES).collect().await;
        let page =
            page.map_err(|error| Status::unavailable(format!("failed to read the proxied page: {error}")))?.to_bytes();
        let page = links.rewrite_html(&page);
        parts.headers.insert(CONTENT_LENGTH, HeaderValue::from(page.len()));
        return Ok(Response::from_parts(parts, buffered(page)));
    }
    Ok(Response::from_parts(parts, relayed(body, is_chunked)))
}

fn header_string(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}
