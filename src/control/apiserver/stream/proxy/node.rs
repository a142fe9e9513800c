//! `nodes/NAME/proxy`: read-only access to a node's kubelet API, with this master's certificate.

use super::{Proxied, admit_proxy, redirect};
use crate::auth::Attributes;
use crate::dialer::Io;
use crate::http::{Handler, HttpResponse, RequestContext, buffered, relayed};
use crate::stream::{NodeAddress, node_address};
use crate::usage;
use crate::write::store_error;
use bytes::Bytes;
use http::header::{
    CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, HeaderValue, TRANSFER_ENCODING, X_CONTENT_TYPE_OPTIONS,
};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Key, Resource};
use raftsman_util::{http1, task};
use std::error::Error;
use std::time::Duration;
use tokio::time::timeout;

/// Clients name this port whatever the Node advertises.
const KUBELET_PORT: u16 = 10250;
/// Until the head of the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A node's page shares its origin with the dashboard, so it may run no script and load nothing.
const PAGE_POLICY: &str = "default-src 'none'; sandbox";

/// Forwards a request to the node. `/pods` is served from the store, so it also works for an unreachable node.
///
/// # Errors
///
/// 400 for a port that is not the kubelet's, 403 for logs without `nodes/log`, 404 for a missing node, 405 for a write,
/// 503 if the node is unreachable.
pub(crate) async fn node_proxy(
    handler: &Handler,
    proxied: &Proxied<'_>,
    ctx: &RequestContext,
    uri: &Uri,
) -> Result<HttpResponse, Status> {
    // The router also accepts a namespace in the path, and then authorizes the request by that namespace's RoleBindings.
    let Some(named) = uri.path().strip_prefix("/api/v1/nodes/") else {
        return Err(Status::new(404, "NotFound", "the node proxy is at /api/v1/nodes/NAME/proxy/"));
    };
    // `named` is `NAME/proxy/REST`. Unlike `proxied.rest`, it is not percent-decoded.
    let rest = format!("/{}", named.splitn(3, '/').nth(2).unwrap_or_default());

    admit_proxy(handler, proxied, ctx).await?;
    if !matches!(ctx.method, Method::GET | Method::HEAD) {
        return Err(Status::new(405, "MethodNotAllowed", "the node proxy supports only GET and HEAD"));
    }

    let name = proxied.reference.object_name()?;
    if matches!(proxied.rest, "/pods" | "/pods/") {
        return Ok(json_document(usage::node_pods(handler, name).await?));
    }
    if rest.starts_with("/logs") {
        authorize_logs(handler, ctx, name)?;
    }

    let node = find_node(handler, name).await?;
    check_port(proxied.reference.name, &node)?;

    let unreachable = |error: String| Status::unavailable(format!("node {name} ({node}) cannot be reached: {error}"));
    let connection = handler.nodes.connect_kubelet_api(&node).await.map_err(|error| unreachable(error.to_string()))?;

    let target = uri.query().map_or_else(|| rest.clone(), |query| format!("{rest}?{query}"));
    // None of the client's headers is forwarded: they may carry its credentials.
    let request =
        Request::builder().method(ctx.method.clone()).uri(target).header(HOST, node.to_string()).body(Full::default());
    let request = request.map_err(|error| Status::bad_request(format!("invalid path: {error}")))?;

    let response = timeout(RESPONSE_TIMEOUT, send(connection, request)).await.unwrap_or_else(|error| Err(error.into()));
    let response = response.map_err(|error| unreachable(error.to_string()))?;
    relay(response, name, uri)
}

/// Monitoring roles have `nodes/proxy` for metrics. It must not give them every container's log and the audit log.
fn authorize_logs(handler: &Handler, ctx: &RequestContext, node: &str) -> Result<(), Status> {
    let [verb, resource, name] = ["get", "nodes/log", node].map(str::to_owned);
    let attributes = Attributes { verb, resource, name, ..Attributes::default() };
    handler.api.access().authorize(&handler.api.store().view(), &ctx.user, &attributes)
}

/// Nodes are not trusted, so their headers are dropped. A client would follow a redirect with its credentials.
fn relay(response: Response<Incoming>, node: &str, uri: &Uri) -> Result<HttpResponse, Status> {
    let (head, body) = response.into_parts();
    // The kubelet API redirects only to add a slash to a directory's path.
    if head.status == StatusCode::MOVED_PERMANENTLY && !uri.path().ends_with('/') {
        return redirect(&format!("{}/", uri.path()));
    }
    if head.status.is_redirection() || head.status.is_informational() {
        return Err(Status::unavailable(format!("node {node} responded with {}, which is not forwarded", head.status)));
    }

    let mut response = Response::new(relayed(body, head.headers.contains_key(TRANSFER_ENCODING)));
    *response.status_mut() = head.status;
    let headers = response.headers_mut();
    for name in [CONTENT_TYPE, CONTENT_LENGTH] {
        if let Some(value) = head.headers.get(&name) {
            headers.insert(name, value.clone());
        }
    }
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(PAGE_POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));

    Ok(response)
}

async fn find_node(handler: &Handler, name: &str) -> Result<NodeAddress, Status> {
    let view = handler.api.store().read().await.map_err(|error| store_error(&error))?;
    if view.get(&Key::new(&Resource::from("nodes"), "", name)).is_none() {
        return Err(Status::not_found("", "nodes", name));
    }
    node_address(&view, name, handler.api.config().node_port)
}

/// `reference` is `[SCHEME:]NAME[:PORT]`, where a scheme requires the second colon.
fn check_port(reference: &str, node: &NodeAddress) -> Result<(), Status> {
    let port = reference.rsplit_once(':').map_or("", |(_, port)| port);
    if port.is_empty() || port.parse::<u16>().is_ok_and(|port| port == KUBELET_PORT || port == node.socket.port()) {
        return Ok(());
    }
    Err(Status::bad_request(format!(
        "the node proxy reaches only the kubelet API, not port {port:?} of node {}; omit the port, or use a pod's proxy",
        node.name
    )))
}

async fn send(
    connection: Box<dyn Io>,
    request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) = http1::handshake(connection).await?;
    task::spawn(connection);
    Ok(sender.send_request(request).await?)
}

fn json_document(body: Vec<u8>) -> HttpResponse {
    let mut response = Response::new(buffered(Bytes::from(body)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
