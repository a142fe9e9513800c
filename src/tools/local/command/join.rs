//! Adds, removes and replaces hosts of a running local cluster, by the same procedure as on real machines.

use crate::command::cluster_dir;
use crate::command::contents::{self, Contents};
use crate::command::down::remove_lease_page;
use crate::command::heal;
use crate::command::progress::Progress;
use crate::command::wait;
use crate::host::{HostProcess, last_lines};
use crate::net::{Links, Namespaces};
use crate::plan::{LocalCluster, LocalHost};
use anyhow::{Context, bail};
use http::Method;
use raftsman_cli::members::{MEMBERS_PATH, NewToken, TokenPurpose, create_token, parse_members, request_change};
use raftsman_cli::volume::Disruption;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_config::Role;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

/// Long enough for an election.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The role in which a master joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinAs {
    Voter,
    Learner,
    /// Takes over the vote of the previous member with the same name.
    Replacement,
}

/// Joins a planned host as a master, and waits until it has its role and is ready.
pub async fn join_master(
    cluster: &mut LocalCluster,
    name: &str,
    join_as: JoinAs,
    timeout: Duration,
    progress: &Progress,
) -> anyhow::Result<()> {
    let api = wait::client(cluster).await?;
    let host = cluster_dir::host(cluster, name)?.clone();
    let namespaces = Namespaces::default();
    let links = Links::new()?;
    heal::ensure_network(cluster, [&host], &namespaces, &links).await?;

    let dir = cluster.host_dir(&host);
    let config = dir.join("config.yaml");
    let process = HostProcess::new(cluster, &host, &namespaces)?;
    if process.pid().is_none() && !config.exists() {
        let target = Target { kubeconfig: Some(cluster.kubeconfig()), ..Target::default() };
        let new = NewToken {
            purpose: TokenPurpose::Master,
            replaces: (join_as == JoinAs::Replacement).then(|| name.to_owned()),
            description: format!("host {name} of the local cluster {}", cluster.name),
            ..NewToken::default()
        };
        let token = create_token(&api, &target, &new).await?;
        let server = ready_server(&api).await?;

        let address = host.address.to_string();
        let mut command =
            vec!["serve", "--join", &server, "--token", &token.token, "--name", name, "--address", &address];
        let data = dir.to_string_lossy();
        command.extend(["--data-dir", &data]);
        command.extend((join_as == JoinAs::Learner).then_some("--learner"));
        command.extend(host.tiebreaker.then_some("--tiebreaker"));
        let command: Vec<String> = command.into_iter().map(str::to_owned).collect();

        start_process(&process, &dir, &command)?;
    } else {
        heal::ensure_process(cluster, &host, &namespaces)?;
    }

    wait_until_joined(join_as, cluster, &api, &host, &process, timeout, progress).await?;

    let id = cluster_dir::read_member_id(&config)?;
    cluster.mark_joined(name, id);
    cluster_dir::write(cluster)
}

/// Starts the host's process with these arguments, in a directory that may be new.
fn start_process(process: &HostProcess, dir: &Path, arguments: &[String]) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    let binary = heal::binary_path()?;
    let mut command = vec![binary.to_string_lossy().into_owned()];
    command.extend_from_slice(arguments);
    process.start(&binary, &command, || Ok(())).map(drop)
}

/// `host:port` of a ready master.
async fn ready_server(api: &Cluster) -> anyhow::Result<String> {
    let servers: Vec<String> =
        api.masters().servers().filter_map(|server| server.authority().map(ToString::to_string)).collect();
    let probes = raftsman_cli::masters::probe_masters(api, 0..servers.len()).await;
    if let Some((server, _)) = servers.into_iter().zip(&probes).find(|(_, probes)| probes.is_ready()) {
        return Ok(server);
    }
    bail!("no master is ready; run `raftsman up` to start those that are down")
}

/// Waits until the master has its role and is ready.
async fn wait_until_joined(
    join_as: JoinAs,
    cluster: &LocalCluster,
    api: &Cluster,
    host: &LocalHost,
    process: &HostProcess,
    timeout: Duration,
    progress: &Progress,
) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        let mut state = "is joining".to_owned();
        let address = std::net::SocketAddr::new(host.address.into(), cluster.cluster_file().ports.peer).to_string();

        // A master that is being replaced has the same name and address, and a lower ID.
        if let Ok(response) = api.read(MEMBERS_PATH).await
            && let rows = parse_members(&response).into_iter()
            && let Some(row) =
                rows.filter(|row| row.name == host.name && row.address == address).max_by_key(|row| row.id)
        {
            if (row.voter || join_as == JoinAs::Learner) && row.ready == Some(true) {
                return Ok(());
            }
            state = match (row.voter, row.lag) {
                (true, _) => "is not ready yet".to_owned(),
                (false, Some(lag)) => format!("is {lag} entries behind"),
                (false, None) => "is catching up".to_owned(),
            };
        }

        progress.update(&format!("{} {state}", host.name));
        if process.pid().is_none() {
            bail!("host {} exited: {}", host.name, last_lines(&process.log_path(), 3));
        }
        if start.elapsed() > timeout {
            bail!(
                "master {} is not ready after {} s ({state}); its log is {}",
                host.name,
                timeout.as_secs(),
                process.log_path().display()
            );
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Removes a host from the cluster and from this machine.
pub async fn remove(cluster: &mut LocalCluster, name: &str) -> anyhow::Result<()> {
    let host = cluster_dir::host(cluster, name)?.clone();
    let api = wait::client(cluster).await?;
    check_redundancy(&api, &host).await?;

    if host.role == Role::Master {
        remove_unfinished_replacement(cluster, name).await?;
        let response = api.read(MEMBERS_PATH).await?;
        if let Some(row) = parse_members(&response).into_iter().find(|row| row.name == name) {
            request_change(&api, &json!({ "change": "remove", "member": row.id })).await?;
        }
    }

    power_off_and_erase(cluster, &host).await?;
    contents::remove_host_link(cluster, &cluster.host_dir(&host))?;

    if host.is_node() {
        raftsman_cli::pki::revoke_node(&api, name).await?;
        match api.write(Method::DELETE, &format!("/api/v1/nodes/{name}"), "application/json", &json!({})).await {
            Err(error) if error.code() != Some(404) => return Err(error.into()),
            _ => {}
        }
        delete_pods(&api, name).await?;
    }

    cluster.remove(name);
    cluster_dir::write(cluster)
}

/// Deletes the pods of a node that was powered off and erased. The pod garbage collector cannot know that, and waits for a
/// deleted Node to register again.
async fn delete_pods(api: &Cluster, node: &str) -> anyhow::Result<()> {
    let pods = api.read(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")).await?;
    for pod in wait::items(&pods) {
        let metadata = &pod["metadata"];
        let (Some(namespace), Some(name)) = (metadata["namespace"].as_str(), wait::name(pod)) else { continue };

        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
        let options = json!({ "gracePeriodSeconds": 0, "preconditions": { "uid": metadata["uid"] } });
        match api.write(Method::DELETE, &path, "application/json", &options).await {
            Err(error) if !matches!(error.code(), Some(404 | 409)) => return Err(error.into()),
            _ => {}
        }
    }

    Ok(())
}

/// Replaces a master, as if its machine were lost, with a new host of the same name.
pub async fn replace(
    cluster: &mut LocalCluster,
    name: &str,
    timeout: Duration,
    progress: &Progress,
) -> anyhow::Result<()> {
    let host = cluster_dir::host(cluster, name)?.clone();
    if host.role != Role::Master {
        bail!(
            "host {name} is not a master; to replace a node, run `raftsman host remove {name}` and `raftsman host add --node`"
        );
    }
    if cluster.hosts_with_role(Role::Master).count() < 2 {
        bail!("host {name} is the only master, so no master could admit its replacement");
    }

    await_majority_without(cluster, name).await?;
    check_redundancy(&wait::client(cluster).await?, &host).await?;

    power_off_and_erase(cluster, &host).await?;
    remove_unfinished_replacement(cluster, name).await?;
    cluster.mark_pending(name);
    join_master(cluster, name, JoinAs::Replacement, timeout, progress).await
}

/// Removes the learner that an interrupted replacement has left beside the voter of its name.
async fn remove_unfinished_replacement(cluster: &LocalCluster, name: &str) -> anyhow::Result<()> {
    let api = wait::client(cluster).await?;
    let (voters, learners): (Vec<_>, Vec<_>) = parse_members(&api.read(MEMBERS_PATH).await?)
        .into_iter()
        .filter(|row| row.name == name)
        .partition(|row| row.voter);
    for learner in learners.iter().filter(|_| !voters.is_empty()) {
        request_change(&api, &json!({ "change": "remove", "member": learner.id })).await?;
    }
    Ok(())
}

/// Fails unless the other masters form a majority. Without one, the data that a replacement erases may be the last way to a quorum.
async fn await_majority_without(cluster: &LocalCluster, name: &str) -> anyhow::Result<()> {
    let api = wait::client(cluster).await?;
    let deadline = Instant::now() + MAJORITY_TIMEOUT;

    loop {
        let members = api.read(MEMBERS_PATH).await.map(|list| parse_members(&list)).unwrap_or_default();
        let voters = || members.iter().filter(|row| row.voter);
        if voters().filter(|row| row.name != name && row.ready == Some(true)).count() > voters().count() / 2 {
            return Ok(());
        }

        if Instant::now() >= deadline {
            bail!(
                "host {name} was not replaced and keeps its data: the other masters have no majority without it; `raftsman up` starts those that are down"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Fails if a replicated volume needs its copy on the host.
async fn check_redundancy(api: &Cluster, host: &LocalHost) -> anyhow::Result<()> {
    if !host.is_node() {
        return Ok(());
    }

    let name = &host.name;
    Disruption::Removal.check(api, name).await.with_context(|| format!("host {name} stays, and keeps its data"))
}

async fn power_off_and_erase(cluster: &LocalCluster, host: &LocalHost) -> anyhow::Result<()> {
    heal::power_off(cluster, host, &Namespaces::default(), &Links::new()?).await?;
    remove_lease_page(&cluster.host_dir(host));
    Contents::of_host(cluster, &cluster.host_dir(host))?.remove()
}
