//! Finds the network settings of a new cluster by testing the paths between its nodes.

mod choice;
mod distance;

pub use distance::has_distant_masters;

use crate::plan::Observed;
use crate::problem;
use crate::progress::warn;
use crate::remote::Script;
use crate::session::Session;
use anyhow::Context;
use choice::HostSurvey;
use futures::future::try_join_all;
use raftsman_config::{ClusterFile, DetectedNetwork, HostEntry, Role};
use raftsman_network::survey::{COMMAND, Request};

/// Nodes are tested in groups of this many, each together with the first node.
const GROUP_SIZE: usize = 15;

/// `network.detected` for new hosts. An existing cluster keeps what it has, even if that is nothing.
pub async fn detect(session: &Session<'_>, observed: &Observed) -> anyhow::Result<Option<DetectedNetwork>> {
    let mut configs = observed.facts.values().filter_map(|facts| facts.config.as_ref()).peekable();
    if configs.peek().is_some() || observed.view.is_some() {
        let detected = configs.find_map(|config| config.network.detected);
        choice::check_encryption(&session.input.file, detected).map_err(problem::report)?;
        return Ok(detected);
    }

    let file = &session.input.file;
    let reachable = file.hosts.iter().filter(|host| observed.binaries.contains_key(&host.name));
    let (nodes, masters): (Vec<&HostEntry>, Vec<&HostEntry>) =
        reachable.partition(|host| host.roles.contains(&Role::Node));
    let hosts = if nodes.is_empty() { masters } else { nodes };

    let mut surveys = Vec::new();
    for (index, chunk) in hosts.chunks(GROUP_SIZE).enumerate() {
        let group: Vec<&HostEntry> = chunk.iter().chain(hosts.first().filter(|_| index > 0)).copied().collect();
        let running = group.iter().map(|host| survey(session, observed, host, request(file, observed, host, &group)));
        surveys.extend(try_join_all(running).await?);
    }

    let choice = choice::choose(file, &surveys).map_err(problem::report)?;
    choice.warnings.iter().for_each(|warning| warn(warning));
    session.progress.report("network", &choice.to_string());

    Ok(Some(choice.detected))
}

fn request(file: &ClusterFile, observed: &Observed, host: &HostEntry, group: &[&HostEntry]) -> Request {
    let pod_cidr = file.network.pod_cidr.first;

    Request {
        token: observed.cluster_id.clone(),
        address: host.address,
        peers: group.iter().map(|peer| peer.address).filter(|address| *address != host.address).collect(),
        pod_address: pod_cidr.hosts().nth(1).unwrap_or(pod_cidr.addr()),
        overlay: file.network.overlay,
        backends: choice::candidates(file),
        timed_port: None,
    }
}

async fn survey(
    session: &Session<'_>,
    observed: &Observed,
    host: &HostEntry,
    request: Request,
) -> anyhow::Result<HostSurvey> {
    let binary = observed.binaries.get(&host.name).with_context(|| format!("{}: not connected", host.name))?;

    let mut script = Script::default();
    script.set("binary", &binary.path).set("survey", COMMAND).set("request", &serde_json::to_string(&request)?);
    script.code(r#""$binary" "$survey" "$request""#);

    let failed = || format!("{}: failed to test the network", host.name);
    let output = session.remote(&host.name)?.run(&script).await.with_context(failed)?;
    let report = serde_json::from_str(&output).with_context(failed)?;

    Ok(HostSurvey { name: host.name.clone(), peers: request.peers, report })
}
