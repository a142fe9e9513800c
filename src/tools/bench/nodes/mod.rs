//! Simulated nodes, in a process of their own. They cause the control plane the traffic of real nodes, but run no
//! containers and keep no copy of the objects that all nodes share.

mod kubelets;
mod objects;
mod pods;
mod streams;

pub(crate) use objects::name;
pub(crate) use streams::Statistics;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) protocol: Protocol,
    pub(crate) nodes: u32,
    pub(crate) without: Vec<Traffic>,
}

/// How the nodes reach the control plane.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Protocol {
    /// As raftsman's agents do.
    Streams {
        /// A master's configuration, as JSON.
        master_config: PathBuf,
        /// Where to write [`Statistics`].
        statistics: PathBuf,
        /// While this file exists, nodes return to their first masters.
        rebalance: PathBuf,
    },
    /// Through the Kubernetes API, as kubelets do.
    Api {
        server: SocketAddr,
        /// The directory with the CA's key.
        pki: PathBuf,
    },
}

/// Traffic that can be left out, to see what it costs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Traffic {
    /// Lease renewals on a connection of their own, while heartbeats are late
    Renewals,
    /// A service account token for each pod
    Tokens,
    /// Events about containers
    Events,
}

impl Settings {
    fn sends(&self, traffic: Traffic) -> bool {
        !self.without.contains(&traffic)
    }
}

/// Runs the nodes until the process is killed.
pub(crate) async fn serve(file: &Path) -> anyhow::Result<()> {
    let text = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let settings: Settings = serde_json::from_slice(&text).with_context(|| format!("invalid {}", file.display()))?;
    match &settings.protocol {
        Protocol::Streams { master_config, statistics, rebalance } => {
            streams::serve(&settings, master_config, statistics, rebalance).await
        }
        Protocol::Api { server, pki } => kubelets::serve(&settings, *server, pki).await,
    }
}
