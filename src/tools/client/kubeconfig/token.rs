//! Generates a kubeconfig that authenticates with a token.

use crate::kubeconfig::{Access, MASTERS_EXTENSION};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// A kubeconfig for the servers and the namespace of `access`, without any of its credentials.
pub fn token_kubeconfig(access: &Access, user: &str, token: &str) -> Value {
    let url = |server: &http::Uri| server.to_string().trim_end_matches('/').to_owned();
    let mut cluster = json!({ "server": url(&access.config.cluster_url) });

    if let Some(roots) = &access.config.root_cert {
        let ca: String = roots.iter().map(|der| pem::encode(&pem::Pem::new("CERTIFICATE", der.as_slice()))).collect();
        cluster["certificate-authority-data"] = json!(STANDARD.encode(ca));
    }
    if let Some(name) = &access.config.tls_server_name {
        cluster["tls-server-name"] = json!(name);
    }
    if access.discovery_enabled {
        let servers: Vec<String> = access.servers.iter().map(url).collect();
        cluster["extensions"] = json!([{ "name": MASTERS_EXTENSION, "extension": { "servers": servers } }]);
    }

    // The names stay distinct if someone merges the kubeconfigs of several namespaces or clusters.
    let name = format!("{}-{}-{user}", access.cluster, access.namespace);
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": name,
        "clusters": [{ "name": access.cluster, "cluster": cluster }],
        "contexts": [{ "name": name, "context": { "cluster": access.cluster, "user": name, "namespace": access.namespace } }],
        "users": [{ "name": name, "user": { "token": token } }],
    })
}
