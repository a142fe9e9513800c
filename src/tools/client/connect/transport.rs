//! Builds the client for one server, with raftsman's TLS policy in place of the `kube` crate's.

use crate::connect::credential_plugin;
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt as _;
use http::{HeaderName, HeaderValue, Uri};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::TokioExecutor;
use kube::client::middleware::ExtraHeadersLayer;
use kube::client::retry::RetryPolicy;
use kube::client::{Body, ConfigExt as _};
use kube::config::AuthInfo;
use kube::{Client, Config};
use raftsman_util::tls::{Identity, Roots, Trust, client_config, parse_certificates};
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use secrecy::ExposeSecret as _;
use std::path::Path;
use std::sync::Arc;
use tower::retry::RetryLayer;
use tower::{BoxError, ServiceBuilder, ServiceExt as _};

/// A response can have 200 warnings of 4,096 characters, each in a header. hyper's defaults are 100 fields and 408 KiB.
const MAX_HEADER_FIELDS: usize = 1000;
const MAX_HEADER_BYTES: usize = 4 << 20;

/// Builds a client that connects without a proxy.
pub(super) fn direct_client(config: &Config) -> anyhow::Result<Client> {
    direct_client_over(config, HttpConnector::new())
}

pub(super) fn direct_client_over(config: &Config, mut tcp: HttpConnector) -> anyhow::Result<Client> {
    tcp.enforce_http(false);

    let initial = with_tls(config, tcp.clone())?;
    let reloaded_config = config.root_cert_file.is_some().then(|| Arc::new(config.clone()));
    let tls = tower::service_fn(move |server: Uri| {
        // A pod's CA file changes when the cluster's CA is rotated, so each connection reads it.
        let connector = match &reloaded_config {
            Some(config) => with_tls(config, tcp.clone()),
            None => Ok(initial.clone()),
        };

        async move { connector?.oneshot(server).await }.boxed()
    });

    let mut connector = TimeoutConnector::new(tls);
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);

    client_with(config, connector)
}

pub(super) fn client_with(
    config: &Config,
    connector: impl Connect + Clone + Send + Sync + 'static,
) -> anyhow::Result<Client> {
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .http1_max_headers(MAX_HEADER_FIELDS)
        .http1_max_buf_size(MAX_HEADER_BYTES)
        .build::<_, Body>(connector);
    let retry = config.default_retry.then(|| RetryLayer::new(RetryPolicy::server_retry()));

    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(retry)
        .option_layer(config.auth_layer()?)
        .layer(extra_headers_layer(config)?)
        .map_err(BoxError::from)
        .service(http);

    Ok(Client::new(service, config.default_namespace.clone()))
}

/// Makes the impersonation headers here, because the `kube` crate rejects a user or group whose name is not ASCII.
fn extra_headers_layer(config: &Config) -> anyhow::Result<ExtraHeadersLayer> {
    let mut config = config.clone();
    let user = &mut config.auth_info;

    let users = user.impersonate.take().map(|name| ("impersonate-user", name));
    let uids = user.impersonate_uid.take().map(|uid| ("impersonate-uid", uid));
    let groups = user.impersonate_groups.take().into_iter().flatten().map(|name| ("impersonate-group", name));

    for (name, text) in users.into_iter().chain(uids).chain(groups) {
        let value = HeaderValue::from_bytes(text.as_bytes()).with_context(|| format!("cannot impersonate {text:?}"))?;
        config.headers.push((HeaderName::from_static(name), value));
    }

    Ok(config.extra_headers_layer()?)
}

pub(super) fn with_tls<C>(config: &Config, connector: C) -> anyhow::Result<HttpsConnector<C>> {
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls_config(config)?).https_or_http();
    if let Some(name) = &config.tls_server_name {
        let name = ServerName::try_from(name.clone()).context("invalid tls-server-name")?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }

    Ok(builder.enable_http1().wrap_connector(connector))
}

pub(super) fn tls_config(config: &Config) -> anyhow::Result<ClientConfig> {
    let pem = match credential_plugin::identity_pem(&config.auth_info)? {
        Some(pem) => Some(pem),
        None => identity_pem(&config.auth_info)?,
    };
    let identity = pem.as_deref().map(|pem| Identity { certificate: pem, key: pem });

    Ok(client_config(trust(config)?, identity, &[])?)
}

fn trust(config: &Config) -> anyhow::Result<Trust<'static>> {
    let roots = match (&config.root_cert_file, &config.root_cert) {
        _ if config.accept_invalid_certs => return Ok(Trust::SkipVerify),
        (Some(file), _) => read_certificates(file).with_context(|| format!("failed to load {}", file.display()))?,
        (None, Some(roots)) => roots.iter().cloned().map(CertificateDer::from).collect(),
        (None, None) => return Ok(Trust::System),
    };

    Ok(Trust::Roots(Roots::skipping_invalid(roots)))
}

fn read_certificates(file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    Ok(parse_certificates(&std::fs::read(file)?)?)
}

/// The user's certificate, followed by its key.
fn identity_pem(user: &AuthInfo) -> anyhow::Result<Option<Vec<u8>>> {
    let certificate = read_pem(user.client_certificate_data.as_deref(), user.client_certificate.as_deref());
    let Some(certificate) = certificate.context("failed to load the client certificate")? else { return Ok(None) };

    let key = read_pem(user.client_key_data.as_ref().map(|key| key.expose_secret()), user.client_key.as_deref());
    let key = key.context("failed to load the client key")?.context("the client certificate has no client-key")?;

    Ok(Some([certificate, key].join(&b'\n')))
}

fn read_pem(data: Option<&str>, file: Option<&str>) -> anyhow::Result<Option<Vec<u8>>> {
    match (data, file) {
        (Some(data), _) => Ok(Some(STANDARD.decode(data.split_whitespace().collect::<String>())?)),
        (None, Some(file)) => Ok(Some(std::fs::read(file).with_context(|| file.to_owned())?)),
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;
    use std::convert::Infallible;

    #[tokio::test]
    async fn impersonated_names_are_sent_as_utf8() {
        let mut config = Config::new(Uri::from_static("https://cluster.test"));
        config.auth_info.impersonate = Some("jörg".to_owned());
        config.auth_info.impersonate_groups = Some(vec!["büro".to_owned(), "ops".to_owned()]);

        let echo = ServiceBuilder::new()
            .layer(extra_headers_layer(&config).unwrap())
            .service_fn(|request: Request<()>| std::future::ready(Ok::<_, Infallible>(request)));
        let sent = echo.oneshot(Request::new(())).await.unwrap();

        let values = |name: &str| sent.headers().get_all(name).iter().map(HeaderValue::as_bytes).collect::<Vec<_>>();
        assert_eq!(values("impersonate-user"), ["jörg".as_bytes()]);
        assert_eq!(values("impersonate-group"), ["büro".as_bytes(), b"ops"]);
    }
}
