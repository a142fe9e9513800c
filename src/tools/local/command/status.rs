//! `raftsman status` for a local cluster, with the state of its processes and links.

use crate::command::{ClusterLocation, cluster_dir, preflight, wait};
use crate::host::HostProcess;
use crate::net::{Links, Namespaces};
use crate::plan::{LocalCluster, LocalHost};
use raftsman_api::problems::{ObjectRef, Problem, Scope};
use raftsman_cli::status::{ACCEPT_SUMMARY, ControlPlane, Masters, PodCounts, Report, StatusFlags};
use raftsman_cli::{data_dir, frozen, masters};
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::kubeconfig::Target;
use raftsman_config::Role;
use std::process::ExitCode;

/// Prints the status. Succeeds if the cluster is known to have no problem.
///
/// # Errors
/// The cluster does not exist, or its masters reject the credentials.
pub async fn run(location: &ClusterLocation, flags: &StatusFlags) -> anyhow::Result<ExitCode> {
    preflight::require_root()?;
    let cluster = cluster_dir::read_existing(location)?.without_pending();
    cluster.nodes().for_each(|host| frozen::warn(&cluster.host_dir(host).join("config.yaml")));
    cluster.hosts.iter().for_each(|host| data_dir::warn(&cluster.host_dir(host).join("config.yaml")));

    let api = wait::client(&cluster).await?;
    let report = collect_report(&cluster, &api, &Namespaces::default(), &Links::new()?).await?;

    let target = Target { kubeconfig: Some(cluster.dir.join("admin.kubeconfig")), ..Target::default() };
    Ok(report.finish(&target, flags))
}

/// The masters' report, with what only this machine knows: the hosts' processes and links, and the virtual IP.
pub async fn collect_report(
    cluster: &LocalCluster,
    api: &Cluster,
    namespaces: &Namespaces,
    links: &Links,
) -> anyhow::Result<Report> {
    let hosts: Vec<&LocalHost> = cluster.hosts_with_role(Role::Master).collect();
    // Run concurrently: each takes seconds to time out if a host is gone.
    let (probes, announcer, report) = futures::join!(
        masters::probe_masters(api, 0..hosts.len()),
        masters::vip_holder(api, hosts.len()),
        Report::fetch(api),
    );

    let mut report = match report {
        Ok(report) => report,
        // Still show the state of their processes.
        Err(ClientError::Connect(_)) => {
            Report { masters: Masters::unreachable(hosts.iter().map(|host| host.name.clone())), ..Report::default() }
        }
        Err(error) => return Err(error.into()),
    };
    report.start_hint = Some(format!("Run `raftsman up{}` to start stopped hosts.", flags(cluster)));

    for (host, probe) in hosts.iter().zip(&probes) {
        let state = HostState::observe(cluster, host, namespaces, links).await?;

        let line = report.masters.line(&host.name);
        line.row.address = host.address.to_string();
        line.process = Some(state.cell());
        line.update_from_probe(probe);
        if state.pid.is_none() {
            line.ready = Some("down".to_owned());
        }

        // Without a quorum no master is ready, which needs no second entry.
        if !probe.is_ready() && (report.can_read() || state.pid.is_none() || state.is_cut) {
            report.problems.add_observed(state.problem("MasterNotReady", ObjectRef::master(&host.name), cluster, host));
        }
    }

    if report.can_read() {
        if let Err(reason) = &announcer {
            let problem =
                Problem::new("VirtualIPDown", Scope::Cluster, ObjectRef::cluster(), "the virtual IP does not respond");
            report.problems.add_observed(problem.cause(reason.to_string()).next("raftsman members list"));
        }

        let announced_by = announcer.map(|member| {
            let index = probes.iter().position(|probe| member.is_some() && probe.member() == member);
            index.and_then(|index| hosts.get(index)).map_or_else(|| "another host".to_owned(), |host| host.name.clone())
        });
        report.control_plane = Some(ControlPlane { url: api.masters().name(hosts.len()), announcer: announced_by });

        match api.get("/api/v1/pods", ACCEPT_SUMMARY).await {
            Ok(summary) => report.pods = Some(PodCounts::from_summary(&summary)),
            Err(error) => report.mark_unknown(format!("failed to list pods: {error}")),
        }
    }

    // Without any list from the masters, every node would seem to be unregistered.
    if report.pods.is_some() {
        add_nodes(&mut report, cluster, namespaces, links).await?;
    }
    Ok(report)
}

async fn add_nodes(
    report: &mut Report,
    cluster: &LocalCluster,
    namespaces: &Namespaces,
    links: &Links,
) -> anyhow::Result<()> {
    // Drop nodes that are not on this machine.
    report.nodes.lines.retain(|line| cluster.nodes().any(|host| host.name == line.name));

    for host in cluster.nodes() {
        let state = HostState::observe(cluster, host, namespaces, links).await?;

        let line = report.nodes.line(&host.name);
        line.address = host.address.to_string();
        line.process = Some(state.cell());
        line.pods = report.pods.as_ref().map(|pods| pods.on_node(&host.name));

        // The masters take seconds to notice a lost node, and never hear of one that has not registered.
        if state.pid.is_none() || state.is_cut || line.ready.is_none() {
            let node = ObjectRef::api("", "nodes", "Node", "", &host.name);
            report.problems.add_observed(state.problem("NodeNotReady", node, cluster, host));
        }
    }

    Ok(())
}

fn flags(cluster: &LocalCluster) -> String {
    ClusterLocation { name: cluster.name.clone(), dir: cluster.dir.clone() }.flags()
}

struct HostState {
    pid: Option<String>,
    is_cut: bool,
}

impl HostState {
    async fn observe(
        cluster: &LocalCluster,
        host: &LocalHost,
        namespaces: &Namespaces,
        links: &Links,
    ) -> anyhow::Result<Self> {
        let pid = HostProcess::new(cluster, host, namespaces)?.pid().map(|pid| pid.to_string());

        Ok(Self { pid, is_cut: links.is_cut(&cluster.link_name(host)).await? })
    }

    /// The PROCESS cell.
    fn cell(&self) -> String {
        let process = self.pid.as_ref().map_or("down".to_owned(), |pid| format!("pid {pid}"));

        if self.is_cut { format!("{process}, cut off") } else { process }
    }

    /// For a host that does not work. `reason` is the masters' name for that.
    fn problem(&self, reason: &str, object: ObjectRef, cluster: &LocalCluster, host: &LocalHost) -> Problem {
        let host_command = |verb: &str| format!("raftsman host {verb} {}{}", host.name, flags(cluster));

        let (what, next) = match (&self.pid, self.is_cut) {
            (None, _) => ("its process is down", host_command("start")),
            (Some(_), true) => ("cut off", host_command("heal")),
            (Some(_), false) => ("not ready", format!("tail {}", cluster.host_dir(host).join("log").display())),
        };
        Problem::new(reason, Scope::Cluster, object, what).next(next)
    }
}
