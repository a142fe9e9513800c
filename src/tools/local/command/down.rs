//! `raftsman down`: removes everything of a local cluster, and continues after errors.

use crate::command::contents::{self, Contents, is_cluster_entry, is_host};
use crate::command::selection::ROOT;
use crate::command::{ClusterFlags, ClusterLocation, cluster_dir, federation, preflight};
use crate::net::{Egress, Links, Namespaces};
use anyhow::bail;
use clap::Args;
use futures::future::LocalBoxFuture;
use raftsman_cli::machine::{Cgroups, PLAN_FILE};
use raftsman_config::lease_page_path;
use raftsman_util::error::error_chain;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// `raftsman down`.
#[derive(Debug, Args)]
pub struct DownOptions {
    #[command(flatten)]
    cluster_flags: ClusterFlags,
    /// Keep the state directory, so that `up` starts the same cluster again
    #[arg(long)]
    keep_data: bool,
}

pub fn run(options: &DownOptions) -> LocalBoxFuture<'_, anyhow::Result<ExitCode>> {
    Box::pin(remove_with_members(options))
}

/// The hub goes last, so that an interrupted `down` can be repeated.
async fn remove_with_members(options: &DownOptions) -> anyhow::Result<ExitCode> {
    preflight::require_root()?;
    let location = options.cluster_flags.location()?;
    // With `--dir` alone and no cluster there, the name is only the default.
    let is_named = !options.cluster_flags.has_only_dir() || location.dir.join(PLAN_FILE).exists();
    let members = if is_named { federation::members_of(&location) } else { Vec::new() };
    for member in &members {
        remove_cluster(options, member).await?;
    }
    remove_cluster(options, &location).await?;

    Ok(ExitCode::SUCCESS)
}

async fn remove_cluster(options: &DownOptions, ClusterLocation { name, dir }: &ClusterLocation) -> anyhow::Result<()> {
    let is_default = *dir == Path::new(ROOT).join(name);
    let existed = holds_cluster(dir, is_default);
    if !existed && options.cluster_flags.has_only_dir() {
        // The name is only the default then, and belongs to another cluster.
        raftsman_client::outln!("There is no local cluster in {}; nothing was changed.", dir.display());
        return Ok(());
    }

    let lock = if existed { Some(cluster_dir::lock(dir)?) } else { None };
    let mut errors: Vec<anyhow::Error> = Vec::new();

    // Clean up what exists rather than what the plan lists: a lost or corrupt plan must not leave anything running.
    let cgroups = Cgroups::at(&format!("raftsman/{name}"))?;
    let processes = cgroups.pids().len();
    errors.extend(cgroups.kill().err());

    let state = if existed { Contents::of(name, dir)? } else { Contents::default() };
    errors.extend(state.hosts.iter().flat_map(|host| contents::unmount_host(host)));

    let links = Links::new()?;
    let namespaces = Namespaces::default();
    let mut removed = 0;
    for namespace in own_namespaces(name) {
        match namespaces.remove(&namespace) {
            Ok(was_removed) => removed += usize::from(was_removed),
            Err(error) => errors.push(error),
        }
    }
    errors.extend(namespaces.clean_up().err());

    for link in links.names(&format!("{name}-")).await? {
        if is_own(&link, name) {
            errors.extend(links.remove(&link).await.err().map(anyhow::Error::from));
        }
    }

    errors.extend(Egress::default().close(name).err());
    errors.extend(cgroups.remove());
    cgroups.remove_empty_parents();
    state.hosts.iter().for_each(|host| remove_lease_page(host));

    if existed && !options.keep_data {
        errors.extend(state.remove().err());
    }
    drop(lock);

    if !errors.is_empty() {
        let reasons: Vec<String> = errors.iter().map(|error| error_chain(error.as_ref())).collect();
        bail!("failed to remove cluster {name:?} completely, try again: {}", reasons.join("; "));
    }

    if !existed && processes == 0 && removed == 0 {
        raftsman_client::outln!("There is no local cluster {name:?}.");
    } else if options.keep_data {
        raftsman_client::outln!("Cluster {name:?} is down; its state is kept in {}.", dir.display());
    } else {
        raftsman_client::outln!("Cluster {name:?} was removed.");
    }
    if entries(dir).next().is_some() && !(existed && options.keep_data) {
        raftsman_client::outln!("{} is kept: it holds files that are not known to be the cluster's.", dir.display());
    }

    Ok(())
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Whether a directory is a local cluster's: it has a readable plan. At the default location, the remains of an interrupted
/// `up` or a broken plan count too. A real host's data directory, which may be there as well, does not.
fn holds_cluster(dir: &Path, is_default: bool) -> bool {
    let has_remains = || dir.join(PLAN_FILE).exists() || entries(dir).all(|entry| is_cluster_entry(&entry));
    matches!(cluster_dir::read(dir), Ok(Some(_))) || (is_default && dir.is_dir() && has_remains())
}

/// Removes a stopped node's fencing lease page, which lives outside the host's directory.
pub fn remove_lease_page(host: &Path) {
    let page = lease_page_path(&host.join("node"));
    let _ = std::fs::remove_file(&page);
    let _ = std::fs::remove_dir_all(raftsman_config::volume_lease_dir(&page));
    // Fails while the directory holds other nodes' pages.
    let _ = page.parent().map(std::fs::remove_dir);
}

/// Namespaces of the cluster's hosts.
fn own_namespaces(name: &str) -> Vec<String> {
    let entries = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|entry| is_own(entry, name)).collect()
}

/// Matches `NAME-br`, `NAME-m1` and `NAME-n12`, but not the hosts of a cluster whose name starts with `NAME`.
fn is_own(entry: &str, name: &str) -> bool {
    let Some(host) = entry.strip_prefix(name).and_then(|rest| rest.strip_prefix('-')) else {
        return false;
    };
    host == "br" || is_host(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_without_plan_is_not_a_cluster() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path();
        std::fs::create_dir(dir.join("pki")).unwrap();
        assert_eq!((holds_cluster(dir, true), holds_cluster(dir, false)), (true, false), "an interrupted `up`");
        std::fs::create_dir(dir.join("local-path")).unwrap();
        assert!(!holds_cluster(dir, true), "a real node's data");
        std::fs::write(dir.join(PLAN_FILE), "name: the file of `pki init`").unwrap();
        assert!(!holds_cluster(dir, false));
    }

    #[test]
    fn matches_only_own_links_and_namespaces() {
        for (entry, own) in [
            ("a-m1", true),
            ("a-n12", true),
            ("a-br", true),
            ("a-b-m1", false),
            ("a-m", false),
            ("ab-m1", false),
            ("a-x1", false),
        ] {
            assert_eq!(is_own(entry, "a"), own, "{entry}");
        }
    }
}
