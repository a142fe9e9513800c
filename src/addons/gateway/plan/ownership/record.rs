//! The durable record of who owns each host. Age is no proof of first use, because an old object can be edited.

use k8s_openapi::api::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The ConfigMap in the gateway's namespace. `raftsman status` reads its `conflicts`.
pub const CONFIG_MAP: &str = "gateway-hosts";
pub const KEY: &str = "hosts.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostRecord {
    /// By address and exact host. The shared address is the empty string, and any other is named by its Gateway.
    pub addresses: BTreeMap<String, BTreeMap<String, Ownership>>,
    /// Namespaces, each with an ambiguous `auth-url` host that selected a Service when the record was created.
    pub auth_services: BTreeSet<(String, String)>,
    pub conflicts: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub owner: String,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(from = "ConfigMap")]
pub struct StoredRecord {
    /// `None` if the ConfigMap does not exist yet.
    pub resource_version: Option<String>,
    pub record: HostRecord,
}

impl From<ConfigMap> for StoredRecord {
    fn from(config_map: ConfigMap) -> Self {
        let text = config_map.data.as_ref().and_then(|data| data.get(KEY));
        // A damaged record counts as empty. An absent one would record every current `auth-url` Service.
        let record = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();

        Self { resource_version: config_map.metadata.resource_version, record }
    }
}
