//! `nodes/NAME/proxy`: read-only access to a node's kubelet API, with this master's certificate.

use super::links::LinkRewriter;
use super::{Proxied, admit_proxy, rewrite_response};
use crate::dialer::Io;
use crate::http::{Handler, HttpResponse, RequestContext, buffered};
use crate::stream::{NodeAddress, node_address};
use crate::usage;
use crate::write::store_error;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, HeaderValue};
use http::{Method, Request, Response, Uri};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Key, Resource};
use std::error::Error;
use std::time::Duration;
use tokio::time::timeout;

/// Clients name this port whatever the Node advertises.
const KUBELET_PORT: u16 = 10250;
/// Until the head of the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Forwards a request to the node. `/pods` is served from the store, so it also works for an unreachable node.
///
/// # Errors
///
/// 400 for a port that is not the kubelet's, 404 for a missing node, 405 for a write, 501 for an agent without the
/// kubelet API, 503 if it is unreachable.
pub(crate) async fn node_proxy(
    front: &Handler,
    proxied: &Proxied<'_>,
    ctx: &RequestContext,
    uri: &Uri,
) -> Result<HttpResponse, Status> {
    admit_proxy(front, proxied, ctx).await?;
    if !matches!(ctx.method, Method::GET | Method::HEAD) {
        return Err(Status::new(405, "MethodNotAllowed", "the node proxy supports only GET and HEAD"));
    }
    let name = proxied.reference.object_name()?;
    if matches!(proxied.rest, "/pods" | "/pods/") {
        return Ok(document("application/json", usage::node_pods(front, name).await?));
    }
    let node = find_node(front, name).await?;
    check_port(proxied.reference.name, &node)?;
    let unreachable = |error: String| Status::unavailable(format!("node {name} ({node}) cannot be reached: {error}"));
    let connection = front.nodes.connect_kubelet_api(&node).await.map_err(|error| unreachable(error.to_string()))?;
    let Some(connection) = connection else {
        if proxied.rest != "/metrics" {
            let message = format!("the version of node {name} serves only /metrics and /pods; upgrade it");
            return Err(Status::new(501, "NotImplemented", message));
        }
        let metrics = usage::scrape_metrics(&front.nodes, &node).await.map_err(unreachable)?;
        return Ok(document("text/plain; version=0.0.4; charset=utf-8", metrics.into_bytes()));
    };
    // Use the raw path, because the parsed one is percent-decoded. Its form is `/api/v1/nodes/NAME/proxy/REST`.
    let rest = format!("/{}", uri.path().splitn(7, '/').nth(6).unwrap_or_default());
    let target = uri.query().map_or_else(|| rest.clone(), |query| format!("{rest}?{query}"));
    let host = node.to_string();
    // None of the client's headers is forwarded: they may carry its credentials.
    let request = Request::builder().method(ctx.method.clone()).uri(target).header(HOST, &host).body(Empty::new());
    let request = request.map_err(|error| Status::bad_request(format!("invalid path: {error}")))?;
    let response = timeout(RESPONSE_TIMEOUT, send(connection, request)).await.unwrap_or_else(|error| Err(error.into()));
    let response = response.map_err(|error| unreachable(error.to_string()))?;
    let prefix = uri.path().strip_suffix(rest.as_str()).unwrap_or(uri.path());
    rewrite_response(response, &LinkRewriter { prefix, host: &host }).await
}

async fn find_node(front: &Handler, name: &str) -> Result<NodeAddress, Status> {
    let view = front.api.store.read().await.map_err(|error| store_error(&error))?;
    if view.get(&Key::new(&Resource::from("nodes"), "", name)).is_none() {
        return Err(Status::not_found("", "nodes", name));
    }
    node_address(&view, name, front.api.config.node_port)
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
    request: Request<Empty<Bytes>>,
) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(connection)).await?;
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?)
}

fn document(content_type: &'static str, body: Vec<u8>) -> HttpResponse {
    let mut response = Response::new(buffered(Bytes::from(body)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
