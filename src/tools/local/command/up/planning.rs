//! Turns the flags into the saved plan of a new or existing cluster.

use super::UpOptions;
use crate::command::progress::Progress;
use crate::command::restore::Backup;
use crate::command::{ClusterLocation, backend, cluster_dir, contents, preflight};
use crate::net::Links;
use crate::plan::{LocalCluster, choose_ranges};
use anyhow::{Context, bail};
use raftsman_config::{Registries, Role};
use std::path::Path;

pub(super) struct Planned {
    pub(super) cluster: LocalCluster,
    /// The cluster existed with another backend than `--backend`.
    pub(super) switches_backend: bool,
}

/// Creates or updates the cluster's plan, and restores its backup.
pub(super) async fn plan(
    options: &UpOptions,
    location: &ClusterLocation,
    hub: Option<&str>,
    links: &Links,
    progress: &Progress,
) -> anyhow::Result<Planned> {
    if let Some(name) = options.backend {
        backend::check_support(name).await?;
    }

    let backup = options.restore.as_ref().map(|file| Backup::open(file, &options.passphrase)).transpose()?;
    let existing = cluster_dir::read(&location.dir)?;
    let switches_backend = existing.as_ref().is_some_and(|cluster| cluster.network.backend != options.backend);
    let cluster = match existing {
        Some(cluster) => update_plan(options, cluster, links).await?,
        None => create_plan(options, location, hub, links, backup.as_ref(), progress).await?,
    };

    if let Some(backup) = backup
        && let Err(error) = backup.restore(&cluster)
    {
        // The cluster no longer exists, so release its addresses.
        links.remove(&cluster.bridge_name()).await?;
        return Err(error);
    }

    Ok(Planned { cluster, switches_backend })
}

/// Applies the options to the plan of an existing cluster, and saves it.
async fn update_plan(options: &UpOptions, mut cluster: LocalCluster, links: &Links) -> anyhow::Result<LocalCluster> {
    if options.restore.is_some() {
        bail!(
            "--restore: cluster {:?} already exists ({}); restore under another --name, or run `raftsman down` first",
            cluster.name,
            cluster.dir.display()
        );
    }
    if options.dual_stack && cluster.second_subnet.is_none() {
        bail!(
            "--dual-stack: cluster {:?} is IPv4-only and cannot be converted; use another --name, or run `raftsman down` first",
            cluster.name
        );
    }
    if options.tiebreaker && !cluster.hosts.iter().any(|host| host.tiebreaker) {
        bail!(
            "--tiebreaker: cluster {:?} was created without one; use another --name, or run `raftsman down` first",
            cluster.name
        );
    }
    if options.both_roles && !cluster.hosts.iter().any(|host| host.also_node) {
        bail!(
            "--both-roles: the masters of cluster {:?} are not nodes; use another --name, or run `raftsman down` first",
            cluster.name
        );
    }

    cluster.validate()?;
    cluster.sample = options.wants_sample(cluster.sample);
    if let Some(file) = &options.registries {
        cluster.registries = read_registries(file)?;
    }
    cluster.network.backend = options.backend.or(cluster.network.backend);

    let count = |role| cluster.hosts_with_role(role).count() as u8;
    let masters = options.masters.unwrap_or(count(Role::Master));
    let nodes = options.nodes.unwrap_or(count(Role::Node));
    cluster.resize(masters, nodes)?;
    if !links.exists(&cluster.bridge_name()).await? {
        cluster.check_subnets_free(&links.used_ranges().await?)?;
    }

    contents::claim(&cluster)?;
    cluster_dir::write(&cluster)?;
    Ok(cluster)
}

/// Plans a new cluster and claims its address ranges.
async fn create_plan(
    options: &UpOptions,
    ClusterLocation { name, dir }: &ClusterLocation,
    hub: Option<&str>,
    links: &Links,
    backup: Option<&Backup>,
    progress: &Progress,
) -> anyhow::Result<LocalCluster> {
    if options.dual_stack {
        preflight::check_ipv6()?;
    }

    // Held until other commands can see the ranges, on this machine's links and in the plan.
    let _lock =
        cluster_dir::lock_ranges(|| progress.note("another `raftsman up` is choosing its address ranges; waiting"))?;
    let machine = links.used_ranges().await?;
    let others = sibling_clusters(dir);
    let ranges = match backup {
        None => {
            let used: Vec<_> = others.iter().flat_map(LocalCluster::ranges).chain(machine).collect();
            let ranges = choose_ranges(&used)?;
            if options.dual_stack { ranges.with_ipv6(&used)? } else { ranges }
        }
        Some(backup) => backup.ranges(&machine, &others)?,
    };

    let id = raftsman_config::new_cluster_id();
    let masters = options.masters.unwrap_or(3);
    let nodes = options.nodes.unwrap_or(3);
    let mut cluster = LocalCluster::plan(name, dir, &id, ranges, masters, nodes)?;
    if options.tiebreaker {
        cluster.designate_tiebreaker()?;
    }
    if options.both_roles {
        cluster.make_masters_nodes();
    }

    cluster.network.backend = options.backend;
    cluster.registries = options.registries.as_deref().map(read_registries).transpose()?.unwrap_or_default();
    // A restored cluster gets its workloads from the backup.
    cluster.sample = options.wants_sample(backup.is_none() && hub.is_none());
    cluster.restoring = backup.is_some();
    cluster.hub = hub.map(str::to_owned);
    contents::claim(&cluster)?;

    let Some(backup) = backup else {
        cluster_dir::write(&cluster)?;
        links.ensure_bridge(&cluster).await?;
        return Ok(cluster);
    };

    backup.write(&cluster)?;
    if let Err(error) = links.ensure_bridge(&cluster).await {
        contents::abandon(&cluster)?;
        return Err(error.into());
    }
    Ok(cluster)
}

fn read_registries(file: &Path) -> anyhow::Result<Registries> {
    let context = || format!("--registries {}", file.display());
    let registries: Option<Registries> = raftsman_config::read_config_file(file).with_context(context)?;
    let registries = registries.unwrap_or_default();
    match registries.validate()[..] {
        [] => Ok(registries),
        ref problems => bail!("{}: {}", context(), problems.join("; ")),
    }
}

/// Clusters in sibling directories, running or not. Unreadable plans are skipped.
fn sibling_clusters(dir: &Path) -> Vec<LocalCluster> {
    let mut all = dir.parent().map(cluster_dir::list_in).unwrap_or_default();
    all.retain(|other| other.dir != dir);
    all
}
