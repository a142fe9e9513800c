//! `raftsman host`: lifecycle operations and fault injection for one host of a local cluster.

use crate::command::progress::Progress;
use crate::command::{ClusterFlags, ClusterLocation, cluster_dir, contents, heal, join, preflight, restart};
use crate::host::HostProcess;
use crate::net::{Links, Namespaces};
use crate::plan::LocalCluster;
use anyhow::Context;
use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use raftsman_api::replicated::COPIES_DIR;
use raftsman_cli::confirm::Question;
use raftsman_config::Role;
use std::process::ExitCode;
use std::time::Duration;

/// How long a master may take to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);

/// `raftsman host`.
#[derive(Debug, Args)]
pub struct HostOptions {
    #[command(flatten)]
    cluster_flags: ClusterFlags,
    #[command(subcommand)]
    command: HostCommand,
}

/// Host operations.
#[derive(Debug, Subcommand)]
enum HostCommand {
    /// Stop the host's process (SIGTERM) and wait for it; its pods keep running
    Stop(HostArg),
    /// Start the host's process, creating its namespace and link if they are missing
    Start(HostArg),
    /// Restart processes with the current binary; masters one at a time once all are healthy, the leader last
    Restart(RestartOptions),
    /// Simulate a lost machine: kill -9 all of the host's processes, including pods, and remove its network
    Kill(KillOptions),
    /// Disconnect the host from the network: its packets are dropped without a reset
    Cut(HostArg),
    /// Reconnect the host after `cut`
    Heal(HostArg),
    /// Add a master, which joins the running cluster, or a node
    Add(AddOptions),
    /// Remove a host from the cluster and this machine, and delete its data
    Remove(EraseOptions),
    /// Replace a master with a new, empty host, as if its machine were lost
    Replace(EraseOptions),
}

/// The host to operate on.
#[derive(Debug, Args)]
struct HostArg {
    /// Host name: m1, m2, … or n1, n2, …
    host: String,
}

/// The host whose data is deleted.
#[derive(Debug, Args)]
struct EraseOptions {
    #[command(flatten)]
    host: HostArg,
    /// Delete the host's volumes and copies without asking
    #[arg(short, long)]
    yes: bool,
}

/// The hosts to restart.
#[derive(Debug, Args)]
pub(super) struct RestartOptions {
    /// Host name: m1, m2, … or n1, n2, …
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub(super) host: Option<String>,
    /// Restart all masters, then all nodes
    #[arg(long)]
    pub(super) all: bool,
}

/// The kind of host to add.
#[derive(Debug, Args)]
struct AddOptions {
    /// Add a node instead of a master
    #[arg(long)]
    node: bool,
    /// Add the master as a non-voting learner, until `raftsman members promote`
    #[arg(long, conflicts_with = "node")]
    learner: bool,
}

/// The host to kill.
#[derive(Debug, Args)]
struct KillOptions {
    #[command(flatten)]
    host: HostArg,
    /// Kill only the host's own process (master or agent); its pods keep running
    #[arg(long)]
    process: bool,
}

/// Runs `raftsman host`. The output names the cluster, which may have been selected by a forgotten environment
/// variable.
///
/// # Errors
/// The cluster or host does not exist, or the operation fails.
pub fn run(options: &HostOptions) -> LocalBoxFuture<'_, anyhow::Result<ExitCode>> {
    Box::pin(dispatch(options))
}

async fn dispatch(options: &HostOptions) -> anyhow::Result<ExitCode> {
    preflight::require_root()?;
    let place = options.cluster_flags.location()?;
    let cluster = cluster_dir::read_existing(&place)?;

    match &options.command {
        HostCommand::Restart(options) => restart::run(&cluster, options).await?,
        HostCommand::Add(options) => add(cluster, options).await?,
        HostCommand::Remove(options) => remove(cluster, options).await?,
        HostCommand::Replace(options) => replace(cluster, options).await?,
        HostCommand::Stop(HostArg { host }) => {
            let was_running = process(&cluster, host)?.stop()?;
            report(&cluster, host, if was_running { "stopped" } else { "was not running" });
        }
        HostCommand::Start(HostArg { host }) => {
            let local_host = cluster_dir::host(&cluster, host)?;
            let namespaces = Namespaces::default();
            heal::ensure_network(&cluster, [local_host], &namespaces, &Links::new()?).await?;

            let started = heal::ensure_process(&cluster, local_host, &namespaces)?;
            report(&cluster, host, if started { "started" } else { "was running" });
        }
        HostCommand::Kill(KillOptions { host: HostArg { host }, process: true }) => {
            let was_running = process(&cluster, host)?.kill_process()?;
            report(
                &cluster,
                host,
                if was_running { "had its process killed; its pods keep running" } else { "was not running" },
            );
        }
        HostCommand::Kill(KillOptions { host: HostArg { host }, .. }) => {
            heal::power_off(&cluster, cluster_dir::host(&cluster, host)?, &Namespaces::default(), &Links::new()?)
                .await?;
            let undo = undo_command(&place, "start", host);
            report(&cluster, host, &format!("was killed with all its pods; run {undo} to bring it back"));
        }
        HostCommand::Cut(HostArg { host }) => {
            Links::new()?.set_connected(&cluster.link_name(cluster_dir::host(&cluster, host)?), false).await?;
            report(
                &cluster,
                host,
                &format!("is disconnected; run {} to reconnect it", undo_command(&place, "heal", host)),
            );
        }
        HostCommand::Heal(HostArg { host }) => {
            Links::new()?.set_connected(&cluster.link_name(cluster_dir::host(&cluster, host)?), true).await?;
            report(&cluster, host, "is connected");
        }
    }

    Ok(ExitCode::SUCCESS)
}

fn process(cluster: &LocalCluster, host: &str) -> anyhow::Result<HostProcess> {
    HostProcess::new(cluster, cluster_dir::host(cluster, host)?, &Namespaces::default())
}

fn report(cluster: &LocalCluster, host: &str, status: &str) {
    raftsman_client::outln!("{}", format_status(cluster, host, status));
}

fn format_status(cluster: &LocalCluster, host: &str, status: &str) -> String {
    format!("host {host} of cluster {:?} {status}", cluster.name)
}

fn undo_command(place: &ClusterLocation, verb: &str, host: &str) -> String {
    format!("`raftsman host {verb} {host}{}`", place.flags())
}

async fn add(mut cluster: LocalCluster, options: &AddOptions) -> anyhow::Result<()> {
    let _lock = cluster_dir::lock(&cluster.dir)?;

    let before: Vec<String> = cluster.without_pending().hosts.into_iter().map(|host| host.name).collect();
    let count =
        |role| before.iter().filter(|name| cluster.host(name).is_some_and(|host| host.role == role)).count() as u8;
    let masters = count(Role::Master);
    let nodes = count(Role::Node);
    let (masters, nodes) = if options.node { (masters, nodes + 1) } else { (masters + 1, nodes) };

    // Resume masters that an earlier attempt left in the plan.
    cluster.grow(masters.max(cluster.hosts_with_role(Role::Master).count() as u8), nodes)?;
    contents::claim(&cluster)?;
    cluster_dir::write(&cluster)?;

    let mut progress = Progress::new();
    if options.node {
        let Some(host) = cluster.hosts.iter().find(|host| !before.contains(&host.name) && host.role == Role::Node)
        else {
            return Ok(());
        };

        let namespaces = Namespaces::default();
        heal::ensure_network(&cluster, [host], &namespaces, &Links::new()?).await?;
        heal::ensure_process(&cluster, host, &namespaces)?;
        report(&cluster, &host.name, "started");
        return Ok(());
    }

    for name in cluster.pending_masters() {
        progress.begin("join");
        let join_as = if options.learner { join::JoinAs::Learner } else { join::JoinAs::Voter };
        join::join_master(&mut cluster, &name, join_as, JOIN_TIMEOUT, &progress).await?;
        progress.done(&format!("{name} {}", if options.learner { "joined as a learner" } else { "joined as a voter" }));
    }

    Ok(())
}

async fn remove(mut cluster: LocalCluster, options: &EraseOptions) -> anyhow::Result<()> {
    let host = &options.host.host;
    let _lock = cluster_dir::lock(&cluster.dir)?;
    confirm_erasure(&cluster, options)?;

    join::remove(&mut cluster, host).await?;
    report(&cluster, host, "was removed");
    Ok(())
}

async fn replace(mut cluster: LocalCluster, options: &EraseOptions) -> anyhow::Result<()> {
    let host = &options.host.host;
    let _lock = cluster_dir::lock(&cluster.dir)?;
    confirm_erasure(&cluster, options)?;

    let mut progress = Progress::new();
    progress.begin("replace");
    join::replace(&mut cluster, host, JOIN_TIMEOUT, &progress).await?;
    progress.done(&format!("{host} was replaced; the new master is a voter"));
    Ok(())
}

fn confirm_erasure(cluster: &LocalCluster, options: &EraseOptions) -> anyhow::Result<()> {
    if options.yes {
        return Ok(());
    }

    match erasure_question(cluster, &options.host.host)? {
        Some(question) => question.ask().context("nothing was changed"),
        None => Ok(()),
    }
}

/// Asks about a host's volumes. Its disk knows them better than the API, which may be down, and has forgotten those
/// whose PersistentVolume was deleted or was lost in a restore.
fn erasure_question(cluster: &LocalCluster, host: &str) -> anyhow::Result<Option<Question>> {
    let host_dir = cluster.host_dir(cluster_dir::host(cluster, host)?);
    let kinds = [
        ("the only copy of the volumes", host_dir.join(contents::VOLUMES_DIR)),
        ("a copy of the replicated volumes", host_dir.join("node").join(COPIES_DIR)),
    ];

    let mut losses = Vec::new();
    for (what, dir) in kinds {
        let entries = contents::entries(&dir)?;
        let volumes = entries.iter().filter(|entry| !entry.is_file()).map(|entry| contents::name_of(entry));
        let volumes: Vec<&str> = volumes.collect();

        if !volumes.is_empty() {
            losses.push(format!("{what} {}, in {}", volumes.join(", "), dir.display()));
        }
    }

    Ok((!losses.is_empty()).then(|| Question::new(format!("this deletes {}", losses.join(", and ")))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::choose_ranges;
    use std::path::Path;

    #[test]
    fn erasing_a_host_asks_about_its_volumes() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = LocalCluster::plan("web", dir.path(), "c", choose_ranges(&[]).unwrap(), 1, 2).unwrap();
        std::fs::create_dir_all(dir.path().join("n1/node/local-path/pvc-1")).unwrap();
        std::fs::create_dir_all(dir.path().join("n2/node/local-path")).unwrap();

        let question = |host| erasure_question(&cluster, host).unwrap();

        assert!(question("n1").unwrap().consequence.contains("the only copy of the volumes pvc-1"));
        assert_eq!((question("n2"), question("m1")), (None, None));

        std::fs::create_dir_all(dir.path().join("n2/node/replicated/pvc-2")).unwrap();
        assert!(question("n2").unwrap().consequence.contains("a copy of the replicated volumes pvc-2"));
    }

    #[test]
    fn host_status_names_cluster() {
        let ranges = choose_ranges(&[]).unwrap();
        let cluster = LocalCluster::plan("web", Path::new("/x"), "c", ranges, 1, 1).unwrap();
        assert_eq!(format_status(&cluster, "n1", "is connected"), "host n1 of cluster \"web\" is connected");
    }
}
