//! The hosts that deployments have managed, kept in the cluster.
//!
//! Only a recorded host is ever removed. Its entry also says how to reach it after it has left the cluster file, and
//! outlives its membership, so that an interrupted removal is finished.
//!
//! Entries are signed with the CA's key. Otherwise, whoever may write ConfigMaps in `kube-system` could have a host
//! erased, and choose where the administrator's `ssh` connects.

use http::Method;
use raftsman_client::connect::Cluster;
use raftsman_config::{HostEntry, HostSshConfig, NodeTaint};
use raftsman_pki::{CaKeys, INVENTORY_CONFIG_MAP as NAME};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

/// How to reach a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAccess {
    pub address: IpAddr,
    #[serde(default)]
    pub ssh: HostSshConfig,
    /// The taints that the cluster file had at the last deployment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taints: Vec<NodeTaint>,
}

impl From<&HostEntry> for HostAccess {
    fn from(host: &HostEntry) -> Self {
        Self { address: host.address, ssh: host.ssh.clone(), taints: host.taints.clone() }
    }
}

/// By host name.
pub type Inventory = BTreeMap<String, HostAccess>;

/// Returns the inventory, and the names of the entries that were ignored because `keys` did not sign them.
pub async fn read(api: &Cluster, keys: &CaKeys) -> anyhow::Result<(Inventory, Vec<String>)> {
    let config_map = match api.read(&format!("{CONFIG_MAPS}/{NAME}")).await {
        Err(error) if error.code() == Some(404) => Value::Null,
        response => response?,
    };

    let mut inventory = Inventory::new();
    let mut unsigned = Vec::new();
    for (name, entry) in config_map["data"].as_object().into_iter().flatten() {
        let host = entry.as_str().and_then(|entry| keys.verify_inventory_entry(name, entry));
        match host.and_then(|host| serde_json::from_value(host).ok()) {
            Some(access) => {
                inventory.insert(name.clone(), access);
            }
            None => unsigned.push(name.clone()),
        }
    }

    Ok((inventory, unsigned))
}

/// Adds or updates these entries.
pub async fn record(api: &Cluster, keys: &CaKeys, hosts: &Inventory) -> anyhow::Result<()> {
    let data: Map<String, Value> = hosts
        .iter()
        .map(|(name, access)| (name.clone(), keys.sign_inventory_entry(name, json!(access)).into()))
        .collect();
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
