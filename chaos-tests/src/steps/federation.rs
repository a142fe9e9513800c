//! The federation that the steps of the federation lane share.

use crate::cluster::{Cluster, CommandOutput};
use crate::environment::busybox_archive;
use crate::results::{LOGS, keep_logs};
use anyhow::{Context, Result};
use std::path::PathBuf;
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Three clusters with one master and one node each. Their names are also their names in the federation, and their zones
/// are `zone-1` to `zone-3`.
pub struct Federation {
    /// The hub comes first.
    pub clusters: [Cluster; 3],
}

/// Short enough for the members' names, which are limited to ten characters.
fn hub_name(c: &Cluster) -> String {
    format!("{:.4}-fed", c.name)
}

/// Runs `raftsman up` with busybox as the only image: loading the others would take most of a step's time.
pub fn up(cluster: &Cluster, flags: &str) -> Result<()> {
    run_up(cluster, flags)?.ok().map(drop)
}

/// Like [`up`], but returns the output even if the command fails.
pub fn run_up(cluster: &Cluster, flags: &str) -> Result<CommandOutput> {
    let images = format!("--image-dir /nonexistent --image {}", busybox_archive()?.display());
    cluster.raftsman(&format!("up --name {} --no-sample {images} {flags}", cluster.name))
}

/// Creates `cluster` as [`up`] does, runs `test`, and removes the cluster whatever the outcome.
pub fn with_new_cluster(cluster: &Cluster, flags: &str, test: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let result = up(cluster, flags).and_then(|()| test(cluster)).with_context(|| describe_failure(cluster));
    let down = cluster.raftsman(&format!("down --name {}", cluster.name))?.ok();

    result.and(down.map(drop))
}

/// The cluster is gone when the error is printed, so its state goes into the error, and its logs into a directory.
fn describe_failure(cluster: &Cluster) -> String {
    let state = cluster.diagnostics();

    match save_logs(cluster) {
        Ok(directory) => format!("{state}the hosts' logs are in {}\n", directory.display()),
        Err(error) => format!("{state}failed to save the logs: {error:#}\n"),
    }
}

fn save_logs(cluster: &Cluster) -> Result<PathBuf> {
    let directory = tempfile::Builder::new().prefix(&format!("raftsman-{}-", cluster.name)).tempdir()?;
    keep_logs(cluster, directory.path())?;

    Ok(directory.keep().join(LOGS))
}

impl Federation {
    /// Starts the federation, or restarts and reconnects its hosts. `c` supplies only the binaries and the name.
    pub fn up(c: &Cluster) -> Result<Self> {
        let hub = hub_name(c);
        let clusters = ["", "-2", "-3"].map(|suffix| Cluster { name: format!("{hub}{suffix}"), ..c.clone() });
        up(&clusters[0], "--federation 3 --masters 1 --nodes 1")?;
        Ok(Self { clusters })
    }

    pub fn hub(&self) -> &Cluster {
        &self.clusters[0]
    }

    /// Runs `test` on a new federation, and removes the federation whatever the outcome.
    pub fn run(c: &Cluster, test: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let result = Self::up(c).and_then(|federation| {
            test(&federation).with_context(|| federation.clusters.each_ref().map(describe_failure).join("\n"))
        });
        let down = c.raftsman(&format!("down --name {}", hub_name(c)))?.ok();
        result?;
        down.map(drop)
    }

    /// Waits until the hub has judged `member` as healthy, and returns how long that took.
    pub fn wait_until_healthy(&self, member: &Cluster) -> Result<Duration> {
        let profile = format!("clusterprofile -n raftsman-federation {}", member.name);

        self.hub().wait(&format!("the health of {} is True", member.name), TIMEOUT, || {
            Ok(self.hub().field(&profile, ".status.conditions[0].status")? == "True")
        })
    }
}
