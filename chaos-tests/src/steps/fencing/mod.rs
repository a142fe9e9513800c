//! Fencing: nodes keep running without masters, and a fenced pod never runs twice at the same time.

mod outage;
mod overload;
mod partition;

pub use outage::{control_plane_outage, power_cut};
pub use overload::overloaded;
pub use partition::{partitioned_node, stateful_pod_replaced};

use crate::api_read;
use crate::cluster::Cluster;
use crate::lab::uptime;
use crate::steps::heartbeat_log::{Heartbeat, HeartbeatLog};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Lists a core resource in all namespaces. It runs in-process, so it is cheap to poll.
fn list(c: &Cluster, resource: &str) -> Result<Vec<Value>> {
    let mut response = api_read::read(c, None, &format!("/api/v1/{resource}"), READ_TIMEOUT)?;
    Ok(serde_json::from_value(response["items"].take())?)
}

/// Waits until `name` writes another heartbeat.
pub(super) fn wait_for_heartbeat(c: &Cluster, log: &HeartbeatLog, name: &str) -> Result<()> {
    let now = uptime()?.as_secs_f64();
    c.wait(&format!("{name} writes heartbeats"), TIMEOUT, || Ok(log.last(name)?.at > now)).map(drop)
}

/// Waits until every node uses the one witness set that its Node lists, and that set has all other nodes.
pub(super) fn wait_for_witnesses(c: &Cluster) -> Result<()> {
    c.wait("all nodes have their witnesses", TIMEOUT, || {
        let nodes = list(c, "nodes")?;
        for node in &nodes {
            let annotation = |name: &str| node["metadata"]["annotations"][name].as_str().unwrap_or("null");
            let sets: Vec<Value> = serde_json::from_str(annotation("raftsman.io/fencing-witnesses"))?;
            let in_use: Value = serde_json::from_str(annotation("raftsman.io/fencing-witnesses-in-use"))?;
            let complete = |set: &Value| set["members"].as_array().is_some_and(|all| all.len() + 1 == nodes.len());
            ensure!(matches!(&sets[..], [set] if set["id"] == in_use && complete(set)), "{sets:?}, in use: {in_use}");
        }

        Ok(true)
    })
    .map(drop)
}

/// The longest gap between two heartbeats, in seconds.
pub(super) fn longest_gap(lines: &[Heartbeat]) -> f64 {
    lines.windows(2).map(|pair| pair[1].at - pair[0].at).fold(0.0, f64::max)
}

/// Waits until every pod is ready and none is terminating.
fn wait_all_pods_ready(c: &Cluster) -> Result<()> {
    c.wait("all pods are ready", Duration::from_secs(180), || {
        for pod in list(c, "pods")? {
            let name = &pod["metadata"]["name"];
            ensure!(pod["metadata"]["deletionTimestamp"].is_null(), "{name} is terminating");
            let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            let is_ready = conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
            ensure!(is_ready, "{name} is not ready");
        }
        Ok(true)
    })
    .map(drop)
}
