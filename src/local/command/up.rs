//! `raftsman up`.

use crate::command::heal::{self, Healed};
use crate::command::progress::Progress;
use crate::command::restore::Backup;
use crate::command::{Chosen, Place, backend, down, image, join, members, preflight, restart, sample, status, wait};
use crate::net::{Links, Namespaces, Outward};
use crate::plan::{LocalCluster, choose_ranges};
use anyhow::{Context, bail};
use clap::Args;
use raftsman_api::config::{BackendName, Registries, Role};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// How large, where, and what runs on it.
#[derive(Debug, Args)]
pub struct UpOptions {
    #[command(flatten)]
    chosen: Chosen,
    /// Masters: an odd number; more than a running cluster has join it [default: 3, or what the cluster has]
    #[arg(long, value_name = "N")]
    masters: Option<u8>,
    /// Nodes [default: 3, or what the cluster has]
    #[arg(long, value_name = "N")]
    nodes: Option<u8>,
    /// Simulated nodes beside them, for capacity planning: their pods are only said to run, and there may be thousands
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=100_000))]
    simulated_nodes: Option<u32>,
    /// Hosts, pods and Services have addresses of IPv4 and of IPv6; only for a new cluster
    #[arg(long)]
    dual_stack: bool,
    /// How nodes reach each other's pods: host-gw, vxlan, wireguard or tunnel; a running cluster moves over [default: host-gw, or
    /// what the cluster has]
    #[arg(long, value_name = "NAME")]
    backend: Option<BackendName>,
    /// Load these image archives
    #[arg(long = "image", value_name = "FILE")]
    images: Vec<PathBuf>,
    /// Where scripts/images.sh has put its archives [default: ~/.cache/raftsman/images]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_IMAGES")]
    image_dir: Option<PathBuf>,
    /// Mirrors, credentials and certificates of registries for all nodes, as in the `registries.yaml` of k3s. Nodes that run already
    /// take them when they start again
    #[arg(long, value_name = "FILE")]
    registries: Option<PathBuf>,
    /// Begin with what a backup holds; the cluster must not exist yet
    #[arg(long, value_name = "FILE", conflicts_with = "dual_stack")]
    restore: Option<PathBuf>,
    #[command(flatten)]
    passphrase: raftsman_cli::backup::PassphraseOptions,
    /// Deploy the sample, also to a cluster that has been there before; a new one gets it anyway, but not a restored one
    #[arg(long, conflicts_with = "no_sample")]
    sample: bool,
    /// Do not deploy the sample
    #[arg(long)]
    no_sample: bool,
    /// Give up when the cluster is not ready after so many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    timeout: u64,
}

impl UpOptions {
    /// Whether the sample is to be deployed. `due`: it would be without a word.
    fn wants_sample(&self, due: bool) -> bool {
        self.sample || (due && !self.no_sample)
    }
}

/// Starts or heals.
pub async fn run(options: &UpOptions) -> anyhow::Result<ExitCode> {
    preflight::root()?;
    let place = options.chosen.place_to_be()?;
    let dir = &place.dir;
    preflight::check(dir)?;
    let mut progress = Progress::new();
    let patience = Duration::from_secs(options.timeout);

    if !dir.join(members::PLAN).exists() {
        down::check_unclaimed(dir)?;
    }
    let _lock = members::lock(dir)?;
    let links = Links::here()?;
    progress.begin("plan");
    if let Some(name) = options.backend {
        backend::can(name).await?;
    }
    let backup = options.restore.as_ref().map(|file| Backup::open(file, &options.passphrase)).transpose()?;
    let known = members::read(dir)?;
    let had = known.as_ref().map(|cluster| cluster.network.backend);
    let mut cluster = match known {
        Some(cluster) => again(options, cluster, &links).await?,
        None => new(options, &place, &links, backup.as_ref(), &progress).await?,
    };
    if let Some(backup) = backup
        && let Err(error) = backup.restore(&cluster)
    {
        // There is no such cluster, and nobody to hold its addresses.
        links.remove(&cluster.bridge()).await?;
        return Err(error);
    }
    // Masters that are to join do so when the others are ready.
    let present = cluster.present();
    let (masters, nodes) = (present.of(Role::Master).count(), present.of(Role::Node).count());
    progress.done(&format!(
        "cluster {:?}, {masters} masters and {nodes} nodes on {}, pods {}, services {}",
        cluster.name, cluster.subnet, cluster.network.pod_cidr, cluster.network.service_cidr
    ));

    progress.begin("network");
    let namespaces = Namespaces::default();
    let mut healed =
        Healed { namespaces: heal::network(&present, &present.hosts, &namespaces, &links).await?, processes: 0 };
    for host in &present.hosts {
        if links.is_cut(&cluster.link(host)).await? {
            links.connect(&cluster.link(host), true).await?;
            progress.note(&format!("host {} was cut off, and is connected again", host.name));
        }
    }
    progress.done(&format!("bridge {}, {} namespaces made", cluster.bridge(), healed.namespaces));
    if let Some(obstacle) = Outward::default().obstacle(&cluster)? {
        progress.note(&obstacle);
    }

    progress.begin("processes");
    for host in &present.hosts {
        healed.processes += usize::from(heal::process(&cluster, host, &namespaces)?);
        progress.update(&host.name);
    }
    let running = present.hosts.len() - healed.processes;
    progress.done(&format!("{} started, {running} were running", healed.processes));

    let api = wait::client(&present).await?;
    progress.begin("masters");
    wait::masters(&present, &api, &namespaces, patience, &progress).await?;
    progress.done(&format!("{masters} ready"));
    for name in cluster.expected() {
        progress.begin("join");
        join::master(&mut cluster, &name, join::Place::Voter, patience, &progress).await?;
        progress.done(&format!("{name} votes: {} masters", cluster.present().of(Role::Master).count()));
    }
    let api = wait::client(&cluster).await?;

    let archives = image::archives(&options.images, options.image_dir.as_deref())?;
    progress.begin("images");
    let loaded = image::load(&cluster.image_dir(), &archives, &progress).await?;
    progress.done(&if loaded.is_empty() { "none loaded".to_owned() } else { loaded.join(", ") });

    progress.begin("nodes");
    wait::nodes(&cluster, &api, &namespaces, patience, &progress).await?;
    progress.done(&format!("{nodes} ready"));
    if let Some(name) = options.backend.filter(|_| nodes > 0) {
        progress.begin("backend");
        if had.is_some_and(|had| had != Some(name)) {
            restart::masters(&cluster, &api, |line| progress.update(line)).await?;
        }
        backend::all_use(&cluster, &api, name, patience, &progress).await?;
        progress.done(&format!("nodes reach each other's pods by {name}"));
    }

    if let Some(count) = options.simulated_nodes {
        progress.begin("simulation");
        let done = raftsman_cli::simulate::nodes(&api, count, &Default::default()).await?;
        progress.done(&done.told(count));
    }

    let mut shown = None;
    if cluster.sample && nodes > 0 {
        if sample::has_images(&loaded) {
            shown = Some(sample::deploy(&cluster, &api, patience, &mut progress).await?);
            cluster.sample = false;
            members::write(&cluster)?;
        } else {
            progress.note(
                "the sample is not deployed: its images are not here; scripts/images.sh of the sources makes them, then `raftsman up` again",
            );
        }
    } else if !options.no_sample && nodes > 0 {
        shown = sample::visited(&cluster, &api, &mut progress).await;
    }
    raftsman_cli::outln!();
    status::look(&cluster, &api, &namespaces, &links).await?.0.print(false);
    next_steps(&cluster, &place.flags(), shown.as_ref());
    Ok(ExitCode::SUCCESS)
}

/// The plan of a cluster that is there, as it is to be from now on.
async fn again(options: &UpOptions, mut cluster: LocalCluster, links: &Links) -> anyhow::Result<LocalCluster> {
    if options.restore.is_some() {
        bail!(
            "--restore: there is a cluster {:?} already ({}); restore under another --name, or `raftsman down` first",
            cluster.name,
            cluster.dir.display()
        );
    }
    if options.dual_stack && cluster.second_subnet.is_none() {
        bail!(
            "--dual-stack: cluster {:?} has addresses of IPv4 only, and keeps them: give another --name, or `raftsman down` first",
            cluster.name
        );
    }
    cluster.check()?;
    cluster.sample = options.wants_sample(cluster.sample);
    if let Some(file) = &options.registries {
        cluster.registries = registries(file)?;
    }
    cluster.network.backend = options.backend.or(cluster.network.backend);
    let count = |role| cluster.of(role).count() as u8;
    let masters = options.masters.unwrap_or(count(Role::Master));
    let nodes = options.nodes.unwrap_or(count(Role::Node));
    cluster.resize(masters, nodes)?;
    if !links.has(&cluster.bridge()).await? {
        cluster.fits(&links.used().await?)?;
    }
    members::write(&cluster)?;
    Ok(cluster)
}

/// The plan of a new cluster, whose ranges are in use from now on.
async fn new(
    options: &UpOptions,
    Place { name, dir }: &Place,
    links: &Links,
    backup: Option<&Backup>,
    progress: &Progress,
) -> anyhow::Result<LocalCluster> {
    if options.dual_stack {
        preflight::ipv6()?;
    }
    // Held until the ranges can be seen: on this machine's links, and by the plan.
    let _lock =
        members::ranges_lock(|| progress.note("another `raftsman up` is choosing its address ranges; waiting"))?;
    let (machine, others) = (links.used().await?, others(dir));
    let ranges = match backup {
        None => {
            let used: Vec<_> = others.iter().flat_map(LocalCluster::ranges).chain(machine).collect();
            let ranges = choose_ranges(&used)?;
            if options.dual_stack { ranges.dual(&used)? } else { ranges }
        }
        Some(backup) => backup.ranges(&machine, &others)?,
    };
    let id = raftsman_cli::cluster::new_cluster_id();
    let (masters, nodes) = (options.masters.unwrap_or(3), options.nodes.unwrap_or(3));
    let mut cluster = LocalCluster::plan(name, dir, &id, ranges, masters, nodes)?;
    cluster.network.backend = options.backend;
    cluster.registries = options.registries.as_deref().map(registries).transpose()?.unwrap_or_default();
    // A backup holds what is to run.
    cluster.sample = options.wants_sample(backup.is_none());
    let Some(backup) = backup else {
        members::write(&cluster)?;
        links.ensure_bridge(&cluster).await?;
        return Ok(cluster);
    };
    backup.write(&cluster)?;
    if let Err(error) = links.ensure_bridge(&cluster).await {
        members::forget(&cluster)?;
        return Err(error.into());
    }
    Ok(cluster)
}

fn registries(file: &Path) -> anyhow::Result<Registries> {
    let about = || format!("--registries {}", file.display());
    let registries: Option<Registries> = raftsman_cli::cluster::configuration(file).with_context(about)?;
    let registries = registries.unwrap_or_default();
    match registries.problems()[..] {
        [] => Ok(registries),
        ref problems => bail!("{}: {}", about(), problems.join("; ")),
    }
}

/// Clusters in neighbouring directories, also those that are not running. A broken one is no reason to stop.
fn others(dir: &Path) -> Vec<LocalCluster> {
    let mut all = dir.parent().map(members::within).unwrap_or_default();
    all.retain(|other| other.dir != dir);
    all
}

fn next_steps(cluster: &LocalCluster, flags: &str, sample: Option<&sample::Sample>) {
    let file = cluster.kubeconfig();
    raftsman_cli::outln!();
    if let Some(sample) = sample {
        raftsman_cli::outln!(
            "The sample answers at {} (and at every other node's address, port {}):",
            sample.url,
            sample::PORT
        );
        for line in &sample.page {
            raftsman_cli::outln!("  {line}");
        }
        raftsman_cli::outln!();
    }
    raftsman_cli::outln!("Try:");
    raftsman_cli::outln!("  export KUBECONFIG={}", file.display());
    raftsman_cli::outln!("  raftsman get pods -o wide        # or: kubectl get pods -o wide");
    let (what, then) = match cluster.of(Role::Master).count() {
        0 | 1 => ("restart", "pods run on without their master"),
        _ => ("kill", "a master dies, the cluster does not"),
    };
    raftsman_cli::outln!("  raftsman host {what} m1{flags} && raftsman status{flags}   # {then}");
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Line {
        #[command(flatten)]
        options: UpOptions,
    }

    #[test]
    fn a_sample_that_was_deployed_comes_back_only_if_it_is_asked_for() {
        for (flags, new, deployed) in
            [(&["up"][..], true, false), (&["up", "--no-sample"], false, false), (&["up", "--sample"], true, true)]
        {
            let options = <Line as clap::Parser>::try_parse_from(flags).unwrap().options;
            assert_eq!((options.wants_sample(true), options.wants_sample(false)), (new, deployed), "{flags:?}");
        }
    }
}
