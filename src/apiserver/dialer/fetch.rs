//! Fetches public documents over HTTPS, such as an OIDC issuer's: follows redirects and honors `HTTPS_PROXY` and `NO_PROXY`.

use super::https::{connect, error_string, send, success};
use super::{Io, Trust, tls_connect};
use bytes::Bytes;
use http::header::{ACCEPT, HOST, LOCATION, PROXY_AUTHORIZATION};
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use raftsman_util::{http1, task};
use std::net::IpAddr;
use url::Url;

const MAX_REDIRECTS: usize = 10;

/// Fetches the document at an `https` URL.
///
/// # Errors
///
/// A description of the step that failed.
pub(crate) async fn get(url: &str, trust: Trust<'_>) -> Result<Bytes, String> {
    get_through(&Matcher::from_env(), url, trust).await
}

async fn get_through(proxies: &Matcher, url: &str, trust: Trust<'_>) -> Result<Bytes, String> {
    let mut url = Url::parse(url).map_err(error_string)?;
    for _ in 0..=MAX_REDIRECTS {
        if url.scheme() != "https" {
            return Err(format!("{url} does not begin with https://"));
        }

        let response = get_once(proxies, &url.as_str().parse().map_err(error_string)?, trust).await?;
        let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
        match location {
            Some(location) => url = url.join(location.to_str().map_err(error_string)?).map_err(error_string)?,
            None => return success(response),
        }
    }

    Err(format!("more than {MAX_REDIRECTS} redirects"))
}

async fn get_once(proxies: &Matcher, uri: &Uri, trust: Trust<'_>) -> Result<Response<Bytes>, String> {
    let host = uri.host().ok_or("the URL has no host")?;
    let name = host.trim_matches(['[', ']']);
    let is_local = name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let io: Box<dyn Io> = match proxies.intercept(uri).filter(|_| !is_local) {
        Some(proxy) => tunnel(&proxy, &format!("{host}:{}", uri.port_u16().unwrap_or(443)))
            .await
            .map_err(|error| format!("proxy {}: {error}", proxy.uri()))?,
        None => Box::new(connect(uri).await?.0),
    };

    let request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, uri.authority().map_or("", |authority| authority.as_str()))
        .header(ACCEPT, "application/json");

    let io = tls_connect(io, name, &trust, None).await.map_err(error_string)?;
    send(io, request.body(Full::default()).map_err(error_string)?).await
}

/// Opens a `CONNECT` tunnel to `host:port`.
async fn tunnel(proxy: &Intercept, destination: &str) -> Result<Box<dyn Io>, String> {
    let io: Box<dyn Io> = match proxy.uri().scheme_str() {
        Some("http") => Box::new(connect(proxy.uri()).await?.0),
        Some("https") => {
            let (io, host) = connect(proxy.uri()).await?;
            tls_connect(io, &host, &Trust::System, None).await.map_err(error_string)?
        }
        _ => return Err("only http and https proxies are supported".to_owned()),
    };

    let (mut sender, connection) = http1::handshake(io).await.map_err(error_string)?;
    task::spawn(connection);

    let mut request = Request::connect(destination).header(HOST, destination);
    if let Some(credentials) = proxy.basic_auth() {
        request = request.header(PROXY_AUTHORIZATION, credentials);
    }
    let response =
        sender.send_request(request.body(Full::default()).map_err(error_string)?).await.map_err(error_string)?;
    if !response.status().is_success() {
        return Err(format!("CONNECT was answered with {}", response.status()));
    }

    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await.map_err(error_string)?)))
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
            let status = match read_head(&mut stream).await.split(' ').nth(1).unwrap() {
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
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key)
            .unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxies = Matcher::builder().https(format!("http://a:b@{}", listener.local_addr().unwrap())).build();
        tokio::spawn(serve(listener, TlsAcceptor::from(Arc::new(config))));

        let pem = certified.cert.pem();
        let get = async |path: &str| {
            get_through(&proxies, &format!("https://issuer.invalid{path}"), Trust::CaBundle(pem.as_bytes())).await
        };

        assert_eq!(get("/old").await.unwrap(), "{}");
        assert!(get("/loop").await.unwrap_err().contains("redirects"));
        assert!(get("/plain").await.unwrap_err().contains("does not begin with https://"));
        assert!(get("/other").await.unwrap_err().contains("404"));
    }
}
