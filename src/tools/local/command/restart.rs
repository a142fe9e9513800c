//! Restarts of hosts: `raftsman host restart` and `raftsman up --upgrade`.

use crate::command::host::RestartOptions;
use crate::command::progress::Progress;
use crate::command::{cluster_dir, heal, wait};
use crate::host::HostProcess;
use crate::net::Namespaces;
use crate::plan::{LocalCluster, LocalHost};
use anyhow::Context;
use raftsman_cli::images::open_store;
use raftsman_cli::masters::{MasterEndpoint, Restart, RollingRestart};
use raftsman_cli::volume::Disruption;
use raftsman_client::connect::Cluster;
use raftsman_config::Role;
use serde_json::Value;
use std::time::{Duration, Instant};

/// How long nodes may take to become Ready again.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a replicated volume may keep a node from restarting.
const REDUNDANCY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    let hosts: Vec<&LocalHost> = cluster.hosts.iter().collect();
    restarter.restart_in_turn(&hosts, &api, |line| raftsman_client::outln!("{line}")).await?;
    wait::nodes(&cluster, &api, &restarter.namespaces, READY_TIMEOUT, &Progress::new()).await?;

    let seconds = start.elapsed().as_secs_f64();
    raftsman_client::outln!("all hosts of cluster {:?} were restarted and are ready ({seconds:.1} s)", cluster.name);
    Ok(())
}

/// Restarts the hosts that run another binary than this command, so that an interrupted upgrade can be resumed.
pub async fn upgrade(cluster: &LocalCluster, api: &Cluster, progress: &mut Progress) -> anyhow::Result<()> {
    let restarter = LocalRestarter { cluster, namespaces: Namespaces::default() };
    let binary = heal::binary_path()?;

    let mut outdated = Vec::new();
    for host in &cluster.hosts {
        if !HostProcess::new(cluster, host, &restarter.namespaces)?.runs_binary(&binary) {
            outdated.push(host);
        }
    }
    if outdated.is_empty() {
        return Ok(());
    }

    progress.begin("upgrade");

    // An agent would do this before its first heartbeat. Across file systems it copies the binary, which can take long
    // enough for the node to be declared lost.
    open_store(&cluster.image_dir())?.register_self_image(&binary)?;

    restarter.restart_in_turn(&outdated, api, |line| progress.update(line)).await?;
    wait::nodes_matching(cluster, api, &restarter.namespaces, READY_TIMEOUT, progress, is_upgraded).await?;

    let names: Vec<&str> = outdated.iter().map(|host| host.name.as_str()).collect();
    progress.done(&format!("restarted {} with v{}", names.join(", "), raftsman_util::version::current()));
    Ok(())
}

/// A Node stays Ready across a restart, so only its version shows that the new agent has reached a master.
fn is_upgraded(node: &Value) -> bool {
    let runtime = node["status"]["nodeInfo"]["containerRuntimeVersion"].as_str().unwrap_or_default();

    wait::is_ready(node) && runtime == format!("raftsman://{}", raftsman_util::version::current())
}

/// Restarts all masters, one at a time.
pub async fn restart_masters(cluster: &LocalCluster, api: &Cluster, report: impl FnMut(&str)) -> anyhow::Result<()> {
    let masters: Vec<&LocalHost> = cluster.hosts_with_role(Role::Master).collect();
    LocalRestarter { cluster, namespaces: Namespaces::default() }.restart_in_turn(&masters, api, report).await
}

/// Waits until the replicated volumes can spare the node's copies.
async fn await_redundancy(api: &Cluster, node: &str, mut report: impl FnMut(&str)) -> anyhow::Result<()> {
    let deadline = Instant::now() + REDUNDANCY_TIMEOUT;
    let mut is_reported = false;

    while let Err(reason) = Disruption::Restart.check(api, node).await {
        if Instant::now() >= deadline {
            return Err(reason).with_context(|| format!("node {node} was not restarted"));
        }
        if !std::mem::replace(&mut is_reported, true) {
            report(&format!("waiting: {reason}"));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }

    Ok(())
}

/// Restarts hosts on this machine.
struct LocalRestarter<'a> {
    cluster: &'a LocalCluster,
    namespaces: Namespaces,
}

impl LocalRestarter<'_> {
    /// Restarts `hosts` one at a time: followers, then the leader, then nodes.
    async fn restart_in_turn(
        &self,
        hosts: &[&LocalHost],
        api: &Cluster,
        mut report: impl FnMut(&str),
    ) -> anyhow::Result<()> {
        // The kubeconfig lists the masters in this order.
        let endpoint = |(index, host): (usize, &LocalHost)| MasterEndpoint {
            server_index: index,
            member: host.id,
            name: host.name.clone(),
        };
        let masters: Vec<MasterEndpoint> =
            self.cluster.hosts_with_role(Role::Master).enumerate().map(endpoint).collect();

        let mut rolling = RollingRestart::new(&masters);
        for (index, master) in masters.iter().enumerate() {
            if hosts.iter().all(|host| host.name != master.name) {
                rolling.mark_restarted(index);
            }
        }
        rolling.run(api, self, &mut report).await?;

        for host in hosts.iter().filter(|host| host.role == Role::Node) {
            await_redundancy(api, &host.name, &mut report).await?;
            self.restart_host(host).await?;
            wait::agent(self.cluster, host, &self.namespaces, READY_TIMEOUT).await?;
            report(&format!("node {} restarted", host.name));
        }
        Ok(())
    }

    async fn restart_host(&self, host: &LocalHost) -> anyhow::Result<()> {
        let name = &host.name;
        let has_network = self.namespaces.exists(&self.cluster.link_name(host));
        anyhow::ensure!(has_network, "host {name} is powered off; run `raftsman host start {name}`");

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
