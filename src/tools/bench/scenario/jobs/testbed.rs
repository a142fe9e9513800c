//! The cluster on which jobs run.

use super::JobsOptions;
use super::api::Api;
use super::job::Platform;
use super::meter::Meter;
use super::objects::{object, widget_crd};
use crate::api::{ApiClient, ApiSystem};
use crate::cluster::{LocalHosts, Process};
use crate::scenario::scale::Cluster;
use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_util::tls::{Identity, Trust, client_config};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// Each holds 110 pods.
const SIMULATED_NODES: u32 = 5;
const LOCAL_CLUSTER: &str = "jobs";

/// A running cluster, removed on drop.
pub(super) struct Testbed {
    pub(super) platform: Platform,
    pub(super) api: Api,
    pub(super) meter: Meter,
    pub(super) kubeconfig: PathBuf,
    /// The system's own CLI.
    pub(super) cli: PathBuf,
    hosts: Hosts,
    /// Declared last, so that it is removed after the hosts.
    pub(super) directory: TempDir,
}

enum Hosts {
    /// A control plane on loopback, whose simulated nodes, if any, are not counted.
    Loopback(Box<Cluster>),
    /// Three masters, and one node with the gateway.
    Local(LocalHosts),
}

impl Hosts {
    fn cpu_time(&self) -> anyhow::Result<Duration> {
        match self {
            Self::Loopback(cluster) => cluster.servers.processes.iter().map(Process::cpu_time).sum(),
            Self::Local(hosts) => hosts.total_cpu_time(),
        }
    }
}

impl Testbed {
    pub(super) async fn start(system: &ApiSystem, platform: Platform, options: &JobsOptions) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("bench-jobs-").tempdir_in(&options.dir);
        let directory = directory.with_context(|| format!("cannot create a directory in {}", options.dir.display()))?;
        let cli = match system {
            ApiSystem::Raftsman(binary) => binary.clone(),
            ApiSystem::Kubernetes(binaries) => binaries.join("kubectl"),
        };

        let (client, kubeconfig, hosts) = if platform == Platform::LocalCluster {
            let image = options.image.as_ref().context("real nodes need --image")?;
            let state = directory.path().join("cluster");
            let hosts = LocalHosts::start(LOCAL_CLUSTER, &state, &cli, image, &["--nodes=1", "--gateway"])?;
            (connect(&hosts.kubeconfig()).await?, hosts.kubeconfig(), Hosts::Local(hosts))
        } else {
            let mut cluster = Cluster::start(system, directory.path(), SIMULATED_NODES, Duration::ZERO).await?;
            if platform == Platform::SimulatedNodes {
                cluster.start_nodes(&[]).await?;
            }

            // Most clients reach a follower, where requests cost more than on the leader.
            let server = if matches!(system, ApiSystem::Raftsman(_)) { cluster.leader().await? + 1 } else { 0 };
            (cluster.servers.connect(server).await?, cluster.servers.kubeconfig(), Hosts::Loopback(Box::new(cluster)))
        };

        let api = Api::new(client);
        // Shared by all jobs, because kube-apiserver delays creates during a CRD's first five seconds.
        api.install_crd(&widget_crd()).await?;
        api.wait_until(&object("v1", "ServiceAccount", "default", json!({})), |_| true).await?;

        let meter = Meter::calibrate(&|| hosts.cpu_time()).await?;
        Ok(Self { platform, api, meter, kubeconfig, cli, hosts, directory })
    }

    /// The CPU time of all servers so far.
    pub(super) fn cpu_time(&self) -> anyhow::Result<Duration> {
        self.hosts.cpu_time()
    }

    pub(super) fn local_hosts(&self) -> Option<&LocalHosts> {
        match &self.hosts {
            Hosts::Loopback(_) => None,
            Hosts::Local(hosts) => Some(hosts),
        }
    }
}

/// Connects to the first server of a local cluster's kubeconfig.
async fn connect(kubeconfig: &Path) -> anyhow::Result<ApiClient> {
    let config: Value = serde_yaml::from_slice(&std::fs::read(kubeconfig)?)?;
    let text = |pointer: &str| {
        let value = config.pointer(pointer).and_then(Value::as_str);
        value.with_context(|| format!("{} lacks {pointer}", kubeconfig.display()))
    };

    let ca = STANDARD.decode(text("/clusters/0/cluster/certificate-authority-data")?)?;
    let certificate = STANDARD.decode(text("/users/0/user/client-certificate-data")?)?;
    let key = STANDARD.decode(text("/users/0/user/client-key-data")?)?;
    let tls = client_config(Trust::CaBundle(&ca), Some(Identity { certificate: &certificate, key: &key }), &[b"h2"])?;

    let address = text("/clusters/0/cluster/server")?.trim_start_matches("https://").parse()?;
    ApiClient::connect(address, Arc::new(tls)).await
}
