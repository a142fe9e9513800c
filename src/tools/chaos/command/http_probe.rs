//! HTTP probe: sends requests to the application as its users would.

use anyhow::{anyhow, bail, ensure};
use bytes::Bytes;
use http::Uri;
use http_body_util::{BodyExt as _, Empty};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use raftsman_util::error::root_cause;
use raftsman_util::tls::{TlsError, Trust, client_config};
use std::time::Duration;

/// A probe of one URL.
#[derive(Clone)]
pub struct HttpProbe {
    client: Client<HttpsConnector<HttpConnector>, Empty<Bytes>>,
    uri: Uri,
    timeout: Duration,
}

/// Parses the URL of a probe.
///
/// # Errors
/// It is not an http or https URL.
pub fn parse_url(text: &str) -> Result<Uri, String> {
    let uri: Uri = text.parse().map_err(|error| format!("{error}: expected http://HOST:PORT/PATH"))?;
    match (uri.scheme_str(), uri.host()) {
        (Some("http" | "https"), Some(_)) => Ok(uri),
        _ => Err("expected http://HOST:PORT/PATH or https://HOST:PORT/PATH".to_owned()),
    }
}

impl HttpProbe {
    /// Creates a probe that trusts the system's CAs for https.
    ///
    /// # Errors
    /// The TLS provider does not support the default protocol versions.
    pub fn new(uri: Uri, timeout: Duration) -> Result<Self, TlsError> {
        let tls = client_config(Trust::System, None, &[])?;
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
        // Open a new connection for each request, as a new user would.
        let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
        Ok(Self { client, uri, timeout })
    }

    /// Sends one request and reads the whole response.
    ///
    /// # Errors
    /// The request failed, timed out, or got a 4xx or 5xx status.
    pub async fn check(&self) -> anyhow::Result<()> {
        match tokio::time::timeout(self.timeout, self.request()).await {
            Ok(result) => result,
            Err(_) => bail!("no response within {} s", self.timeout.as_secs_f64()),
        }
    }

    async fn request(&self) -> anyhow::Result<()> {
        // The outer errors say only that a request failed.
        let response = self.client.get(self.uri.clone()).await.map_err(|error| anyhow!("{}", root_cause(&error)))?;
        let status = response.status();

        response.into_body().collect().await.map_err(|error| anyhow!("failed to read the response body: {error}"))?;

        ensure!(!status.is_client_error() && !status.is_server_error(), "{status}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[test]
    fn accepts_only_http_urls() {
        assert!(parse_url("http://10.89.0.21:30001/").is_ok() && parse_url("https://shop.example").is_ok());
        for invalid in ["10.89.0.21:30001", "shop", "/x", "ftp://a/", ""] {
            assert!(parse_url(invalid).is_err(), "{invalid}");
        }
    }

    #[tokio::test]
    async fn reports_reason_for_each_failure() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = parse_url(&format!("http://{}/", listener.local_addr().unwrap())).unwrap();
        let serve = tokio::spawn(async move {
            for response in [
                "200 OK\r\ncontent-length: 2\r\n\r\nhi",
                "503 Busy\r\ncontent-length: 0\r\n\r\n",
                "200 OK\r\ncontent-length: 9\r\n\r\nhi",
            ] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let _ = stream.read(&mut [0; 1024]).await.unwrap();
                stream.write_all(format!("HTTP/1.1 {response}").as_bytes()).await.unwrap();
            }
        });

        let probe = HttpProbe::new(uri, Duration::from_secs(60)).unwrap();
        probe.check().await.unwrap();
        assert!(probe.check().await.unwrap_err().to_string().starts_with("503"));
        assert!(probe.check().await.unwrap_err().to_string().starts_with("failed to read the response body"));

        serve.await.unwrap();
        assert!(probe.check().await.unwrap_err().to_string().contains("refused"));
    }
}
