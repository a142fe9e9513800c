//! `raftsman status` for a local cluster, with the state of its processes and links.

use crate::command::{ClusterLocation, cluster_dir, preflight, wait};
use crate::host::HostProcess;
use crate::net::{Links, Namespaces};
use crate::plan::{LocalCluster, LocalHost};
use raftsman_cli::status::{
    ACCEPT_SUMMARY, ControlPlane, Masters, Nodes, PodCounts, Report, host_conflicts, kubeconfig_days, waiting_masters,
};
use raftsman_cli::{data_dir, frozen, masters};
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::kubeconfig::Target;
use raftsman_config::Role;
use std::process::ExitCode;

/// Prints the status. Succeeds if the cluster is healthy.
///
/// # Errors
/// The cluster does not exist, or none of its masters responds.
pub async fn run(location: &ClusterLocation, json: bool) -> anyhow::Result<ExitCode> {
    preflight::require_root()?;
    let cluster = cluster_dir::read_existing(location)?.without_pending();
    cluster.nodes().for_each(|host| frozen::warn(&cluster.host_dir(host).join("config.yaml")));
    cluster.hosts.iter().for_each(|host| data_dir::warn(&cluster.host_dir(host).join("config.yaml")));
    let api = wait::client(&cluster).await?;
    let (report, healthy) = collect_report(&cluster, &api, &Namespaces::default(), &Links::new()?).await?;
    let target = Target { kubeconfig: Some(cluster.dir.join("admin.kubeconfig")), ..Target::default() };
    Report { kubeconfig_days: kubeconfig_days(&target), ..report }.print(json);
    Ok(if healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Collects the state of masters, nodes and pods, and whether all hosts are ready.
pub async fn collect_report(
    cluster: &LocalCluster,
    api: &Cluster,
    namespaces: &Namespaces,
    links: &Links,
) -> anyhow::Result<(Report, bool)> {
    let hosts: Vec<&LocalHost> = cluster.hosts_with_role(Role::Master).collect();
    // Run concurrently: each takes seconds to time out if a host is gone.
    let (probe, announcer, table, waiting) = futures::join!(
        masters::probe_masters(api, 0..hosts.len()),
        masters::vip_holder(api, hosts.len()),
        Masters::fetch(api),
        waiting_masters(api)
    );
    let mut table = match table {
        Ok(table) => table,
        // Still show the state of their processes.
        Err(ClientError::Connect(_)) => Masters::unreachable(hosts.iter().map(|host| host.name.clone())),
        Err(error) => return Err(error.into()),
    };

    for (host, probe) in hosts.iter().zip(&probe) {
        let (process, is_running) = process_state(cluster, host, namespaces, links).await?;
        let line = table.line(&host.name);
        line.row.address = host.address.to_string();
        line.process = Some(process);
        line.update_from_probe(probe);
        if !is_running {
            line.ready = Some("down".to_owned());
        }
    }

    let mut healthy = announcer.is_ok() && table.is_healthy();
    let mut report = Report { masters: table, ..Report::default() };
    if report.masters.lost_quorum.is_some() {
        let flags = ClusterLocation { name: cluster.name.clone(), dir: cluster.dir.clone() }.flags();
        let problem = format!(
            "Nodes and pods are unknown until quorum is restored; run `raftsman up{flags}` to start stopped hosts."
        );
        return Ok((Report { problem: Some(problem), ..report }, false));
    }

    report.waiting_masters = waiting;

    let announced_by = announcer.map(|member| {
        let index = probe.iter().position(|probe| member.is_some() && probe.member() == member);
        index.and_then(|index| hosts.get(index)).map_or_else(|| "another host".to_owned(), |host| host.name.clone())
    });
    report.control_plane = Some(ControlPlane { url: api.masters().name(hosts.len()), announcer: announced_by });

    let lists = futures::try_join!(api.get("/api/v1/nodes", ACCEPT_SUMMARY), api.get("/api/v1/pods", ACCEPT_SUMMARY));
    let (nodes, pods) = match lists {
        Ok((nodes, pods)) => (nodes, PodCounts::from_summary(&pods)),
        Err(error) => {
            return Ok((Report { problem: Some(format!("Failed to list nodes and pods: {error}")), ..report }, false));
        }
    };
    report.host_conflicts = host_conflicts(api).await;

    let mut table = Nodes::from_list(&nodes);
    // Drop nodes that are not on this machine.
    table.lines.retain(|line| cluster.nodes().any(|host| host.name == line.name));
    for host in cluster.nodes() {
        let (process, _) = process_state(cluster, host, namespaces, links).await?;
        let line = table.line(&host.name);
        line.address = host.address.to_string();
        line.process = Some(process);
        line.pods = Some(pods.on_node(&host.name));
    }

    healthy &= table.all_ready();
    report.federation = raftsman_cli::federation::Summary::fetch(api).await;
    Ok((Report { nodes: table, pods: Some(pods), ..report }, healthy))
}

/// The PROCESS cell, and whether the process is running.
async fn process_state(
    cluster: &LocalCluster,
    host: &LocalHost,
    namespaces: &Namespaces,
    links: &Links,
) -> anyhow::Result<(String, bool)> {
    let pid = HostProcess::new(cluster, host, namespaces)?.pid();
    let process = pid.map_or("down".to_owned(), |pid| format!("pid {pid}"));
    let is_cut = links.is_cut(&cluster.link_name(host)).await?;
    Ok((if is_cut { format!("{process}, cut off") } else { process }, pid.is_some()))
}
