//! `raftsman status`.

use crate::command::{Meaning, Place, Which, members, preflight, wait};
use crate::host::HostProcess;
use crate::net::{Links, Namespaces};
use crate::plan::{LocalCluster, LocalHost};
use clap::Args;
use raftsman_api::config::Role;
use raftsman_cli::connect::{Cluster, Failure};
use raftsman_cli::kubeconfig::Target;
use raftsman_cli::status::{Masters, Nodes, Pods, Report};
use raftsman_cli::{frozen, masters};
use std::process::ExitCode;

/// Which cluster: a local one by its name, else that of the kubeconfig, here or elsewhere.
#[derive(Debug, Args)]
pub struct StatusOptions {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    target: Target,
    /// json: for programs
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

impl StatusOptions {
    /// The cluster of this machine that is to be shown, processes and all; `None`: as its masters show it to anybody.
    fn here(&self) -> anyhow::Result<Option<Place>> {
        // A context may be one master's, and the flags that go over the kubeconfig say how to ask.
        if self.target.context.is_some() || self.target.overrides.server.is_some() {
            return Ok(None);
        }
        match self.which.meaning(self.target.kubeconfig.as_deref())? {
            Meaning::Here(place) => Ok(Some(place)),
            Meaning::Elsewhere(_) => Ok(None),
            Meaning::Open => {
                let usual = Place::usual();
                Ok(members::read(&usual.dir)?.map(|_| usual))
            }
        }
    }
}

/// Prints it; success if everything is well.
///
/// # Errors
/// There is no such cluster, or none of its masters answers.
pub async fn run(options: &StatusOptions) -> anyhow::Result<ExitCode> {
    // First, and from the host's own files: pods are frozen when no master answers.
    frozen::warn(std::path::Path::new(frozen::DEFAULT_CONFIG));
    let place = match options.here()? {
        Some(place) if options.which.is_said() || preflight::root().is_ok() => place,
        // Whoever may not look at processes sees what the masters show.
        _ => return raftsman_cli::status::run(&options.target, options.output.is_some()).await,
    };
    preflight::root()?;
    let cluster = members::existing(&place)?.present();
    cluster.of(Role::Node).for_each(|host| frozen::warn(&cluster.host_dir(host).join("config.yaml")));
    let api = wait::client(&cluster).await?;
    let (report, well) = look(&cluster, &api, &Namespaces::default(), &Links::here()?).await?;
    report.print(options.output.is_some());
    Ok(if well { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// How masters, nodes and pods are, and whether all hosts are ready.
pub async fn look(
    cluster: &LocalCluster,
    api: &Cluster,
    namespaces: &Namespaces,
    links: &Links,
) -> anyhow::Result<(Report, bool)> {
    let hosts: Vec<&LocalHost> = cluster.of(Role::Master).collect();
    // All at once: each waits for seconds where a host is gone.
    let (seen, carrier, table) =
        futures::join!(masters::ask(api, 0..hosts.len()), masters::carrier(api, hosts.len()), Masters::ask(api));
    let mut table = match table {
        Ok(table) => table,
        // What is known of their processes is shown all the same.
        Err(Failure::Connect(_)) => Masters::silent(hosts.iter().map(|host| host.name.clone())),
        Err(refusal) => return Err(refusal.into()),
    };
    for (host, seen) in hosts.iter().zip(&seen) {
        let (process, runs) = process_state(cluster, host, namespaces, links).await?;
        let line = table.line(&host.name);
        line.row.address = host.address.to_string();
        line.process = Some(process);
        line.saw(seen);
        if !runs {
            line.ready = Some("down".to_owned());
        }
    }
    let mut well = carrier.is_ok() && table.are_well();
    let mut report = Report { masters: table, ..Report::default() };
    if report.masters.lost.is_some() {
        let flags = Place { name: cluster.name.clone(), dir: cluster.dir.clone() }.flags();
        let what = format!("Nodes and pods are not known until then: `raftsman up{flags}` starts what is down.");
        return Ok((Report { missing: Some(what), ..report }, false));
    }
    let carried = carrier.map_err(|reason| reason.to_string()).map(|member| {
        let at = seen.iter().position(|seen| member.is_some() && seen.member() == member);
        at.and_then(|at| hosts.get(at)).map_or_else(|| "another host".to_owned(), |host| host.name.clone())
    });
    report.plane = Some((api.masters().name(hosts.len()), carried));

    let (nodes, pods) = match futures::try_join!(api.read("/api/v1/nodes"), api.read("/api/v1/pods")) {
        Ok(lists) => lists,
        Err(error) => {
            return Ok((Report { missing: Some(format!("Nodes and pods are not known: {error}")), ..report }, false));
        }
    };
    let mut table = Nodes::now(&nodes);
    // Others are not on this machine.
    table.lines.retain(|line| cluster.of(Role::Node).any(|host| host.name == line.name));
    for host in cluster.of(Role::Node) {
        let (process, _) = process_state(cluster, host, namespaces, links).await?;
        let line = table.line(&host.name);
        line.address = host.address.to_string();
        line.process = Some(process);
        line.pods = Some(wait::items(&pods).filter(|pod| pod["spec"]["nodeName"] == host.name.as_str()).count());
    }
    well &= table.are_well();
    Ok((Report { nodes: table, pods: Some(Pods::of(&pods)), ..report }, well))
}

/// Its process in words, and whether there is one.
async fn process_state(
    cluster: &LocalCluster,
    host: &LocalHost,
    namespaces: &Namespaces,
    links: &Links,
) -> anyhow::Result<(String, bool)> {
    let pid = HostProcess::of(cluster, host, namespaces)?.pid();
    let process = pid.map_or("down".to_owned(), |pid| format!("pid {pid}"));
    let cut = links.is_cut(&cluster.link(host)).await?;
    Ok((if cut { format!("{process}, cut off") } else { process }, pid.is_some()))
}
