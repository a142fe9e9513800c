//! Faults on the hosts of one cluster, on this machine or through `--via`.

use super::strike::HostFault;
use super::via::{RemoteFault, Via};
use anyhow::bail;
use futures::future::join_all;
use raftsman_client::connect::Cluster;
use raftsman_config::Role;
use raftsman_local::command::progress::Progress;
use raftsman_local::command::{cluster_dir, heal, wait};
use raftsman_local::host::HostProcess;
use raftsman_local::net::{Cut, Links, Namespaces};
use raftsman_local::plan::LocalCluster;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long restarted hosts may take to become ready, even on an overloaded machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// How a cluster's hosts are accessed.
pub enum HostAccess {
    /// The hosts are on this machine.
    Local(Box<LocalCluster>),
    /// Through the user's `--via` command.
    Via(Via),
    /// No host access; only the API.
    ApiOnly,
}

/// The changes to undo after an injection, also one that failed halfway.
#[derive(Default)]
pub struct ActiveFault {
    remote: Vec<RemoteFault>,
    /// Local hosts to start again.
    stopped: BTreeSet<String>,
    /// Local hosts to reconnect.
    disconnected: BTreeSet<String>,
    bridge_cut: Option<Cut>,
}

impl HostAccess {
    /// The nodes that faults can target.
    pub fn nodes(&self) -> Vec<String> {
        match self {
            Self::Local(cluster) => cluster.hosts_with_role(Role::Node).map(|host| host.name.clone()).collect(),
            Self::Via(via) => via.nodes.clone(),
            Self::ApiOnly => Vec::new(),
        }
    }

    /// The masters and nodes that faults can target.
    pub fn hosts(&self) -> Vec<String> {
        match self {
            Self::Local(cluster) => cluster.hosts.iter().map(|host| host.name.clone()).collect(),
            Self::Via(via) => via.hosts(),
            Self::ApiOnly => Vec::new(),
        }
    }

    /// Injects the fault into these hosts together. A remote fault reverts itself after `length`.
    pub async fn inject(
        &self,
        hosts: &[String],
        fault: HostFault,
        length: Duration,
        active: &mut ActiveFault,
    ) -> anyhow::Result<()> {
        match self {
            Self::Local(cluster) => inject_locally(cluster, hosts, fault, active).await,
            Self::Via(via) => {
                let started = join_all(hosts.iter().map(|host| via.inject(host, fault, length))).await;

                let mut outcome = Ok(());
                for result in started {
                    outcome = outcome.and(result.map(|remote| active.remote.push(remote)));
                }
                outcome
            }
            Self::ApiOnly => bail!("cannot access the hosts of a remote cluster"),
        }
    }

    /// Disconnects the cluster from everything else. Local hosts still reach each other; remote ones do not.
    pub async fn isolate(&self, length: Duration, active: &mut ActiveFault) -> anyhow::Result<()> {
        let Self::Local(cluster) = self else {
            return self.inject(&self.hosts(), HostFault::Cut, length, active).await;
        };
        // Frames between the bridge's ports do not pass the bridge's own interface.
        active.bridge_cut = Some(Cut::at(cluster.gateway().into())?);
        Ok(())
    }

    /// Reverts the fault, or waits for a remote one to end. An error on one host does not keep the others down.
    pub async fn revert(&self, active: ActiveFault) -> anyhow::Result<()> {
        let ActiveFault { remote, stopped, disconnected, bridge_cut } = active;
        drop(bridge_cut);

        let mut outcome = Ok(());
        match self {
            Self::Local(cluster) => {
                for host in &disconnected {
                    outcome = outcome.and(set_link(cluster, host, true).await);
                }
                for host in &stopped {
                    outcome = outcome.and(start(cluster, host).await);
                }
            }
            Self::Via(via) => {
                for fault in remote {
                    outcome = outcome.and(via.wait_for_revert(fault, RECOVERY_TIMEOUT).await);
                }
            }
            Self::ApiOnly => {}
        }

        outcome
    }

    /// Waits until every host is ready.
    pub async fn wait_until_ready(&self, api: &Cluster) -> anyhow::Result<()> {
        let cluster = match self {
            Self::Local(cluster) => cluster,
            Self::Via(via) => return via.wait_until_ready(api, RECOVERY_TIMEOUT).await,
            Self::ApiOnly => return Ok(()),
        };
        let namespaces = Namespaces::default();
        let progress = Progress::new();
        wait::masters(cluster, api, &namespaces, RECOVERY_TIMEOUT, &progress).await?;
        wait::nodes(cluster, api, &namespaces, RECOVERY_TIMEOUT, &progress).await
    }
}

async fn inject_locally(
    cluster: &LocalCluster,
    hosts: &[String],
    fault: HostFault,
    active: &mut ActiveFault,
) -> anyhow::Result<()> {
    let namespaces = Namespaces::default();
    if fault == HostFault::Loss && hosts.len() > 1 {
        // Powering off takes time, in which the remaining hosts must not react to the loss of the first.
        let links = Links::new()?;
        for name in hosts {
            active.stopped.insert(name.clone());
            links.remove(&cluster.link_name(cluster_dir::host(cluster, name)?)).await?;
        }
    }

    for name in hosts {
        let host = cluster_dir::host(cluster, name)?;
        let affected = if fault == HostFault::Cut { &mut active.disconnected } else { &mut active.stopped };
        affected.insert(name.clone());

        match fault {
            HostFault::Check => {}
            HostFault::Kill => {
                let process = HostProcess::new(cluster, host, &namespaces)?;
                // The wait for the exit must not block this task, which also observes the leader.
                tokio::task::spawn_blocking(move || process.kill_process()).await??;
            }
            HostFault::Cut => set_link(cluster, name, false).await?,
            HostFault::Loss => heal::power_off(cluster, host, &namespaces, &Links::new()?).await?,
        }
    }

    Ok(())
}

async fn set_link(cluster: &LocalCluster, host: &str, connected: bool) -> anyhow::Result<()> {
    Ok(Links::new()?.set_connected(&cluster.link_name(cluster_dir::host(cluster, host)?), connected).await?)
}

async fn start(cluster: &LocalCluster, host: &str) -> anyhow::Result<()> {
    let host = cluster_dir::host(cluster, host)?;
    let namespaces = Namespaces::default();
    heal::ensure_network(cluster, [host], &namespaces, &Links::new()?).await?;
    heal::ensure_process(cluster, host, &namespaces).map(drop)
}
