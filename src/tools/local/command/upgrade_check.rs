//! What `raftsman up` checks before it starts or restarts a host of an existing cluster with this binary.
//!
//! The processes are asked for their release instead of the API, which may have no quorum and does not know a stopped
//! agent's pods.

use crate::command::{ClusterLocation, cluster_dir, wait};
use crate::host::HostProcess;
use crate::net::Namespaces;
use anyhow::bail;
use raftsman_api::release::{is_before, is_too_old};
use raftsman_cli::check::{UpgradeGate, hosts_too_old};
use raftsman_util::version::RELEASE;

/// The hosts that the command starts with this binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    DownHosts,
    AllHosts,
}

struct HostState {
    name: String,
    is_down: bool,
    /// Of its process, or of its pods' supervisors while it is down. `None` if it runs nothing.
    version: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Proceed,
    /// Without a master there is nothing to read, and this command cannot start one with the earlier binary.
    WarnUnchecked,
    Check,
}

/// Refuses a cluster outside the upgrade window, and one with findings if a host would move to this release.
pub(super) async fn run(location: &ClusterLocation, scope: Scope, gate: UpgradeGate) -> anyhow::Result<()> {
    let Some(cluster) = cluster_dir::read(&location.dir)? else { return Ok(()) };
    let cluster = cluster.without_pending();

    let mut hosts = Vec::new();
    for host in &cluster.hosts {
        let process = HostProcess::new(&cluster, host, &Namespaces::default())?;
        let version = process.running_version()?;
        hosts.push(HostState { name: host.name.clone(), is_down: process.pid().is_none(), version });
    }

    let too_old = hosts.iter().filter(|host| host.version.as_deref().is_some_and(is_too_old));
    let too_old: Vec<&str> = too_old.map(|host| host.name.as_str()).collect();
    if !too_old.is_empty() {
        let flags = location.flags();
        bail!("{}. To stop a host with its pods, run `raftsman host kill HOST{flags}`", hosts_too_old(&too_old));
    }

    match decide(&hosts, scope) {
        Action::Proceed => {}
        Action::WarnUnchecked => {
            eprintln!(
                "warning: a stopped cluster cannot be checked; run `raftsman check --upgrade` once it has started"
            );
        }
        Action::Check => {
            let stopped: Vec<String> =
                hosts.into_iter().filter(|host| host.version.is_none()).map(|host| host.name).collect();
            gate.check(&wait::client(&cluster).await?, &stopped).await?;
        }
    }

    Ok(())
}

fn decide(hosts: &[HostState], scope: Scope) -> Action {
    let is_earlier = |host: &HostState| host.version.as_deref().is_some_and(|version| is_before(version, RELEASE));

    if hosts.iter().all(|host| host.is_down) {
        let may_upgrade = scope == Scope::AllHosts || hosts.iter().any(is_earlier);
        return if may_upgrade { Action::WarnUnchecked } else { Action::Proceed };
    }

    // Supervisors outlive an upgrade, so only the hosts' own processes show that one is still to come.
    let is_pending = hosts.iter().any(|host| !host.is_down && is_earlier(host));
    let starts_host = scope == Scope::AllHosts || hosts.iter().any(|host| host.is_down);

    if is_pending && starts_host { Action::Check } else { Action::Proceed }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up(version: &str) -> HostState {
        HostState { name: String::new(), is_down: false, version: Some(version.to_owned()) }
    }

    fn down(supervisors: Option<&str>) -> HostState {
        HostState { name: String::new(), is_down: true, version: supervisors.map(str::to_owned) }
    }

    #[test]
    fn checks_whenever_a_host_moves_to_this_release() {
        for (hosts, scope, expected) in [
            ([up("0.2.0"), up("0.2.0")], Scope::AllHosts, Action::Check),
            ([up("0.2.0"), up("0.2.0")], Scope::DownHosts, Action::Proceed),
            ([up("0.2.0"), down(None)], Scope::DownHosts, Action::Check),
            ([up(RELEASE), down(Some("0.2.0"))], Scope::AllHosts, Action::Proceed),
            ([down(None), down(Some("0.2.0"))], Scope::DownHosts, Action::WarnUnchecked),
            ([down(None), down(None)], Scope::DownHosts, Action::Proceed),
        ] {
            assert_eq!(decide(&hosts, scope), expected);
        }
    }
}
