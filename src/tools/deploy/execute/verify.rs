//! The test at the end of a deployment.

use super::{Executor, on_all};
use crate::progress::warn;
use crate::session::connect_api;
use anyhow::{Context, Result, bail};
use raftsman_api::backend::PEERS_UNREACHABLE;
use raftsman_client::output::escape;
use raftsman_config::Role;
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl Executor<'_> {
    /// Checks that the hosts are still ready, that their pods reach each other, and that the kubeconfig's address leads to this cluster.
    pub async fn verify(&self) -> Result<()> {
        let file = &self.session.input.file;
        let hosts = || file.hosts.iter().filter(|host| self.session.remote(&host.name).is_ok());
        on_all(hosts().map(|host| async move {
            self.retry(&host.name, || self.check_ready(host, 0)).await.with_context(|| host.name.clone())
        }))
        .await?;

        for node in hosts().filter(|host| host.roles.contains(&Role::Node)) {
            self.retry("network", || self.check_paths(&node.name)).await?;
        }

        let (Some(vip), Some(host)) = (file.vip, hosts().next_back()) else { return Ok(()) };
        let server = SocketAddr::new(vip, file.ports.api);
        let tunnel = self.session.remote(&host.name)?.forward(server).await;

        let urls = [("vip".to_owned(), format!("https://{tunnel}"))];
        let api = connect_api(&self.admin.authority, &file.cluster, &urls).await?;
        let read = || async { Ok(api.read("/api/v1/namespaces/kube-system").await?) };

        // Without a tunnel, a failure says nothing about the cluster.
        if tunnel != server {
            self.retry("vip", read).await.with_context(|| format!("the API does not answer at the vip {vip}"))?;
        }

        if !matches!(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(server)).await, Ok(Ok(_))) {
            warn(&format!("this machine does not reach the vip at {server}; kubectl needs a route or a proxy to it"));
        }

        Ok(())
    }

    async fn check_paths(&self, name: &str) -> Result<()> {
        let node = self.api.read(&format!("/api/v1/nodes/{name}")).await?;

        if let Some(problem) = path_problem(&node) {
            bail!("{name}: {}", escape(problem));
        }

        Ok(())
    }
}

/// Why the node's paths are not known to work. Agents that do not test them have no problem.
fn path_problem(node: &Value) -> Option<&str> {
    let conditions = node["status"]["conditions"].as_array()?;
    let ready = conditions.iter().find(|condition| condition["type"] == "Ready")?;
    let paths = conditions.iter().find(|condition| condition["type"] == PEERS_UNREACHABLE)?;

    // After a downgrade, the newer agent's condition remains. The times are in UTC, so they sort as text.
    let is_current = paths["lastHeartbeatTime"].as_str() >= ready["lastHeartbeatTime"].as_str();

    (is_current && paths["status"] != "False").then(|| paths["message"].as_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn waits_for_the_result_of_the_running_agent() {
        let now = "2026-01-02T00:00:00Z";
        let earlier = "2026-01-01T00:00:00Z";

        for (status, time, waits) in
            [("Unknown", now, true), ("True", now, true), ("False", now, false), ("Unknown", earlier, false)]
        {
            let ready = json!({ "type": "Ready", "lastHeartbeatTime": now });
            let paths = json!({ "type": PEERS_UNREACHABLE, "status": status, "lastHeartbeatTime": time });
            let node = json!({ "status": { "conditions": [ready, paths] } });

            assert_eq!(path_problem(&node).is_some(), waits, "{node}");
        }
    }
}
