//! The API servers under test, with their stores.

use super::client::ApiClient;
use super::kubernetes::Components;
use super::{kubernetes, masters};
use crate::cluster::{Process, Usage};
use anyhow::Context;
use raftsman_client::kubeconfig::admin_kubeconfig;
use raftsman_pki::{Credentials, write_private};
use raftsman_util::error::error_chain;
use raftsman_util::tls::{Identity, Trust, client_config};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio_rustls::rustls::ClientConfig;

/// How long the servers may take to become ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pod CIDR of a whole control plane.
pub(super) const LARGE_POD_CIDR: &str = "10.128.0.0/9";

/// The system under test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ApiSystem {
    /// Three masters, with the path of their binary.
    Raftsman(PathBuf),
    /// kube-apiserver with three etcd members, from a directory with both binaries.
    Kubernetes(PathBuf),
}

impl ApiSystem {
    /// Masters that run the current binary.
    pub(crate) fn this_binary() -> anyhow::Result<Self> {
        Ok(Self::Raftsman(std::env::current_exe()?))
    }

    /// The name in reports.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Raftsman(_) => "raftsman",
            Self::Kubernetes(_) => "kubernetes",
        }
    }
}

/// The processes of a started system, and how to connect to it.
pub(super) struct Started {
    /// The API servers' addresses.
    pub(super) addresses: Vec<SocketAddr>,
    /// All processes; the API servers first, in the order of `addresses`.
    pub(super) processes: Vec<Process>,
    /// The CA certificate of the servers, in PEM.
    pub(super) ca: String,
    /// An administrator's credentials.
    pub(super) admin: Credentials,
}

/// Running servers, which are killed on drop.
pub(crate) struct Servers {
    /// The name in reports.
    pub(crate) name: &'static str,
    pub(crate) addresses: Vec<SocketAddr>,
    /// The API servers first, in the order of `addresses`.
    pub(crate) processes: Vec<Process>,
    /// An administrator's client configuration.
    pub(crate) tls: Arc<ClientConfig>,
    // Declared last, so that it is removed after the processes have exited.
    directory: TempDir,
}

impl Servers {
    /// Starts the servers in a new directory under `root`, and waits until all are ready.
    pub(crate) async fn start(system: &ApiSystem, root: &Path) -> anyhow::Result<Self> {
        let start = |directory: &Path| match system {
            ApiSystem::Raftsman(binary) => masters::start(binary, directory),
            ApiSystem::Kubernetes(binaries) => kubernetes::start(binaries, directory, Components::ApiOnly),
        };
        Self::launch(system.name(), root, &start).await
    }

    /// Like [`Self::start`], with everything that runs workloads on thousands of nodes.
    pub(crate) async fn start_control_plane(system: &ApiSystem, root: &Path) -> anyhow::Result<Self> {
        let start = |directory: &Path| match system {
            ApiSystem::Raftsman(binary) => masters::start_large(binary, directory),
            ApiSystem::Kubernetes(binaries) => kubernetes::start(binaries, directory, Components::ControlPlane),
        };
        let mut servers = Self::launch(system.name(), root, &start).await?;

        if let ApiSystem::Kubernetes(binaries) = system {
            let controllers = kubernetes::start_controllers(binaries, servers.directory(), &servers.kubeconfig())?;
            servers.processes.extend(controllers);
        }
        Ok(servers)
    }

    /// Holds the servers' configuration, keys, data and logs.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// An administrator's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.directory().join("admin.kubeconfig")
    }

    /// Starts a cluster of one master that can join a federation.
    pub(crate) async fn start_member(number: u8, root: &Path) -> anyhow::Result<Self> {
        Self::launch("raftsman", root, &|directory: &Path| masters::start_member(directory, number)).await
    }

    async fn launch(
        name: &'static str,
        root: &Path,
        start: &(dyn Fn(&Path) -> anyhow::Result<Started> + Sync),
    ) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("raftsman-bench-")
            .tempdir_in(root)
            .with_context(|| format!("cannot create a directory in {}", root.display()))?;

        let started = start(directory.path())?;
        let tls = Arc::new(client_tls(&started)?);
        let Started { addresses, processes, ca, admin } = started;

        let urls: Vec<(String, String)> =
            (1..).zip(&addresses).map(|(id, address)| (format!("m{id}"), format!("https://{address}"))).collect();
        let mut servers = Self { name, addresses, processes, tls, directory };
        write_private(&servers.kubeconfig(), &admin_kubeconfig("bench", None, &urls, &ca, &admin).to_string())?;

        for index in 0..servers.addresses.len() {
            servers.wait_until_ready(index).await?;
        }
        Ok(servers)
    }

    /// Opens a new connection; `number` spreads clients over all servers.
    pub(crate) async fn connect(&self, number: usize) -> anyhow::Result<ApiClient> {
        ApiClient::connect(self.addresses[number % self.addresses.len()], self.tls.clone()).await
    }

    /// The total CPU usage of all processes so far.
    pub(crate) fn usage(&self) -> Usage {
        self.processes.iter().map(Process::usage).fold(Usage::default(), Usage::plus)
    }

    /// The resident memory of each process, including etcd members.
    pub(crate) fn resident_bytes(&self) -> Vec<u64> {
        self.processes.iter().map(Process::resident_bytes).collect()
    }

    pub(crate) async fn wait_until_ready(&mut self, index: usize) -> anyhow::Result<()> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        loop {
            for process in &mut self.processes {
                process.check_running()?;
            }

            let response = match self.connect(index).await {
                // Kubernetes can be ready before it has created the namespace that the workloads use.
                Ok(client) => client.get("/readyz").await.and(client.get("/api/v1/namespaces/default").await),
                Err(error) => Err(error),
            };
            let Err(error) = response else { return Ok(()) };

            let name = self.name;
            anyhow::ensure!(
                Instant::now() < deadline,
                "{name}: {} is not ready: {}",
                self.addresses[index],
                error_chain(error.as_ref())
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn client_tls(started: &Started) -> anyhow::Result<ClientConfig> {
    let identity = Identity { certificate: started.admin.certificate.as_bytes(), key: started.admin.key.as_bytes() };
    Ok(client_config(Trust::CaBundle(started.ca.as_bytes()), Some(identity), &[b"h2"])?)
}
