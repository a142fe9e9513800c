//! The host names that several namespaces use, as the gateway has recorded them.

use raftsman_client::connect::Cluster;
use serde_json::Value;

const RECORD_PATH: &str = "/api/v1/namespaces/raftsman-gateway/configmaps/gateway-hosts";

/// Empty without a gateway, or without the permission to read its record.
pub async fn host_conflicts(api: &Cluster) -> Vec<String> {
    let config_map = api.read(RECORD_PATH).await.unwrap_or_default();
    let text = config_map["data"]["hosts.json"].as_str().unwrap_or_default();
    let record: Value = serde_json::from_str(text).unwrap_or_default();

    let conflicts = record["conflicts"].as_array().into_iter().flatten().filter_map(Value::as_str);
    conflicts.map(|conflict| conflict.replace(char::is_control, " ")).collect()
}
