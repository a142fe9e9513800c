//! The hosts that deployments have managed, kept in the cluster.
//!
//! Only a recorded host is ever removed. Its entry also says how to reach it after it has left the cluster file, and
//! outlives its membership, so that an interrupted removal is finished.
//!
//! Entries are signed with the CA's key. Otherwise, whoever may write ConfigMaps in `kube-system` could have a host
//! erased, and choose where the administrator's `ssh` connects.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use raftsman_client::connect::Cluster;
use raftsman_config::{HostEntry, HostSshConfig};
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;

const NAME: &str = "raftsman-deploy";
const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

/// How to reach a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAccess {
    pub address: IpAddr,
    #[serde(default)]
    pub ssh: HostSshConfig,
}

impl From<&HostEntry> for HostAccess {
    fn from(host: &HostEntry) -> Self {
        Self { address: host.address, ssh: host.ssh.clone() }
    }
}

/// By host name.
pub type Inventory = BTreeMap<String, HostAccess>;

#[derive(Serialize, Deserialize)]
struct Entry {
    host: HostAccess,
    /// Base64.
    signature: String,
}

/// Returns the inventory, and the names of the entries that were ignored because `key` did not sign them.
pub async fn read(api: &Cluster, key: &hmac::Key) -> anyhow::Result<(Inventory, Vec<String>)> {
    let config_map = match api.read(&format!("{CONFIG_MAPS}/{NAME}")).await {
        Err(error) if error.code() == Some(404) => Value::Null,
        response => response?,
    };
    let (mut inventory, mut unsigned) = (Inventory::new(), Vec::new());
    for (name, entry) in config_map["data"].as_object().into_iter().flatten() {
        match entry.as_str().and_then(|entry| verify(key, name, entry)) {
            Some(access) => drop(inventory.insert(name.clone(), access)),
            None => unsigned.push(name.clone()),
        }
    }
    Ok((inventory, unsigned))
}

fn signed_text(name: &str, host: &HostAccess) -> String {
    json!([NAME, name, host]).to_string()
}

fn sign(key: &hmac::Key, name: &str, host: &HostAccess) -> String {
    let signature = STANDARD.encode(hmac::sign(key, signed_text(name, host).as_bytes()));
    json!(Entry { host: host.clone(), signature }).to_string()
}

fn verify(key: &hmac::Key, name: &str, entry: &str) -> Option<HostAccess> {
    let Entry { host, signature } = serde_json::from_str(entry).ok()?;
    hmac::verify(key, signed_text(name, &host).as_bytes(), &STANDARD.decode(signature).ok()?).ok()?;
    Some(host)
}

/// Adds or updates these entries.
pub async fn record(api: &Cluster, key: &hmac::Key, hosts: &Inventory) -> anyhow::Result<()> {
    let data: Map<String, Value> =
        hosts.iter().map(|(name, access)| (name.clone(), sign(key, name, access).into())).collect();
    let config_map = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": NAME }, "data": data });
    match api.write(Method::POST, CONFIG_MAPS, "application/json", &config_map).await {
        Err(error) if error.code() == Some(409) => patch(api, data.into()).await,
        response => Ok(response.map(drop)?),
    }
}

pub async fn forget(api: &Cluster, host: &str) -> anyhow::Result<()> {
    patch(api, json!({ host: null })).await
}

async fn patch(api: &Cluster, data: Value) -> anyhow::Result<()> {
    let path = format!("{CONFIG_MAPS}/{NAME}");
    api.write(Method::PATCH, &path, "application/merge-patch+json", &json!({ "data": data })).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_is_valid_only_unchanged_under_its_name_and_key() {
        let [key, other] = ["own", "other"].map(|key| hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()));
        let host: HostAccess = serde_yaml::from_str("{ address: 192.0.2.1, ssh: { host: one } }").unwrap();
        let entry = sign(&key, "n1", &host);
        assert_eq!(verify(&key, "n1", &entry), Some(host));
        assert_eq!(verify(&key, "n2", &entry), None);
        assert_eq!(verify(&other, "n1", &entry), None);
        assert_eq!(verify(&key, "n1", &entry.replace("\"one\"", "\"two\"")), None);
    }
}
