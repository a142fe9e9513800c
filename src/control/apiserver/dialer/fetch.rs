//! Fetches public documents over HTTPS, such as an OIDC issuer's: follows redirects and honors `HTTPS_PROXY` and `NO_PROXY`.

use super::https::{connect, host_of, send, success};
use super::{Io, RequestError, Trust, tls_connect};
use bytes::Bytes;
use http::header::{ACCEPT, HOST, LOCATION, PROXY_AUTHORIZATION, ToStrError};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::Full;
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use raftsman_util::proxy::{InvalidProxy, Proxies};
use raftsman_util::{http1, task};
use url::Url;

const MAX_REDIRECTS: usize = 10;

/// Why a document could not be fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// The URL, or that of a redirect, is invalid.
    #[error(transparent)]
    InvalidUrl(#[from] url::ParseError),
    #[error(transparent)]
    InvalidLocation(#[from] ToStrError),
    #[error("{url} does not begin with https://")]
    NotHttps { url: String },
    #[error("more than {MAX_REDIRECTS} redirects")]
    TooManyRedirects,
    #[error(transparent)]
    InvalidProxy(#[from] InvalidProxy),
    #[error("proxy {proxy}: {source}")]
    Proxy { proxy: String, source: ProxyError },
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// Why a proxy opened no tunnel.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    #[error("only http and https proxies are supported")]
    UnsupportedScheme,
    #[error("CONNECT was answered with {0}")]
    Refused(StatusCode),
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// Fetches the document at an `https` URL.
pub(crate) async fn get(url: &str, trust: Trust<'_>) -> Result<Bytes, FetchError> {
    get_through(&Proxies::from_environment(), url, trust).await
}

async fn get_through(proxies: &Proxies, url: &str, trust: Trust<'_>) -> Result<Bytes, FetchError> {
    let mut url = Url::parse(url)?;

    for _ in 0..=MAX_REDIRECTS {
        if url.scheme() != "https" {
            return Err(FetchError::NotHttps { url: url.into() });
        }

        let uri: Uri = url.as_str().parse().map_err(RequestError::InvalidUrl)?;
        let io = open_connection(proxies, &uri).await?;
        let response = get_over(io, &uri, trust).await?;

        let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
        match location {
            Some(location) => url = url.join(location.to_str()?)?,
            None => return Ok(success(response)?),
        }
    }

    Err(FetchError::TooManyRedirects)
}

/// Connects to the host of a URL, through the proxy that applies to it.
async fn open_connection(proxies: &Proxies, uri: &Uri) -> Result<Box<dyn Io>, FetchError> {
    let Some(proxy) = proxies.for_server(uri)? else {
        return Ok(connect(uri).await?);
    };

    let destination = format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(443));
    tunnel(&proxy, &destination).await.map_err(|source| FetchError::Proxy { proxy: proxy.uri().to_string(), source })
}

async fn get_over(io: Box<dyn Io>, uri: &Uri, trust: Trust<'_>) -> Result<Response<Bytes>, RequestError> {
    let request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, uri.authority().map_or("", |authority| authority.as_str()))
        .header(ACCEPT, "application/json");

    let io = tls_connect(io, host_of(uri)?, &trust, None).await.map_err(RequestError::Tls)?;
    send(io, request.body(Full::default())?).await
}

/// Opens a `CONNECT` tunnel to `host:port`.
async fn tunnel(proxy: &Intercept, destination: &str) -> Result<Box<dyn Io>, ProxyError> {
    let io = match proxy.uri().scheme_str() {
        Some("http") => connect(proxy.uri()).await?,
        Some("https") => {
            let io = connect(proxy.uri()).await?;
            tls_connect(io, host_of(proxy.uri())?, &Trust::System, None).await.map_err(RequestError::Tls)?
        }
        _ => return Err(ProxyError::UnsupportedScheme),
    };

    let (mut sender, connection) = http1::handshake(io).await.map_err(RequestError::Http)?;
    task::spawn(connection);

    let mut request = Request::connect(destination).header(HOST, destination);
    if let Some(credentials) = proxy.basic_auth() {
        request = request.header(PROXY_AUTHORIZATION, credentials);
    }
    let request = request.body(Full::default()).map_err(RequestError::InvalidRequest)?;

    let response = sender.send_request(request).await.map_err(RequestError::Http)?;
    if !response.status().is_success() {
        return Err(ProxyError::Refused(response.status()));
    }

    let upgraded = hyper::upgrade::on(response).await.map_err(RequestError::Http)?;
    Ok(Box::new(TokioIo::new(upgraded)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::PrivateKeyDer;
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    async fn read_head(io: &mut impl Io) -> String {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(io.read_u8().await.unwrap().into());
        }
        head
    }

    /// A proxy that also plays the server behind it.
    async fn serve(listener: TcpListener, tls: TlsAcceptor) {
        while let Ok((mut stream, _)) = listener.accept().await {
            let head = read_head(&mut stream).await;
            assert!(head.starts_with("CONNECT issuer.invalid:443 ") && head.contains("Basic YTpi"), "{head}");
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();

            let mut stream = tls.accept(stream).await.unwrap();
            let head = read_head(&mut stream).await;
            assert!(head.contains("user-agent: raftsman/"), "{head}");

            let status = match head.split(' ').nth(1).unwrap() {
                "/old" => "301 Moved\r\nlocation: new",
                "/loop" => "302 Found\r\nlocation: /loop",
                "/plain" => "302 Found\r\nlocation: http://issuer.invalid/new",
                "/new" => "200 OK",
                _ => "404 Not Found",
            };
            stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 2\r\n\r\n{{}}").as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        }
    }

    #[tokio::test]
    async fn follows_redirects_through_a_proxy_but_never_to_plain_http() {
        let certified = rcgen::generate_simple_self_signed(["issuer.invalid".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(raftsman_util::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key)
            .unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxies = Proxies::new(Some(format!("http://a:b@{}", listener.local_addr().unwrap())), |_| None);
        tokio::spawn(serve(listener, TlsAcceptor::from(Arc::new(config))));

        let pem = certified.cert.pem();
        let get = async |path: &str| {
            get_through(&proxies, &format!("https://issuer.invalid{path}"), Trust::CaBundle(pem.as_bytes())).await
        };

        assert_eq!(get("/old").await.unwrap(), "{}");
        assert!(get("/loop").await.unwrap_err().to_string().contains("redirects"));
        assert!(get("/plain").await.unwrap_err().to_string().contains("does not begin with https://"));
        assert!(get("/other").await.unwrap_err().to_string().contains("404"));
    }
}
