//! `raftsman up --backend`: checks the pod network backend and waits for nodes to switch to it.

use crate::command::progress::Progress;
use crate::command::wait::{items, name};
use crate::plan::LocalCluster;
use anyhow::{Context, bail};
use raftsman_api::backend::{REACHABILITY_ANNOTATION, Reachability};
use raftsman_cli::status::ACCEPT_SUMMARY;
use raftsman_client::connect::Cluster;
use raftsman_config::BackendName;
use serde_json::Value;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Fails if this machine's kernel does not support the backend, or if nothing would manage its routes.
pub async fn check_support(backend: BackendName) -> anyhow::Result<()> {
    if backend == BackendName::Cloud {
        bail!("--backend cloud is not available for a local cluster: choose host-gw, vxlan, wireguard or tunnel");
    }
    raftsman_network::check_backend_support(backend).await.with_context(|| format!("--backend {backend}"))
}

/// Waits until all nodes use only this backend.
pub async fn wait_for_switch(
    cluster: &LocalCluster,
    api: &Cluster,
    desired: BackendName,
    timeout: Duration,
    progress: &Progress,
) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        let waiting = match api.get("/api/v1/nodes", ACCEPT_SUMMARY).await {
            Ok(list) => {
                let pending: Vec<String> = items(&list).filter_map(|node| pending_reason(node, desired)).collect();
                let missing = cluster.nodes().count().saturating_sub(items(&list).count());
                if pending.is_empty() && missing == 0 {
                    return Ok(());
                }
                pending.join("; ")
            }
            Err(error) => format!("failed to list nodes: {error}"),
        };

        if start.elapsed() > timeout {
            bail!("not all nodes use {desired} after {} s: {waiting}", timeout.as_secs());
        }

        progress.update(&waiting);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Why the node does not yet use only the desired backend; `None` if it does.
fn pending_reason(node: &Value, desired: BackendName) -> Option<String> {
    let annotation = node["metadata"]["annotations"][REACHABILITY_ANNOTATION].as_str().unwrap_or_default();
    let Reachability { accepts, sends, problem, .. } = Reachability::from(annotation);
    let only = |names: &std::collections::BTreeSet<BackendName>| names.iter().all(|name| *name == desired);
    if accepts.contains(&desired) && only(&accepts) && only(&sends) {
        return None;
    }
    let state = problem.unwrap_or_else(|| {
        let names: Vec<&str> = accepts.iter().map(BackendName::as_str).collect();
        format!("accepts {}", names.join(", "))
    });
    Some(format!("{} {state}", name(node).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn node_has_switched_when_it_uses_no_other_backend() {
        let node = |annotation: &str| json!({ "metadata": { "name": "n1", "annotations": { REACHABILITY_ANNOTATION: annotation } } });
        let pending = |annotation| pending_reason(&node(annotation), BackendName::Vxlan);
        assert_eq!(pending("accepts=vxlan sends=vxlan"), None);
        assert_eq!(pending("accepts=vxlan sends="), None, "a node without peers");
        assert_eq!(pending("accepts=host-gw,vxlan sends=vxlan").as_deref(), Some("n1 accepts host-gw, vxlan"));
        assert!(
            pending("accepts=host-gw sends=host-gw problem=no VXLAN")
                .is_some_and(|reason| reason.ends_with("no VXLAN"))
        );
    }
}
