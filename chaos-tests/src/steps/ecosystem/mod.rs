//! Third-party programs work unchanged. Prometheus and Traefik are static binaries, which busybox pods mount from the
//! conda environment in [`ENVIRONMENT_VARIABLE`]. Patroni has its own image.

mod patroni;
mod prometheus;
mod traefik;

use super::Step;
use crate::cluster::Cluster;
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const ENVIRONMENT_VARIABLE: &str = "RAFTSMAN_ECOSYSTEM";
const TIMEOUT: Duration = Duration::from_secs(120);

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("ecosystem: Prometheus scrapes every host, and the dashboard has data", prometheus::scrapes_cluster),
        ("ecosystem: Traefik serves an Ingress and follows its endpoints", traefik::serves_ingress),
        ("ecosystem: Patroni outlasts the leader, and fails over with all rows", patroni::fails_over),
    ]
}

/// Replaces `BINARY_PATH` in a manifest with the path of an installed binary.
fn with_binary(manifest: &str, name: &str) -> Result<String> {
    let environment =
        std::env::var_os(ENVIRONMENT_VARIABLE).with_context(|| format!("{ENVIRONMENT_VARIABLE} is not set"))?;
    let binary = std::path::absolute(PathBuf::from(environment).join("bin").join(name))?;
    ensure!(binary.is_file(), "{} does not exist; check {ENVIRONMENT_VARIABLE}", binary.display());
    Ok(manifest.replace("BINARY_PATH", &serde_json::to_string(&binary)?))
}

/// The first node port of a Service, on the first node.
fn node_port(c: &Cluster, service: &str) -> Result<SocketAddr> {
    let port = c.field(&format!("service {service}"), ".spec.ports[0].nodePort")?;
    Ok(SocketAddr::new(c.address("n1")?.parse()?, port.parse()?))
}

fn delete(c: &Cluster, manifest: &str) -> Result<()> {
    c.kubectl_with(&["delete", "--cascade=foreground", "--timeout=90s", "-f", "-"], manifest)?.ok().map(drop)
}
