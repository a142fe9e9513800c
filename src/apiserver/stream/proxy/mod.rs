//! `pods/NAME/proxy` and `services/NAME/proxy`: HTTP to a port of a pod, through its node.

mod links;

use crate::http::{Answer, Asked, Front, relayed, whole};
use crate::reach::{Io, Named, Place, Trust, open, wrap};
use crate::write::{Caller, Target};
use bytes::Bytes;
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue,
    LOCATION, TRANSFER_ENCODING, UPGRADE,
};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Incoming};
use hyper::client::conn::http1;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use links::Links;
use raftsman_api::kind::Subresource;
use raftsman_api::status::Status;
use serde_json::json;
use std::error::Error;
use std::sync::Arc;

/// Headers that concern one connection only (RFC 9110, 7.6.1), and what the client showed to this server alone.
const OWN: [HeaderName; 8] = [
    CONNECTION,
    TRANSFER_ENCODING,
    UPGRADE,
    AUTHORIZATION,
    // Links in pages are changed, which needs them readable.
    ACCEPT_ENCODING,
    HOST,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("te"),
];
/// A page whose links are changed has at most so many bytes.
const PAGE: usize = 16 << 20;

/// What is proxied, as the path names it.
pub(crate) struct Proxied<'a> {
    /// The pod or service.
    pub named: Named<'a>,
    /// What follows `proxy`, its first slash with it.
    pub rest: &'a str,
}

/// Runs admission for a request to the proxy of a pod, a Service or a node.
///
/// # Errors
/// What admission refuses, and 404.
pub(crate) async fn admit_proxy(front: &Front, what: &Proxied<'_>, asked: &Asked) -> Result<(), Status> {
    let Named { plural, namespace, .. } = what.named;
    let target = Target::named("", "v1", plural, namespace, what.named.object_name()?)
        .ok_or_else(|| Status::internal(format!("{plural} are not served")))?;
    let options = json!({ "kind": target.info().proxy_options(), "apiVersion": "v1", "path": what.rest });
    let caller = Caller::client(asked.user.clone(), asked.manager());
    front.api.may_connect(&caller, &target.part(Subresource::Proxy), &options).await
}

/// Passes a request on, and its answer back.
///
/// # Errors
/// 400 for the name, 404 for the object, 503 if nobody is there or it cannot be reached.
pub(crate) async fn proxy<B>(
    front: &Arc<Front>,
    what: &Proxied<'_>,
    asked: &Asked,
    uri: &Uri,
    body: B,
    upgrade: Option<OnUpgrade>,
) -> Result<Answer, Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    // Relative links of a page at `…/proxy` would lead beside it.
    if what.rest.is_empty() && matches!(asked.method, Method::GET | Method::HEAD) {
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        return moved(&format!("{}/{query}", uri.path()));
    }
    admit_proxy(front, what, asked).await?;
    let place = Place::find_pod(&front.api.store.view(), front.api.config.node_port, &what.named)?;
    let io = open(&front.nodes, &place).await?;
    let unreachable =
        |error: &dyn Error| Status::unavailable(format!("error trying to reach {}: {error}", place.shown()));
    let io: Box<dyn Io> = if place.https {
        wrap(io, "localhost", &Trust::Anyone, None).await.map_err(|error| unreachable(&error))?
    } else {
        io
    };
    let (mut sender, connection) = http1::handshake(TokioIo::new(io)).await.map_err(|error| unreachable(&error))?;
    tokio::spawn(connection.with_upgrades());
    let request = request(&place, what, asked, uri, body, upgrade.is_some());
    let mut answer = sender.send_request(request).await.map_err(|error| unreachable(&error))?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS
        && let Some(client) = upgrade
    {
        let server = hyper::upgrade::on(&mut answer);
        tokio::spawn(join(client, server));
        let (parts, _) = answer.into_parts();
        return Ok(Response::from_parts(parts, whole(Bytes::new())));
    }
    let prefix = uri.path().strip_suffix(what.rest).unwrap_or(uri.path());
    returned(answer, &Links { prefix, host: &place.host }).await
}

fn moved(to: &str) -> Result<Answer, Status> {
    let mut answer = Response::new(whole(Bytes::new()));
    *answer.status_mut() = StatusCode::MOVED_PERMANENTLY;
    let to = HeaderValue::from_str(to).map_err(|_| Status::bad_request("the path has unprintable characters"))?;
    answer.headers_mut().insert(LOCATION, to);
    Ok(answer)
}

/// The request as the pod sees it.
fn request<B>(place: &Place, what: &Proxied<'_>, asked: &Asked, uri: &Uri, body: B, upgrades: bool) -> Request<B> {
    let mut path = if what.rest.is_empty() { "/".to_owned() } else { what.rest.to_owned() };
    // As the client wrote it: the parsed path has lost its escapes.
    // `/api/v1/namespaces/NAMESPACE/pods/NAME/proxy/REST`; namespace and name may be "proxy" too.
    if let Some(rest) = uri.path().splitn(9, '/').nth(8) {
        path = format!("/{rest}");
    }
    if let Some(query) = uri.query() {
        path = format!("{path}?{query}");
    }
    let mut request = Request::new(body);
    *request.method_mut() = asked.method.clone();
    *request.uri_mut() = path.parse().unwrap_or_else(|_| Uri::from_static("/"));
    let headers = request.headers_mut();
    *headers = asked.headers.clone();
    let wanted = headers.get(UPGRADE).cloned().filter(|_| upgrades);
    OWN.iter().for_each(|name| drop(headers.remove(name)));
    if let Some(wanted) = wanted {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, wanted);
    }
    let mut say = |name: HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(name, value);
        }
    };
    say(HOST, &place.host);
    say(HeaderName::from_static("x-forwarded-uri"), uri.path());
    say(HeaderName::from_static("x-forwarded-proto"), "https");
    request
}

/// The answer as the client sees it: what leads to the pod leads through here.
async fn returned(answer: Response<Incoming>, links: &Links<'_>) -> Result<Answer, Status> {
    let (mut parts, body) = answer.into_parts();
    let is_chunked = parts.headers.contains_key(TRANSFER_ENCODING);
    OWN.iter().filter(|name| **name != HOST).for_each(|name| drop(parts.headers.remove(name)));
    if let Some(to) = text(&parts.headers, &LOCATION)
        && let Ok(to) = HeaderValue::from_str(&links.through(&to))
    {
        parts.headers.insert(LOCATION, to);
    }
    let page = text(&parts.headers, &CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
    if page {
        let page = http_body_util::Limited::new(body, PAGE).collect().await;
        let page = page.map_err(|error| Status::unavailable(format!("the page broke off: {error}")))?.to_bytes();
        let page = links.page(&page);
        parts.headers.insert(CONTENT_LENGTH, HeaderValue::from(page.len()));
        return Ok(Response::from_parts(parts, whole(page)));
    }
    Ok(Response::from_parts(parts, relayed(body, is_chunked)))
}

fn text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}

/// Carries bytes both ways until a side ends.
async fn join(client: OnUpgrade, server: OnUpgrade) {
    if let Ok((client, server)) = tokio::try_join!(client, server) {
        let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await;
    }
}
