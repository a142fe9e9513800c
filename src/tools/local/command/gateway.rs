//! Installs the built-in gateway in a local cluster.

use crate::command::progress::Progress;
use anyhow::{Context as _, bail};
use raftsman_client::connect::Cluster;
use raftsman_config::GatewayClasses;
use serde_json::Value;
use std::time::{Duration, Instant};

const DAEMON_SET: &str = "/apis/apps/v1/namespaces/raftsman-gateway/daemonsets/gateway";
const SERVICE: &str = "/api/v1/namespaces/raftsman-gateway/services/gateway";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Applies the gateway's manifest, and waits until it has a ready pod and an address.
pub async fn install(
    api: &Cluster,
    classes: GatewayClasses,
    timeout: Duration,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    progress.begin("gateway");
    let manifest = classes.manifest();
    raftsman_cli::apply::apply_text(api, "the gateway's manifest", &manifest).await.context("--gateway")?;

    let start = Instant::now();
    loop {
        let state = match (api.read(DAEMON_SET).await, api.read(SERVICE).await) {
            (Ok(daemon_set), Ok(service)) => match serving_address(&daemon_set, &service) {
                Ok(address) => {
                    progress.done(&format!("serving at {address}"));
                    return Ok(());
                }
                Err(state) => state.to_owned(),
            },
            (Err(error), _) | (_, Err(error)) => error.to_string(),
        };

        if start.elapsed() > timeout {
            bail!(
                "the gateway was not ready within {} s ({state}); check `raftsman describe pods,services -n raftsman-gateway`",
                timeout.as_secs()
            );
        }

        progress.update(&state);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The error says what is still missing.
fn serving_address<'a>(daemon_set: &Value, service: &'a Value) -> Result<&'a str, &'static str> {
    if daemon_set["status"]["numberReady"].as_u64().unwrap_or(0) == 0 {
        return Err("no pod is ready");
    }
    service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str().ok_or("its Service has no address")
}
