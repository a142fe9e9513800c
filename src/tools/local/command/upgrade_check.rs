//! What `raftsman up` checks before it starts or restarts a host of an existing cluster with this binary.

use crate::command::{ClusterLocation, cluster_dir, wait};
use crate::host::HostProcess;
use crate::net::Namespaces;
use anyhow::bail;
use raftsman_api::release::{OutsideWindow, is_before, is_too_old};
use raftsman_cli::check::UpgradeGate;
use raftsman_util::version::RELEASE;

/// Refuses a cluster outside the upgrade window, and with the `gate` of `--upgrade` also one that has findings.
///
/// The window applies without `--upgrade` too, because a host that is down would be started with this binary. The
/// processes are asked instead of the API, which may have no quorum and does not know a stopped agent's pods.
pub(super) async fn run(location: &ClusterLocation, gate: Option<UpgradeGate>) -> anyhow::Result<()> {
    let Some(cluster) = cluster_dir::read(&location.dir)? else { return Ok(()) };
    let cluster = cluster.without_pending();
    let namespaces = Namespaces::default();

    let mut versions: Vec<(&str, String)> = Vec::new();
    let mut stopped_hosts = Vec::new();
    for host in &cluster.hosts {
        match HostProcess::new(&cluster, host, &namespaces)?.running_version()? {
            Some(version) => versions.push((&host.name, version)),
            None => stopped_hosts.push(host.name.clone()),
        }
    }

    let too_old: Vec<&str> =
        versions.iter().filter(|(_, version)| is_too_old(version)).map(|(name, _)| *name).collect();
    if !too_old.is_empty() {
        bail!(
            "{}. To stop a host with its pods, run `raftsman host kill HOST{}`",
            OutsideWindow::HostTooOld { host: too_old.join(", ") },
            location.flags()
        );
    }

    let Some(gate) = gate else { return Ok(()) };
    if versions.is_empty() {
        eprintln!("warning: a stopped cluster cannot be checked; run `raftsman check --upgrade` once it has started");
    } else if versions.iter().any(|(_, version)| is_before(version, RELEASE)) {
        gate.check(&wait::client(&cluster).await?, &stopped_hosts).await?;
    }

    Ok(())
}
