//! The roles of one host fail separately.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::federation::with_new_cluster;
use crate::steps::machine::init_pid;
use crate::steps::node_loss::manifest;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_local::host::child_master;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `check` on a new cluster of `m1`, which has both roles, and `nodes` more nodes.
pub(super) fn with_cluster(c: &Cluster, nodes: u8, check: fn(&Cluster) -> Result<()>) -> Result<()> {
    let cluster = Cluster { name: format!("{}-two", c.name), ..c.clone() };

    with_new_cluster(&cluster, &format!("--masters 1 --both-roles --nodes {nodes}"), check)
}

/// The processes of a host that has both roles.
pub(super) struct RoleProcesses {
    agent: Pid,
    pub master: Pid,
}

impl RoleProcesses {
    pub fn find(c: &Cluster, host: &str) -> Result<Self> {
        let agent = std::fs::read_to_string(c.dir().join(host).join("pid"))?.trim().parse()?;
        let master = child_master(agent).with_context(|| format!("the master on {host} has no process"))?;

        Ok(Self { agent: Pid::from_raw(agent), master: Pid::from_raw(master) })
    }
}

/// Kills the only container of a pod, and waits until it runs again. It needs no master.
pub(super) fn restart_container(c: &Cluster, pod_uid: &str) -> Result<()> {
    let container = init_pid(pod_uid)?;
    kill(Pid::from_raw(container.try_into()?), Signal::SIGKILL)?;

    c.wait("the agent restarts the container", TIMEOUT, || Ok(init_pid(pod_uid)? != container)).map(drop)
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
    let RoleProcesses { agent, master } = RoleProcesses::find(c, "m1")?;

    kill(master, Signal::SIGSTOP)?;
    restart_container(c, &uid)?;
    c.wait("the Service responds while the master hangs", TIMEOUT, || c.http(&url).map(|_| true))?;

    kill(master, Signal::SIGKILL)?;
    c.wait("a new master learns of the restart", TIMEOUT, || {
        Ok(c.field(&pod, ".status.containerStatuses[0].restartCount")? == "1")
    })?;
    ensure!(child_master(agent.as_raw()).is_some(), "the agent did not outlive its master");

    c.raftsman(&format!("host kill --process --name {} m1", c.name))?.ok()?;
    ensure!(c.k("get nodes --request-timeout=1s").is_err(), "the master outlived its host");

    Ok(())
}
