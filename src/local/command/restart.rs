//! `raftsman host restart`.

use crate::command::host::RestartOptions;
use crate::command::progress::Progress;
use crate::command::{heal, members, wait};
use crate::host::HostProcess;
use crate::net::Namespaces;
use crate::plan::{LocalCluster, LocalHost};
use anyhow::Context;
use raftsman_api::config::Role;
use raftsman_cli::connect::Cluster;
use raftsman_cli::masters::{Place, Restart, restart_all};
use std::time::{Duration, Instant};

/// Nodes are Ready again by then.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Does it.
pub async fn run(cluster: &LocalCluster, options: &RestartOptions) -> anyhow::Result<()> {
    let cluster = cluster.present();
    let here = Here { cluster: &cluster, namespaces: Namespaces::default() };
    if let Some(name) = &options.host {
        let host = members::host(&cluster, name)?;
        here.again(host).await?;
        raftsman_cli::outln!("host {name} of cluster {:?} started again", cluster.name);
        return Ok(());
    }
    let api = wait::client(&cluster).await?;
    let begun = Instant::now();
    masters(&cluster, &api, |line| raftsman_cli::outln!("{line}")).await?;
    for host in cluster.of(Role::Node) {
        here.again(host).await?;
        wait::agent(&cluster, host, &here.namespaces, READY_TIMEOUT).await?;
        raftsman_cli::outln!("node {} started again", host.name);
    }
    wait::nodes(&cluster, &api, &here.namespaces, READY_TIMEOUT, &Progress::new()).await?;
    let seconds = begun.elapsed().as_secs_f64();
    raftsman_cli::outln!("all hosts of cluster {:?} run again and are ready ({seconds:.1} s)", cluster.name);
    Ok(())
}

/// Starts all masters again, one after the other.
pub async fn masters(cluster: &LocalCluster, api: &Cluster, say: impl FnMut(&str)) -> anyhow::Result<()> {
    // The kubeconfig has them in this order.
    let place = |(at, host): (usize, &LocalHost)| Place { at, member: host.id, name: host.name.clone() };
    let masters: Vec<Place> = cluster.of(Role::Master).enumerate().map(place).collect();
    restart_all(api, &masters, &Here { cluster, namespaces: Namespaces::default() }, say).await
}

/// The hosts of this machine.
struct Here<'a> {
    cluster: &'a LocalCluster,
    namespaces: Namespaces,
}

impl Here<'_> {
    async fn again(&self, host: &LocalHost) -> anyhow::Result<()> {
        let process = HostProcess::of(self.cluster, host, &self.namespaces)?;
        tokio::task::spawn_blocking(move || process.stop()).await.context("wait for the process")??;
        heal::process(self.cluster, host, &self.namespaces).map(drop)
    }
}

#[async_trait::async_trait]
impl Restart for Here<'_> {
    async fn restart(&self, master: &Place) -> anyhow::Result<()> {
        self.again(members::host(self.cluster, &master.name)?).await
    }
}
