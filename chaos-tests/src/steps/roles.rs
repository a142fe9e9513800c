//! The roles of one host fail separately.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::machine::init_pid;
use crate::steps::node_loss::manifest;
use crate::steps::registry::busybox_archive;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_local::host::child_master;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `check` on a new cluster of `m1`, which has both roles, and `nodes` more nodes.
pub(super) fn with_cluster(c: &Cluster, nodes: u8, check: fn(&Cluster) -> Result<()>) -> Result<()> {
    let cluster = Cluster { name: format!("{}-two", c.name), ..c.clone() };
    let name = &cluster.name;
    let images = format!("--image-dir /nonexistent --image {}", busybox_archive()?.display());
    let up = format!("up --name {name} --masters 1 --both-roles --nodes {nodes} --no-sample {images}");

    let result = cluster.raftsman(&up)?.ok().and_then(|_| check(&cluster)).with_context(|| cluster.diagnostics());
    let down = cluster.raftsman(&format!("down --name {name}"))?.ok();

    result.and(down.map(drop))
}

pub fn fail_apart(c: &Cluster, _: &mut Measurements) -> Result<()> {
    with_cluster(c, 0, check_roles)
}

fn check_roles(c: &Cluster) -> Result<()> {
    c.apply(&manifest("web", 1))?;
    c.k("rollout status deployment/web --timeout=60s")?;

    let url = format!("http://{}:{}/", c.address("m1")?, c.field("service web", ".spec.ports[0].nodePort")?);
    c.wait("the Service responds", TIMEOUT, || c.http(&url).map(|_| true))?;

    let pod = c.ready_pods("app=web")?.into_iter().next().context("no pod")?;
    let uid = c.field(&pod, ".metadata.uid")?;
    let container = init_pid(&uid)?;
    let agent: i32 = std::fs::read_to_string(c.dir().join("m1/pid"))?.trim().parse()?;
    let master = child_master(agent).context("the master has no process")?;

    kill(Pid::from_raw(master), Signal::SIGSTOP)?;
    kill(Pid::from_raw(container.try_into()?), Signal::SIGKILL)?;
    c.wait("the agent restarts the container", TIMEOUT, || Ok(init_pid(&uid)? != container))?;
    c.wait("the Service responds while the master hangs", TIMEOUT, || c.http(&url).map(|_| true))?;

    kill(Pid::from_raw(master), Signal::SIGKILL)?;
    c.wait("a new master learns of the restart", TIMEOUT, || {
        Ok(c.field(&pod, ".status.containerStatuses[0].restartCount")? == "1")
    })?;
    ensure!(child_master(agent).is_some(), "the agent did not outlive its master");

    c.raftsman(&format!("host kill --process --name {} m1", c.name))?.ok()?;
    ensure!(c.k("get nodes --request-timeout=1s").is_err(), "the master outlived its host");

    Ok(())
}
