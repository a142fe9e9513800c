//! The hosts that deployments have managed, kept in the cluster.
//!
//! Only a recorded host is ever removed. Its entry also says how to reach it after it has left the cluster file, and
//! outlives its membership, so that an interrupted removal is finished.

use anyhow::{Context, ensure};
use http::Method;
use raftsman_client::connect::Cluster;
use raftsman_config::{HostEntry, HostSshConfig};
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

pub async fn read(api: &Cluster) -> anyhow::Result<Inventory> {
    let config_map = match api.read(&format!("{CONFIG_MAPS}/{NAME}")).await {
        Err(error) if error.code() == Some(404) => return Ok(Inventory::new()),
        response => response?,
    };
    let entries = config_map["data"].as_object().into_iter().flatten();
    entries
        .map(|(name, entry)| {
            let access = parse(entry).with_context(|| format!("ConfigMap kube-system/{NAME}, key {name}"))?;
            Ok((name.clone(), access))
        })
        .collect()
}

fn parse(entry: &Value) -> anyhow::Result<HostAccess> {
    let access: HostAccess = serde_json::from_str(entry.as_str().unwrap_or_default())?;
    let problems = access.ssh.validate();
    ensure!(problems.is_empty(), problems.join("; "));
    Ok(access)
}

/// Adds or updates these entries.
pub async fn record(api: &Cluster, hosts: &Inventory) -> anyhow::Result<()> {
    let data: Map<String, Value> =
        hosts.iter().map(|(name, access)| (name.clone(), json!(access).to_string().into())).collect();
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
