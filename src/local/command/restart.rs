//! `raftsman host restart`.

use crate::command::host::RestartOptions;
use crate::command::progress::Progress;
use crate::command::{cluster_dir, heal, wait};
use crate::host::HostProcess;
use crate::net::Namespaces;
use crate::plan::{LocalCluster, LocalHost};
use anyhow::Context;
use raftsman_cli::masters::{MasterEndpoint, Restart, restart_all};
use raftsman_client::connect::Cluster;
use raftsman_config::Role;
use std::time::{Duration, Instant};

/// How long nodes may take to become Ready again.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(cluster: &LocalCluster, options: &RestartOptions) -> anyhow::Result<()> {
    let cluster = cluster.without_pending();
    let restarter = LocalRestarter { cluster: &cluster, namespaces: Namespaces::default() };
    if let Some(name) = &options.host {
        let host = cluster_dir::host(&cluster, name)?;
        restarter.restart_host(host).await?;
        raftsman_client::outln!("host {name} of cluster {:?} restarted", cluster.name);
        return Ok(());
    }
    let api = wait::client(&cluster).await?;
    let start = Instant::now();
    restart_masters(&cluster, &api, |line| raftsman_client::outln!("{line}")).await?;
    for host in cluster.hosts_with_role(Role::Node) {
        restarter.restart_host(host).await?;
        wait::agent(&cluster, host, &restarter.namespaces, READY_TIMEOUT).await?;
        raftsman_client::outln!("node {} restarted", host.name);
    }
    wait::nodes(&cluster, &api, &restarter.namespaces, READY_TIMEOUT, &Progress::new()).await?;
    let seconds = start.elapsed().as_secs_f64();
    raftsman_client::outln!("all hosts of cluster {:?} were restarted and are ready ({seconds:.1} s)", cluster.name);
    Ok(())
}

/// Restarts all masters, one at a time.
pub async fn restart_masters(cluster: &LocalCluster, api: &Cluster, report: impl FnMut(&str)) -> anyhow::Result<()> {
    // The kubeconfig lists the masters in this order.
    let place = |(index, host): (usize, &LocalHost)| MasterEndpoint {
        server_index: index,
        member: host.id,
        name: host.name.clone(),
    };
    let masters: Vec<MasterEndpoint> = cluster.hosts_with_role(Role::Master).enumerate().map(place).collect();
    restart_all(api, &masters, &LocalRestarter { cluster, namespaces: Namespaces::default() }, report).await
}

/// Restarts hosts on this machine.
struct LocalRestarter<'a> {
    cluster: &'a LocalCluster,
    namespaces: Namespaces,
}

impl LocalRestarter<'_> {
    async fn restart_host(&self, host: &LocalHost) -> anyhow::Result<()> {
        let process = HostProcess::new(self.cluster, host, &self.namespaces)?;
        tokio::task::spawn_blocking(move || process.stop()).await.context("wait for the process")??;
        heal::ensure_process(self.cluster, host, &self.namespaces).map(drop)
    }
}

#[async_trait::async_trait]
impl Restart for LocalRestarter<'_> {
    async fn restart(&self, master: &MasterEndpoint) -> anyhow::Result<()> {
        self.restart_host(cluster_dir::host(self.cluster, &master.name)?).await
    }
}
