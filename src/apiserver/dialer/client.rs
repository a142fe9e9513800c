//! The HTTP client for webhooks.

use super::https::{connect, error_string, exchange};
use super::{Destination, DialTarget, Io, TargetRef, Trust, dial, tls_connect};
use crate::stream::NodeClients;
use crate::webhook_client::{WebhookClient, WebhookEndpoint, WebhookRequest};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Method, Request, Uri};
use http_body_util::Full;
use raftsman_state::store::Store;
use serde_json::Value;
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

impl HttpWebhookClient {
    /// Connects to a webhook. Returns the connection, the server name to verify and the request path.
    async fn connect(&self, endpoint: &WebhookEndpoint) -> Result<(Box<dyn Io>, String, String), String> {
        match endpoint {
            WebhookEndpoint::Service { namespace, name, port, path } => {
                let port_name = format!("https:{name}:{port}");
                let reference = TargetRef { plural: "services", namespace, name: &port_name };
                let target =
                    DialTarget::resolve(&self.store.view(), self.node_port, &reference).map_err(error_string)?;
                let io = dial(&self.nodes, &target).await.map_err(error_string)?;
                Ok((io, format!("{name}.{namespace}.svc"), path.clone()))
            }
            WebhookEndpoint::Url(url) => {
                let uri: Uri = url.parse().map_err(error_string)?;
                let (io, host) = connect(&uri).await?;
                Ok((Box::new(io), host, uri.path_and_query().map_or("/", |path| path.as_str()).to_owned()))
            }
        }
    }

    /// Posts JSON to a server. A host of the form `NAME.NAMESPACE.svc` is an in-cluster Service, reached as webhooks
    /// are.
    ///
    /// # Errors
    ///
    /// A description of the failure.
    pub async fn post(&self, server: &Destination<'_>, body: Bytes) -> Result<Bytes, String> {
        let uri: Uri = server.url.parse().map_err(error_string)?;
        let host = uri.host().unwrap_or_default();
        let labels: Vec<&str> = host.split('.').collect();
        let [name, namespace, "svc", ..] = labels[..] else { return server.post(body).await };
        let scheme = uri.scheme_str().unwrap_or("https");
        let port = uri.port_u16().unwrap_or(if scheme == "http" { 80 } else { 443 });
        let port_name = format!("{scheme}:{name}:{port}");
        let reference = TargetRef { plural: "services", namespace, name: &port_name };
        let target = DialTarget::resolve(&self.store.view(), self.node_port, &reference).map_err(error_string)?;
        let io = dial(&self.nodes, &target).await.map_err(error_string)?;
        server.request_over(io, host, &uri, Method::POST, body).await
    }

    async fn send(&self, webhook: &WebhookRequest) -> Result<Value, String> {
        let (io, host, path) = self.connect(&webhook.endpoint).await?;
        let trust = match webhook.ca_bundle.as_slice() {
            [] => Trust::System,
            pem => Trust::CaBundle(pem),
        };
        let io = tls_connect(io, &host, &trust, None).await.map_err(error_string)?;

        let body = Full::new(Bytes::from(webhook.body.to_string()));
        let request = Request::post(path)
            .header(HOST, host)
            .header(CONTENT_TYPE, "application/json")
            .header(ACCEPT, "application/json, */*")
            .body(body)
            .map_err(error_string)?;

        let body = exchange(io, request).await?;
        serde_json::from_slice(&body).map_err(|error| format!("the response is not valid JSON: {error}"))
    }
}

#[async_trait::async_trait]
impl WebhookClient for HttpWebhookClient {
    async fn call(&self, webhook: &WebhookRequest) -> Result<Value, String> {
        let prefix = format!("Post {:?}", format!("{}?timeout={}s", webhook.endpoint, webhook.timeout.as_secs()));
        match tokio::time::timeout(webhook.timeout, self.send(webhook)).await {
            Ok(response) => response.map_err(|error| format!("{prefix}: {error}")),
            Err(_) => Err(format!("{prefix}: context deadline exceeded")),
        }
    }
}
