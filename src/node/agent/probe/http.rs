//! Minimal HTTP GET client for probes, lifecycle hooks and static pod manifests.
//!
//! Mirrors Kubernetes' `pkg/probe/http/http.go`.

use super::error::{DownloadError, GetError, HttpError};
use super::{ProbeResult, dial};
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http_body_util::{BodyExt, Full};
use raftsman_util::tls::{Trust, client_config};
use raftsman_util::{http1, task};
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use url::{Position, Url};

/// Body size limits for a probe response and for a manifest.
const MAX_PROBE_BODY_BYTES: usize = 10 * 1024;
pub(super) const MAX_DOWNLOAD_BYTES: usize = 10 << 20;

/// Same as the kubelet's.
pub(super) const MAX_REDIRECTS: usize = 10;
pub(super) const PROBE_USER_AGENT: &str = "kube-probe/1.36";

#[derive(Clone)]
pub(super) struct GetRequest {
    pub addresses: Vec<SocketAddr>,
    /// Host and port as in the URL.
    pub host: String,
    /// Overrides the `Host` header.
    pub host_header: Option<String>,
    pub path: String,
    pub https: bool,
    /// All other headers.
    pub headers: Vec<(String, String)>,
    /// Applies unless `headers` has one.
    pub user_agent: &'static str,
    pub verification: TlsVerification,
}

/// How the server's certificate is verified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TlsVerification {
    /// Accept any certificate: a probe checks health, not identity (core/v1 `HTTPGetAction.scheme`).
    Skip,
    /// Verify against the machine's root CAs.
    SystemRoots,
}

pub(super) struct HttpResponse {
    status: u16,
    location: Option<String>,
    body: String,
    end: BodyEnd,
}

enum BodyEnd {
    Complete,
    /// The rest was not read.
    TooLong,
    Broken(GetError),
}

impl GetRequest {
    fn url(&self) -> String {
        format!("{}://{}{}", if self.https { "https" } else { "http" }, self.host, self.path)
    }

    /// The headers to send, as in the kubelet's probe/http/request.go: an empty `Accept` or `User-Agent` removes the default.
    fn all_headers(&self) -> impl Iterator<Item = (&str, &str)> {
        let has_header = |name: &str| self.headers.iter().any(|(known, _)| known.eq_ignore_ascii_case(name));
        let is_removal = |name: &str, value: &str| {
            value.is_empty() && (name.eq_ignore_ascii_case("accept") || name.eq_ignore_ascii_case("user-agent"))
        };

        let host = self.host_header.as_ref().unwrap_or(&self.host).as_str();
        let defaults = [("host", host), ("user-agent", self.user_agent), ("accept", "*/*"), ("connection", "close")];
        let own = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));

        let defaults = defaults.into_iter().filter(move |(name, _)| !has_header(name));
        defaults.chain(own.filter(move |(name, value)| !is_removal(name, value)))
    }

    /// The request to follow a redirect, if the response redirects to the same host.
    fn redirected(&self, response: &HttpResponse) -> Result<Option<Self>, HttpError> {
        let Some(location) = response.location.as_ref().filter(|_| matches!(response.status, 301..=303 | 307 | 308))
        else {
            return Ok(None);
        };

        let parse_error = |source| HttpError::Location { location: location.clone(), source };
        let current = Url::parse(&self.url()).map_err(parse_error)?;
        let next = current.join(location).map_err(parse_error)?;
        let port = next.port_or_known_default();

        let (Some(host), Some(port), "http" | "https") = (next.host_str(), port, next.scheme()) else {
            return Err(HttpError::Scheme { scheme: next.scheme().to_owned() });
        };
        if next.host_str() != current.host_str() {
            return Ok(None);
        }

        let relative = Url::parse(location).is_err();
        Ok(Some(Self {
            addresses: self.addresses.iter().map(|address| SocketAddr::new(address.ip(), port)).collect(),
            host: next.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")),
            host_header: self.host_header.clone().filter(|_| relative),
            path: next[Position::BeforePath..Position::AfterQuery].to_owned(),
            https: next.scheme() == "https",
            headers: self.headers.clone(),
            user_agent: self.user_agent,
            verification: self.verification,
        }))
    }
}

/// Downloads a text document for the agent's own use.
///
/// # Errors
/// The request fails, the status is not 200, or the body is too large.
pub async fn download(url: &str) -> Result<String, DownloadError> {
    let parsed = Url::parse(url).map_err(|source| DownloadError::InvalidUrl { url: url.to_owned(), source })?;
    let (Some(host), Some(port), "http" | "https") =
        (parsed.host_str(), parsed.port_or_known_default(), parsed.scheme())
    else {
        return Err(DownloadError::NotHttp { url: url.to_owned() });
    };

    let get = GetRequest {
        addresses: dial::resolve(host.trim_matches(['[', ']']), port).await?,
        host: parsed.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")),
        host_header: None,
        path: parsed[Position::BeforePath..Position::AfterQuery].to_owned(),
        https: parsed.scheme() == "https",
        headers: Vec::new(),
        user_agent: PROBE_USER_AGENT,
        verification: TlsVerification::SystemRoots,
    };

    match fetch(get).await? {
        HttpResponse { status: 200, end: BodyEnd::Complete, body, .. } => Ok(body),
        HttpResponse { status: 200, end: BodyEnd::Broken(error), .. } => Err(error.into()),
        HttpResponse { status: 200, .. } => Err(DownloadError::TooLong { url: url.to_owned() }),
        HttpResponse { status, .. } => Err(DownloadError::Status { url: url.to_owned(), status }),
    }
}

pub(super) async fn probe(get: GetRequest) -> ProbeResult {
    match fetch(get).await {
        Ok(HttpResponse { end: BodyEnd::Broken(error), .. }) => ProbeResult::Error(error.to_string()),
        Ok(HttpResponse { status: 200..300, .. }) => ProbeResult::Success,
        Ok(HttpResponse { status: 300..400, body, .. }) => {
            ProbeResult::Warning(format!("Probe terminated redirects, Response body: {body}"))
        }
        Ok(HttpResponse { status, .. }) => ProbeResult::Failure(format!("HTTP probe failed with statuscode: {status}")),
        Err(error) => ProbeResult::Failure(error.to_string()),
    }
}

/// Sends the request, following redirects to the same host.
pub(super) async fn fetch(mut get: GetRequest) -> Result<HttpResponse, GetError> {
    for _ in 0..MAX_REDIRECTS {
        let failed = |source| GetError { url: get.url(), source };
        let response = send_once(&get).await.map_err(failed)?;
        match get.redirected(&response).map_err(failed)? {
            Some(next) => get = next,
            None => return Ok(response),
        }
    }

    Err(GetError { url: get.url(), source: HttpError::TooManyRedirects })
}

async fn send_once(get: &GetRequest) -> Result<HttpResponse, HttpError> {
    let stream = dial::connect(&get.addresses).await?;
    if !get.https {
        return exchange(get, stream).await;
    }

    // As in Go, the server name is the URL's host, whatever the `Host` header says. None is sent for an address.
    let host =
        get.host.rsplit_once(':').filter(|_| !get.host.ends_with(']')).map_or(get.host.as_str(), |(host, _)| host);
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());

    let (trust, name) = match get.verification {
        TlsVerification::Skip => (Trust::SkipVerify, name.unwrap_or(stream.peer_addr()?.ip().into())),
        TlsVerification::SystemRoots => (Trust::System, name?),
    };

    let config = client_config(trust, None, &[]).map_err(|error| HttpError::TlsConfig(error.into()))?;
    match tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream).await {
        Ok(stream) => exchange(get, stream).await,
        Err(error) if is_not_tls(&error) => Err(HttpError::PlainResponse),
        Err(error) => Err(error.into()),
    }
}

/// Whether the response to the handshake does not begin like a TLS record.
fn is_not_tls(error: &std::io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)))
}

/// Many TLS servers just close the connection, which Go accepts as the end of a body that has no length.
fn lacks_close_notify(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<std::io::Error>());
    cause.is_some_and(|cause| cause.kind() == std::io::ErrorKind::UnexpectedEof)
}

async fn exchange<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    get: &GetRequest,
    stream: S,
) -> Result<HttpResponse, HttpError> {
    let (mut sender, connection) = http1::handshake(stream).await?;
    let connection = tokio_util::task::AbortOnDropHandle::new(task::spawn(connection));

    let mut request = http::Request::get(&get.path);
    for (name, value) in get.all_headers() {
        // As bytes, because text would have to be ASCII.
        request = request.header(name, value.as_bytes());
    }
    let request = request.body(Full::default())?;
    let response = sender.send_request(request).await?;

    let status = response.status().as_u16();
    let location = response.headers().get(http::header::LOCATION);
    let location = location.map(|location| String::from_utf8_lossy(location.as_bytes()).into_owned());

    // Read the body so that the server sees a complete exchange. An oversized body is not a failure.
    let limit = if get.verification == TlsVerification::Skip { MAX_PROBE_BODY_BYTES } else { MAX_DOWNLOAD_BYTES };
    let is_framed = [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| response.headers().contains_key(name));
    let mut body = response.into_body();
    let mut read = Vec::new();
    let end = loop {
        match body.frame().await {
            Some(Ok(frame)) => read.extend(frame.data_ref().into_iter().flatten()),
            Some(Err(error)) if !is_framed && lacks_close_notify(&error) => break BodyEnd::Complete,
            Some(Err(error)) => break BodyEnd::Broken(GetError { url: get.url(), source: error.into() }),
            None => break BodyEnd::Complete,
        }
        if read.len() > limit {
            read.truncate(limit);
            break BodyEnd::TooLong;
        }
    };

    drop(connection);
    Ok(HttpResponse { status, location, body: String::from_utf8_lossy(&read).into_owned(), end })
}
