//! Webhook requests and their endpoints.

use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::fmt;
use std::time::Duration;

/// Where a webhook is served (`WebhookClientConfig`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WebhookEndpoint {
    Url(String),
    /// A Service in the cluster.
    Service {
        namespace: String,
        name: String,
        port: u16,
        /// The path, with its leading slash.
        path: String,
    },
}

impl WebhookEndpoint {
    pub fn from_client_config(config: &Value) -> Self {
        let service = config.at("service");
        if service.is_null() {
            return Self::Url(config.text("url").to_owned());
        }
        let port = service.int("port").and_then(|port| u16::try_from(port).ok()).unwrap_or(443);
        let path = format!("/{}", service.text("path").trim_start_matches('/'));
        Self::Service {
            namespace: service.text("namespace").to_owned(),
            name: service.text("name").to_owned(),
            port,
            path,
        }
    }
}

impl fmt::Display for WebhookEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Url(url) => write!(f, "{url}"),
            Self::Service { namespace, name, port, path } => write!(f, "https://{name}.{namespace}.svc:{port}{path}"),
        }
    }
}

/// A webhook call: a `POST` of JSON that returns JSON.
#[derive(Debug, Clone, PartialEq)]
pub struct WebhookRequest {
    pub endpoint: WebhookEndpoint,
    /// The trusted CAs (PEM); empty for the system's trust roots.
    pub ca_bundle: Vec<u8>,
    pub body: Value,
    pub timeout: Duration,
}
