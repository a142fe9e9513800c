//! `raftsman up`.

mod hints;
mod options;
mod planning;

use crate::command::heal::{self, Healed};
use crate::command::progress::Progress;
use crate::command::{
    ClusterLocation, adopt, backend, cluster_dir, contents, federation, gateway, image, join, preflight, restart,
    sample, status, upgrade_check, wait,
};
use crate::net::{Egress, Links, Namespaces};
use crate::plan::LocalCluster;
use anyhow::Context;
use futures::future::LocalBoxFuture;
use hints::next_steps;
use planning::{Planned, plan};
use raftsman_cli::machine::PLAN_FILE;
use raftsman_client::connect::Cluster;
use raftsman_config::Role;
use std::process::ExitCode;
use std::time::Duration;

pub use options::UpOptions;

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
