//! Comparison of the client and server versions.

use crate::connect::Cluster;
use anyhow::bail;

pub const CLIENT_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Implements `--match-server-version`.
///
/// # Errors
///
/// Fails if the server runs a different raftsman version.
pub async fn require_same(cluster: &Cluster) -> anyhow::Result<()> {
    let version = cluster.read("/version").await?;
    let server = version["gitVersion"].as_str().unwrap_or("unknown");
    // `gitVersion` is the Kubernetes API version, followed by `+raftsman.VERSION`.
    if server.split_once("+raftsman.").is_none_or(|(_, own)| own != CLIENT_VERSION) {
        bail!("--match-server-version: client version v{CLIENT_VERSION} does not match server version {server}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::fake::{FakeCluster, FakeResponse};
    use serde_json::json;

    #[tokio::test]
    async fn match_server_version_rejects_other_versions() {
        let fake = FakeCluster::new();
        for (version, same) in [(CLIENT_VERSION, true), ("0.0.0", false)] {
            let git = format!("v1.36.0+raftsman.{version}");
            let server = fake.server(move |_| FakeResponse::Json(200, json!({ "gitVersion": git }).to_string())).await;
            let mut target = fake.target(&[server.address]);
            assert!(Cluster::open(&target).await.is_ok());
            target.overrides.match_server_version = true;
            assert_eq!(Cluster::open(&target).await.is_ok(), same, "{version}");
        }
    }
}
