//! The steps of a reset: check, list, ask, stop the service, and remove.

use crate::files::{self, FileOptions, FilePlan};
use crate::host::{DEFAULT_DATA_DIR, Host, is_same_file, name_of};
use crate::pods::PodCgroups;
use crate::processes::ServeProcess;
use crate::service::{Service, UNIT};
use anyhow::{Context, bail, ensure};
use clap::Args;
use futures::future::LocalBoxFuture;
use nix::fcntl::{Flock, FlockArg};
use raftsman_cli::confirm::Question;
use raftsman_cli::frozen::DEFAULT_CONFIG;
use raftsman_client::outln;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// More entries of one directory are shown as a count.
const MAX_LISTED_ENTRIES: usize = 10;

/// `raftsman reset`.
#[derive(Debug, Args)]
#[command(
    after_help = "Pods are killed at once: drain the node first. Backups, local clusters and files that are not \
                        raftsman's are kept. After a failure or an interruption, run the command again."
)]
pub struct ResetOptions {
    /// Host configuration file [default: /etc/raftsman/config.yaml, then /var/lib/raftsman/config.yaml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// List what would be removed and kept, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also delete the data of local volumes, and this host's copies of replicated volumes
    #[arg(long)]
    delete_volumes: bool,
}

pub fn run(options: &ResetOptions) -> LocalBoxFuture<'_, anyhow::Result<ExitCode>> {
    Box::pin(async move { reset(options).await.map(|()| ExitCode::SUCCESS) })
}

async fn reset(options: &ResetOptions) -> anyhow::Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "`raftsman reset` needs root: run it with sudo");

    let Some(host) = find_host(options.config.as_deref())? else { return Ok(()) };
    check_namespace(&host)?;
    let service = Service::find(&host.config_file)?;

    let plan = Plan::new(&host, options)?;
    plan.print(&host, service.is_some()).await?;

    let is_stopped = check_stopped(&host, service.as_ref());
    if options.dry_run {
        if let Err(error) = is_stopped {
            eprintln!("Warning: {}", raftsman_client::output::format_error(&error));
        }
        outln!("Dry run: nothing was changed.");
        return Ok(());
    }

    is_stopped?;
    if !options.yes {
        confirm(&host)?;
    }

    if let Some(service) = &service {
        service.stop_and_disable()?;
    }
    check_stopped(&host, None)?;
    let _lock = lock_store(&host)?;

    // Pods may have come and gone until the agent stopped.
    let errors = Plan::new(&host, options)?.execute(&host).await;
    for error in &errors {
        eprintln!("error: {}", raftsman_client::output::format_error(error));
    }
    ensure!(errors.is_empty(), "the reset is incomplete; fix the errors above and run the same command again");

    outln!("Host {:?} was reset.", host.config.name);
    if service.is_some() {
        outln!("To use it again, add a configuration and run `systemctl enable --now raftsman`.");
    }
    outln!(
        "To remove the binary and its unit, run `apt remove raftsman`, `dnf remove raftsman` or `install.sh --uninstall`."
    );
    Ok(())
}

/// A missing configuration is no error: it is what a finished reset leaves.
fn find_host(config: Option<&Path>) -> anyhow::Result<Option<Host>> {
    let defaults = || vec![PathBuf::from(DEFAULT_CONFIG), Path::new(DEFAULT_DATA_DIR).join("config.yaml")];
    let candidates = config.map_or_else(defaults, |file| vec![file.to_owned()]);
    if let Some(file) = candidates.iter().find(|file| file.try_exists().unwrap_or(true)) {
        return Host::load(file).map(Some);
    }
    let names: Vec<String> = candidates.iter().map(|file| file.display().to_string()).collect();
    outln!("There is no host configuration at {}; nothing was changed.", names.join(" or "));
    Ok(None)
}

/// Outside its namespace, a host of a local cluster would be reset with the network state of the machine.
fn check_namespace(host: &Host) -> anyhow::Result<()> {
    let Some(cluster) = host.local_cluster() else { return Ok(()) };
    let namespace = cluster.namespace_path(&host.config.name);

    ensure!(
        namespace.is_some_and(|namespace| is_same_file(&namespace, Path::new("/proc/self/ns/net"))),
        "{:?} is a host of the local cluster {:?}; use `raftsman host remove` or `raftsman down`",
        host.config.name,
        cluster.name
    );
    Ok(())
}

/// Fails if a process uses the host's state, other than that of the `service` that is about to be stopped.
fn check_stopped(host: &Host, service: Option<&Service>) -> anyhow::Result<()> {
    for process in ServeProcess::all().iter().filter(|process| service.is_none_or(|own| !own.runs(process.pid))) {
        if let Some(what) = process.conflict(host) {
            bail!(
                "process {} (`raftsman serve` with {}) uses {what}; stop it and whatever restarts it, then try again",
                process.pid,
                process.config_file.display()
            );
        }
    }
    Ok(())
}

/// Takes the lock that a master, `restore` and `recover` hold.
fn lock_store(host: &Host) -> anyhow::Result<Option<Flock<File>>> {
    let store = host.store_dir();
    let Ok(dir) = File::open(&store) else { return Ok(None) };
    let lock = Flock::lock(dir, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| errno);
    lock.map(Some).with_context(|| format!("{} is in use by another raftsman process; stop it first", store.display()))
}

fn confirm(host: &Host) -> anyhow::Result<()> {
    Question::new(format!("resetting host {:?} cannot be undone", host.config.name)).ask()
}

struct Plan {
    cgroups: PodCgroups,
    files: FilePlan,
}

impl Plan {
    fn new(host: &Host, options: &ResetOptions) -> anyhow::Result<Self> {
        let cgroups = PodCgroups::find(host)?;
        ensure!(
            !cgroups.pids().contains(&nix::unistd::getpid().as_raw()),
            "this command runs in a pod that it would kill; run it on the host itself"
        );
        let are_images_shared = ServeProcess::all().iter().any(|process| process.shares_images(host));
        let files = files::plan(host, FileOptions { delete_volumes: options.delete_volumes, are_images_shared })?;
        Ok(Self { cgroups, files })
    }

    async fn print(&self, host: &Host, has_service: bool) -> anyhow::Result<()> {
        outln!("Resetting host {:?} of cluster {:?} removes:", host.config.name, host.config.cluster);

        let counts = [
            ("pods", host.pod_uids().len()),
            ("processes of pods, their supervisors and the DNS resolver", self.cgroups.pids().len()),
            ("cgroups", self.cgroups.count()),
            ("mounts and pinned namespaces", self.files.mounts.count()),
        ];
        let service = has_service.then(|| format!("the running host: {UNIT} is stopped and disabled"));
        let counts = counts.iter().filter(|(_, count)| *count > 0).map(|(what, count)| format!("{what}: {count}"));
        let network = host.network().describe().await?;
        for line in service.into_iter().chain(counts).chain(network).chain(by_directory(self.files.paths())) {
            outln!("  {line}");
        }

        if !self.files.kept.is_empty() {
            outln!("It keeps:");
            self.files.kept.iter().for_each(|(path, reason)| outln!("  {}: {reason}", path.display()));
        }
        if let Some(warning) = master_warning(host) {
            eprintln!("Warning: {}", raftsman_client::output::escape(&warning));
        }

        Ok(())
    }

    /// Continues after errors and returns them.
    async fn execute(&self, host: &Host) -> Vec<anyhow::Error> {
        crate::pods::flush_replicated_volumes(host);
        let mut errors = self.cgroups.remove();

        // The resolver is elsewhere if it failed to enter the supervisors' cgroup.
        let resolver = host.node_dir().join("names");
        if self.files.paths().any(|path| *path == resolver) && !resolver.is_symlink() {
            let stopped = raftsman_network::end_resolver(&resolver);
            errors.extend(stopped.context("stop the DNS resolver").err());
        }

        // Before the network: a volume may write back its data through a Service.
        errors.extend(self.files.mounts.unmount());
        errors.extend(host.network().remove().await.into_iter().map(anyhow::Error::msg));

        // The records are named after the path as configured.
        raftsman_runtime::discard_spilled_records(&host.config.data_dir.join("node"));
        errors.extend(self.files.delete_data());

        if errors.is_empty() {
            errors.extend(self.files.finish().err());
        }
        errors
    }
}

/// One line per parent directory.
fn by_directory<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Vec<String> {
    let mut names: BTreeMap<&Path, Vec<&str>> = BTreeMap::new();
    for path in paths {
        names.entry(path.parent().unwrap_or(path)).or_default().push(name_of(path));
    }
    let line = |(dir, names): (&Path, Vec<&str>)| match names.len() {
        0..=MAX_LISTED_ENTRIES => format!("in {}: {}", dir.display(), names.join(", ")),
        count => format!("in {}: {count} entries", dir.display()),
    };
    names.into_iter().map(line).collect()
}

fn master_warning(host: &Host) -> Option<String> {
    (host.is_master() && host.store_dir().exists()).then(|| {
        format!(
            "this host is a master, and the cluster may still count on its vote. Unless you have done so, run `raftsman \
             members remove {}` first. If it is the last master, the cluster is lost. Its backups are kept, and \
             reveal the cluster's Secrets and CA key: delete them before you give the machine away.",
            host.config.name
        )
    })
}
