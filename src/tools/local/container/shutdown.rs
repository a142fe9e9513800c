//! Stops the container's clusters within the ten seconds that engines allow. The kernel kills what remains when the
//! container exits.

use crate::command::cluster_dir;
use crate::host::HostProcess;
use crate::net::Namespaces;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::Path;
use std::time::{Duration, Instant};

const HOST_GRACE_PERIOD: Duration = Duration::from_secs(4);
const POD_GRACE_PERIOD: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Stops the cluster in `dir` and those beside it, such as a federation's members.
pub(super) async fn stop_clusters(dir: &Path) -> anyhow::Result<()> {
    let mut hosts = Vec::new();
    for cluster in dir.parent().map(cluster_dir::list_in).unwrap_or_default() {
        for host in &cluster.hosts {
            hosts.push(HostProcess::new(&cluster, host, &Namespaces::default())?);
        }
    }

    // Hosts first, because a node would restart its pods.
    let host_pids = || hosts.iter().filter_map(HostProcess::pid).collect::<Vec<_>>();
    terminate(&host_pids, HOST_GRACE_PERIOD).await;

    let pod_pids =
        || hosts.iter().flat_map(|host| host.cgroups().pids()).filter(|pid| is_main_process(*pid)).collect::<Vec<_>>();
    terminate(&pod_pids, POD_GRACE_PERIOD).await;

    match host_pids().len() {
        0 => eprintln!("All hosts have stopped."),
        running => eprintln!("warning: {running} hosts did not stop in time and will be killed"),
    }
    Ok(())
}

/// Whether this is a container's first process. A script whose children were signalled would continue without their work.
fn is_main_process(pid: i32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse::<i32>().ok());

    is_in_pod(pid) && parent.is_some_and(|parent| !is_in_pod(parent))
}

/// Pods' containers have their own root directory, unlike the supervisors that record their last output.
fn is_in_pod(pid: i32) -> bool {
    pid > 1 && !Path::new(&format!("/proc/{pid}/root{}", super::IMAGE_MARKER)).exists()
}

/// Sends SIGTERM, and waits until the processes have exited or the grace period ends.
async fn terminate(running_pids: &impl Fn() -> Vec<i32>, grace_period: Duration) {
    let deadline = Instant::now() + grace_period;

    for pid in running_pids() {
        // The process may have exited already.
        let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
    }

    while !running_pids().is_empty() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
