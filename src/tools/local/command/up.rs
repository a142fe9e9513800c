//! `raftsman up`.

use crate::command::heal::{self, Healed};
use crate::command::progress::Progress;
use crate::command::restore::Backup;
use crate::command::{
    ClusterFlags, ClusterLocation, adopt, backend, cluster_dir, contents, federation, gateway, image, join, preflight,
    restart, sample, status, upgrade_check, wait,
};
use crate::net::{Egress, Links, Namespaces};
use crate::plan::{LocalCluster, choose_ranges};
use anyhow::{Context, bail};
use clap::Args;
use futures::future::LocalBoxFuture;
use raftsman_cli::check::UpgradeGate;
use raftsman_cli::machine::PLAN_FILE;
use raftsman_client::connect::Cluster;
use raftsman_config::{BackendName, GatewayClasses, Registries, Role};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Size, location and contents of the cluster.
#[derive(Debug, Args)]
pub struct UpOptions {
    #[command(flatten)]
    pub(crate) cluster_flags: ClusterFlags,
    /// Number of masters, which must be odd; additional masters join a running cluster [default: 3, or the current
    /// number]
    #[arg(long, value_name = "N")]
    masters: Option<u8>,
    /// Make the last master a tiebreaker, which votes and stores but by preference neither leads nor serves; only for a
    /// new cluster
    #[arg(long, conflicts_with = "restore")]
    tiebreaker: bool,
    /// Make the masters nodes too, in addition to --nodes; only for a new cluster, and not for masters that join later
    #[arg(long, conflicts_with = "restore")]
    both_roles: bool,
    /// Number of nodes [default: 3, or the current number]
    #[arg(long, value_name = "N")]
    nodes: Option<u8>,
    /// Number of additional simulated nodes, for capacity planning; their pods are only reported as running, so
    /// thousands are possible
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=100_000))]
    simulated_nodes: Option<u32>,
    /// Give hosts, pods and Services both IPv4 and IPv6 addresses; only for a new cluster
    #[arg(long)]
    dual_stack: bool,
    /// Start a federation of N clusters: the hub NAME, and the members NAME-2 to NAME-N
    #[arg(long, value_name = "N", conflicts_with = "restore", value_parser = clap::value_parser!(u8).range(2..=16))]
    federation: Option<u8>,
    /// Pod network backend: host-gw, vxlan, wireguard or tunnel; a running cluster is migrated [default: host-gw, or
    /// the current backend]
    #[arg(long, value_name = "NAME")]
    backend: Option<BackendName>,
    /// Install the gateway, which serves Ingresses and the Gateway API; with `--gateway=nginx` also the class nginx
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = "default")]
    gateway: Option<GatewayClasses>,
    /// Load these image archives
    #[arg(long = "image", value_name = "FILE")]
    images: Vec<PathBuf>,
    /// Directory of the archives built by scripts/images.sh [default: ~/.cache/raftsman/images, then
    /// /usr/share/raftsman/images]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_IMAGES")]
    image_dir: Option<PathBuf>,
    /// Registry mirrors, credentials and certificates for all nodes, in the format of k3s' `registries.yaml`. Running
    /// nodes apply them when they restart
    #[arg(long, value_name = "FILE")]
    registries: Option<PathBuf>,
    /// Create the cluster from this backup; the cluster must not exist yet
    #[arg(long, value_name = "FILE", conflicts_with = "dual_stack")]
    restore: Option<PathBuf>,
    #[command(flatten)]
    passphrase: raftsman_cli::backup::PassphraseOptions,
    /// Deploy the sample, even to an existing or restored cluster; a new cluster gets it by default
    #[arg(long, conflicts_with = "no_sample")]
    sample: bool,
    /// Do not deploy the sample
    #[arg(long)]
    no_sample: bool,
    /// Restart the hosts that run another binary than this one, one at a time; pods keep running. Stops first if
    /// `raftsman check --upgrade` has a finding
    #[arg(long)]
    upgrade: bool,
    #[command(flatten)]
    gate: UpgradeGate,
    /// Fail if the cluster is not ready after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    timeout: u64,
}

impl UpOptions {
    pub fn dir(&self) -> Option<&Path> {
        self.cluster_flags.given_dir()
    }

    pub fn simulated_nodes(&self) -> u32 {
        self.simulated_nodes.unwrap_or(0)
    }

    /// Whether to deploy the sample. `by_default` applies if neither flag is given.
    fn wants_sample(&self, by_default: bool) -> bool {
        self.sample || (by_default && !self.no_sample)
    }
}

/// Starts a new cluster, or repairs an existing one.
pub fn run(options: &UpOptions) -> LocalBoxFuture<'_, anyhow::Result<ExitCode>> {
    Box::pin(start_all(options))
}

async fn start_all(options: &UpOptions) -> anyhow::Result<ExitCode> {
    preflight::require_root()?;
    let location = options.cluster_flags.location_or_default()?;
    let members = federation::member_locations(&location, options.federation.unwrap_or(1))?;

    let scope = if options.upgrade { upgrade_check::Scope::AllHosts } else { upgrade_check::Scope::DownHosts };

    // All clusters first, so that a member's finding does not leave a federation half upgraded.
    for location in std::iter::once(&location).chain(&members) {
        let checked = upgrade_check::run(location, scope, options.gate).await;
        checked.with_context(|| format!("cluster {:?} was not changed", location.name))?;
    }

    start_or_repair(options, &location, None).await?;
    for member in &members {
        raftsman_client::outln!();
        start_or_repair(options, member, Some(&location.name)).await?;
    }
    if options.federation.is_some() {
        raftsman_client::outln!();
        federation::connect(&location, Duration::from_secs(options.timeout)).await?;
    }

    if options.upgrade {
        for member in federation::members_of(&location).iter().filter(|member| !members.contains(member)) {
            eprintln!(
                "warning: federation member {:?} was left as it is; run `raftsman up --upgrade{}`",
                member.name,
                member.flags()
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// `hub` is given for a member of a local federation.
async fn start_or_repair(options: &UpOptions, location: &ClusterLocation, hub: Option<&str>) -> anyhow::Result<()> {
    let dir = &location.dir;
    preflight::check(dir)?;
    let mut progress = Progress::new();
    let timeout = Duration::from_secs(options.timeout);

    if !dir.join(PLAN_FILE).exists() {
        contents::check_unused(&location.name, dir)?;
    }
    let _lock = cluster_dir::lock(dir)?;
    let links = Links::new()?;

    progress.begin("plan");
    let Planned { mut cluster, switches_backend } = plan(options, location, hub, &links, &progress).await?;

    // New masters join once the existing ones are ready.
    let present = cluster.without_pending();
    let masters = present.hosts_with_role(Role::Master).count();
    let nodes = present.nodes().count();
    progress.done(&format!(
        "cluster {:?}, {masters} masters and {nodes} nodes on {}, pods {}, services {}",
        cluster.name, cluster.subnet, cluster.network.pod_cidr, cluster.network.service_cidr
    ));

    if options.restore.is_some() {
        adopt::complete_restore(&mut cluster, &links, timeout, &mut progress).await?;
    }

    let namespaces = Namespaces::default();
    start_hosts(&cluster, &present, &namespaces, &links, &mut progress).await?;

    // The masters elect their leader meanwhile.
    load_images(options, &cluster, &mut progress).await?;

    let api = wait::client(&present).await?;
    progress.begin("masters");
    wait::masters(&present, &api, &namespaces, timeout, &progress).await?;
    progress.done(&format!("{masters} ready"));

    join_pending_masters(&mut cluster, timeout, &mut progress).await?;
    let api = wait::client(&cluster).await?;

    progress.begin("nodes");
    if options.restore.is_some() {
        wait::restored_nodes(&cluster, &api, &namespaces, timeout, &progress).await?;
    } else {
        wait::nodes(&cluster, &api, &namespaces, timeout, &progress).await?;
    }
    progress.done(&format!("{nodes} ready"));

    if options.upgrade {
        restart::upgrade(&cluster, &api, &mut progress).await?;
    }

    if let Some(name) = options.backend.filter(|_| nodes > 0) {
        progress.begin("backend");
        if switches_backend {
            restart::restart_masters(&cluster, &api, |line| progress.update(line)).await?;
        }
        backend::wait_for_switch(&cluster, &api, name, timeout, &progress).await?;
        progress.done(&format!("the pod network uses {name}"));
    }

    match options.gateway {
        Some(classes) if nodes > 0 => gateway::install(&api, classes, timeout, &mut progress).await?,
        Some(_) => progress.note("the gateway was not installed because the cluster has no node"),
        None => {}
    }

    if let Some(count) = options.simulated_nodes {
        progress.begin("simulation");
        let done = raftsman_cli::simulate::scale_nodes(&api, count, &Default::default()).await?;
        progress.done(&done.summary(count));
    }

    let running_sample =
        if nodes > 0 { ensure_sample(options, &mut cluster, &api, timeout, &mut progress).await? } else { None };

    raftsman_client::outln!();
    let report = status::collect_report(&cluster, &api, &namespaces, &links).await?;
    raftsman_client::out!("{}", report.text());
    if hub.is_none() {
        next_steps(&cluster, &location.flags(), running_sample.as_ref());
    }

    Ok(())
}

struct Planned {
    cluster: LocalCluster,
    /// The cluster existed with another backend than `--backend`.
    switches_backend: bool,
}

/// Creates or updates the cluster's plan, and restores its backup.
async fn plan(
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

/// Creates the missing networks and processes of the hosts that are `present`.
async fn start_hosts(
    cluster: &LocalCluster,
    present: &LocalCluster,
    namespaces: &Namespaces,
    links: &Links,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    progress.begin("network");
    let mut healed =
        Healed { namespaces: heal::ensure_network(present, &present.hosts, namespaces, links).await?, processes: 0 };
    for host in &present.hosts {
        if links.is_cut(&cluster.link_name(host)).await? {
            links.set_connected(&cluster.link_name(host), true).await?;
            progress.note(&format!("host {} was disconnected and has been reconnected", host.name));
        }
    }
    progress.done(&format!("bridge {}, {} namespaces created", cluster.bridge_name(), healed.namespaces));
    if let Some(warning) = Egress::default().firewall_warning(cluster)? {
        progress.note(&warning);
    }

    progress.begin("processes");
    for host in &present.hosts {
        healed.processes += usize::from(heal::ensure_process(cluster, host, namespaces)?);
        progress.update(&host.name);
    }
    let running = present.hosts.len() - healed.processes;
    progress.done(&format!("{} started, {running} were running", healed.processes));

    Ok(())
}

async fn load_images(options: &UpOptions, cluster: &LocalCluster, progress: &mut Progress) -> anyhow::Result<()> {
    progress.begin("images");

    let defaults = image::default_archives(options.image_dir.as_deref());
    let mut loaded = image::load_packed(&cluster.image_dir(), &defaults).await?;
    loaded.extend(image::load(&cluster.image_dir(), &options.images, progress).await?);

    progress.done(&if loaded.is_empty() { "none loaded".to_owned() } else { loaded.join(", ") });
    Ok(())
}

async fn join_pending_masters(
    cluster: &mut LocalCluster,
    timeout: Duration,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    for name in cluster.pending_masters() {
        progress.begin("join");
        join::join_master(cluster, &name, join::JoinAs::Voter, timeout, progress).await?;

        let masters = cluster.without_pending().hosts_with_role(Role::Master).count();
        progress.done(&format!("{name} joined as a voter: {masters} masters"));
    }

    Ok(())
}

/// Deploys the sample if the plan asks for it. Returns the sample that is running, new or not.
async fn ensure_sample(
    options: &UpOptions,
    cluster: &mut LocalCluster,
    api: &Cluster,
    timeout: Duration,
    progress: &mut Progress,
) -> anyhow::Result<Option<sample::Sample>> {
    if !cluster.sample {
        return Ok(if options.no_sample { None } else { sample::check_existing(cluster, api, progress).await });
    }

    let image_dir = options.image_dir.as_deref();
    if let Err(error) = sample::ensure_images(cluster, image_dir, progress).await {
        sample::report_missing_images(&error, image_dir, progress);
        return Ok(None);
    }

    let deployed = sample::deploy(cluster, api, timeout, progress).await?;
    cluster.sample = false;
    cluster_dir::write(cluster)?;

    Ok(Some(deployed))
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

fn next_steps(cluster: &LocalCluster, flags: &str, sample: Option<&sample::Sample>) {
    let file = cluster.kubeconfig();
    raftsman_client::outln!();

    if let Some(sample) = sample {
        raftsman_client::outln!(
            "The sample is available at {} (and at every other node's address, port {}):",
            sample.url,
            sample::PORT
        );
        for line in &sample.page {
            raftsman_client::outln!("  {line}");
        }
        raftsman_client::outln!("{}", sample.storage);
        raftsman_client::outln!();
    }

    raftsman_client::outln!("Try:");
    raftsman_client::outln!("  export KUBECONFIG={}", file.display());
    raftsman_client::outln!("  raftsman get pods -o wide        # or: kubectl get pods -o wide");

    let (verb, explanation) = match cluster.hosts_with_role(Role::Master).count() {
        0 | 1 => ("restart", "pods keep running without their master"),
        _ => ("kill", "the cluster survives the loss of a master"),
    };
    raftsman_client::outln!("  raftsman host {verb} m1{flags} && raftsman status{flags}   # {explanation}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Cli {
        #[command(flatten)]
        options: UpOptions,
    }

    #[test]
    fn gateway_takes_an_optional_class() {
        let parse = |flags: &[&str]| <Cli as clap::Parser>::try_parse_from(flags).map(|cli| cli.options.gateway).ok();
        assert_eq!(parse(&["up"]), Some(None));
        assert_eq!(parse(&["up", "--gateway", "--no-sample"]), Some(Some(GatewayClasses::Default)));
        assert_eq!(parse(&["up", "--gateway=nginx"]), Some(Some(GatewayClasses::Nginx)));
        assert_eq!(parse(&["up", "--gateway=traefik"]), None);
    }

    #[test]
    fn sample_is_redeployed_only_on_request() {
        for (flags, new, deployed) in
            [(&["up"][..], true, false), (&["up", "--no-sample"], false, false), (&["up", "--sample"], true, true)]
        {
            let options = <Cli as clap::Parser>::try_parse_from(flags).unwrap().options;
            assert_eq!((options.wants_sample(true), options.wants_sample(false)), (new, deployed), "{flags:?}");
        }
    }
}
