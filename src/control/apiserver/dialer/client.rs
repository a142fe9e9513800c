//! The HTTP client for webhooks.

use super::https::{connect, exchange, host_of};
use super::{Destination, DialTarget, Io, RequestError, TargetRef, Trust, dial, tls_connect};
use crate::stream::NodeClients;
use crate::webhook_client::{WebhookClient, WebhookEndpoint, WebhookError, WebhookRequest, WebhookResult};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Method, Request, Uri};
use http_body_util::Full;
use raftsman_state::store::Store;
use std::sync::Arc;

/// Calls webhooks: in-cluster Services through their pods' nodes, URLs directly.
pub struct HttpWebhookClient {
    /// Used to resolve Services and nodes.
    pub store: Arc<dyn Store>,
    /// Connections to nodes.
    pub nodes: Arc<NodeClients>,
    /// The port of the node agents.
    pub node_port: u16,
}

/// A connection to a webhook, before the TLS handshake.
struct WebhookConnection {
    io: Box<dyn Io>,
    /// The name to verify in the server's certificate.
    host: String,
    path: String,
}

impl HttpWebhookClient {
    /// Posts JSON to a server. A host of the form `NAME.NAMESPACE.svc` is an in-cluster Service, reached as webhooks
    /// are.
    ///
    /// # Errors
    ///
    /// The server cannot be reached, or does not respond with success.
    pub async fn post(&self, server: &Destination<'_>, body: Bytes) -> Result<Bytes, RequestError> {
        let uri: Uri = server.url.parse()?;
        let host = uri.host().unwrap_or_default();
        let labels: Vec<&str> = host.split('.').collect();
        let [name, namespace, "svc", ..] = labels[..] else { return server.post(body).await };

        let scheme = uri.scheme_str().unwrap_or("https");
        let port = uri.port_u16().unwrap_or(if scheme == "http" { 80 } else { 443 });
        let io = self.dial_service(namespace, &format!("{scheme}:{name}:{port}")).await?;

        server.request_over(io, host, &uri, Method::POST, body).await
    }

    /// `service` has the form `SCHEME:NAME:PORT`.
    async fn dial_service(&self, namespace: &str, service: &str) -> Result<Box<dyn Io>, RequestError> {
        let reference = TargetRef { plural: "services", namespace, name: service };
        let target =
            DialTarget::resolve(&self.store.view(), self.node_port, &reference).map_err(RequestError::Service)?;

        dial(&self.nodes, &target).await.map_err(RequestError::Service)
    }

    async fn connect(&self, endpoint: &WebhookEndpoint) -> Result<WebhookConnection, RequestError> {
        match endpoint {
            WebhookEndpoint::Service { namespace, name, port, path } => {
                let io = self.dial_service(namespace, &format!("https:{name}:{port}")).await?;
                Ok(WebhookConnection { io, host: format!("{name}.{namespace}.svc"), path: path.clone() })
            }
            WebhookEndpoint::Url(url) => {
                let uri: Uri = url.parse()?;
                let io = connect(&uri).await?;
                let path = uri.path_and_query().map_or("/", |path| path.as_str());
                Ok(WebhookConnection { io, host: host_of(&uri)?.to_owned(), path: path.to_owned() })
            }
        }
    }

    async fn send(&self, webhook: &WebhookRequest) -> Result<Bytes, RequestError> {
        let WebhookConnection { io, host, path } = self.connect(&webhook.endpoint).await?;
        let trust = match webhook.ca_bundle.as_slice() {
            [] => Trust::System,
            pem => Trust::CaBundle(pem),
        };
        let io = tls_connect(io, &host, &trust, None).await.map_err(RequestError::Tls)?;

        let request = Request::post(path)
            .header(HOST, host)
            .header(CONTENT_TYPE, "application/json")
            .header(ACCEPT, "application/json, */*")
            .body(Full::new(Bytes::from(webhook.body.to_string())))?;

        exchange(io, request).await
    }
}

#[async_trait::async_trait]
impl WebhookClient for HttpWebhookClient {
    async fn call(&self, webhook: &WebhookRequest) -> WebhookResult {
        let url = || format!("{}?timeout={}s", webhook.endpoint, webhook.timeout.as_secs());

        let body = match tokio::time::timeout(webhook.timeout, self.send(webhook)).await {
            Ok(Ok(body)) => body,
            Ok(Err(source)) => return Err(WebhookError::Request { url: url(), source }),
            Err(_) => return Err(WebhookError::TimedOut { url: url() }),
        };

        serde_json::from_slice(&body).map_err(|source| WebhookError::InvalidJson { url: url(), source })
    }
}
