//! `bench volumes`: a replicated volume beside `local-path` and GlusterFS, and what attaching and keeping volumes costs.
//!
//! All systems keep their data in one directory, so three copies share one disk and the machine's CPUs. The programs run
//! on the host, on the directory that a pod would get.

mod claims;
mod gluster;
mod idle;
mod workloads;

use super::median;
use crate::cluster::LocalOptions;
use crate::report::{Machine, print};
use anyhow::{Context, ensure};
use claims::Claims;
use gluster::Gluster;
use idle::IdleCost;
use raftsman_api::replicated::CLASS;
use raftsman_api::volumes::LOCAL_PATH_CLASS;
use raftsman_client::output::columns;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use workloads::{Runner, Workload};

const GLUSTER: &str = "GlusterFS";
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Options of `bench volumes`.
#[derive(Debug, clap::Args)]
pub struct VolumesOptions {
    #[command(flatten)]
    local: LocalOptions,
    /// Length of each timed run
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Number of runs, with the systems in rotating order; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Number of idle volumes of 32 MiB, each of which takes about 200 MiB of the disk; 0 skips them
    #[arg(long, default_value_t = 100)]
    idle: u16,
    /// Compare the time to attach a volume of this size with that of 1 GiB; it takes thrice that of the disk; 0 skips it
    #[arg(long, value_name = "GIB", default_value_t = 10)]
    large: u16,
    /// Also measure GlusterFS with three replicas, from the directory of glusterfsd, glusterfs and gluster
    #[arg(long, value_name = "DIR")]
    gluster: Option<PathBuf>,
    /// Also run pgbench, from the directory of PostgreSQL's programs
    #[arg(long, value_name = "DIR")]
    postgres: Option<PathBuf>,
    /// Directory on the disk to measure; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Row {
    workload: &'static str,
    /// The result of each round, by system.
    rounds: BTreeMap<&'static str, Vec<f64>>,
}

#[derive(Debug, Serialize)]
struct VolumesReport {
    machine: Machine,
    rows: Vec<Row>,
    /// By system, for the files that the workloads have left.
    rebuild_seconds: BTreeMap<&'static str, f64>,
    /// From a pod's creation until it runs, by the volume's size in GiB.
    attach_seconds: BTreeMap<u16, f64>,
    idle: Option<IdleCost>,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn volumes(options: &VolumesOptions) -> anyhow::Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "this benchmark mounts file systems: run it as root");
    output(Command::new("fio").arg("--version")).context("install fio")?;

    let machine = Machine::current();
    let directory = tempfile::Builder::new().prefix("bench-volumes-").tempdir_in(&options.dir)?;
    // PostgreSQL does not run as root.
    std::fs::set_permissions(directory.path(), Permissions::from_mode(0o755))?;

    // First, because its mount namespace would keep the cluster's mounts.
    let gluster = match &options.gluster {
        Some(programs) => Some(Gluster::start(programs, &directory.path().join("gluster")).await?),
        None => None,
    };
    let claims = Claims::up(&directory.path().join("raftsman"), &options.local).await?;

    let rows = compare(&claims, gluster.as_ref(), directory.path(), options).await?;
    let mut rebuild_seconds = BTreeMap::from([(CLASS, claims.rebuild(CLASS).await?.as_secs_f64())]);
    if let Some(gluster) = gluster {
        rebuild_seconds.insert(GLUSTER, gluster.rebuild().await?.as_secs_f64());
    }
    claims.delete_all().await?;

    let mut attach_seconds = BTreeMap::new();
    for gib in [1, options.large].into_iter().filter(|_| options.large > 0) {
        attach_seconds.insert(gib, time_attachment(&claims, gib, options.rounds).await?);
    }

    let idle = match options.idle {
        0 => None,
        count => Some(idle::measure(&claims, count, Duration::from_secs(4 * u64::from(options.seconds))).await?),
    };

    let report = VolumesReport { machine, rows, rebuild_seconds, attach_seconds, idle };
    print(&table(&report), &report, options.json.as_deref())
}

async fn compare(
    claims: &Claims,
    gluster: Option<&Gluster>,
    directory: &Path,
    options: &VolumesOptions,
) -> anyhow::Result<Vec<Row>> {
    let mut mounts = Vec::new();
    for class in [CLASS, LOCAL_PATH_CLASS] {
        claims.create(class, class, "1Gi").await?;
        claims.start_pod(class, &[class.to_owned()]).await?;
        mounts.push((class, Mount::bind(&claims.host_path(class).await?, directory.join(class))?));
    }

    let mut systems: Vec<(&'static str, &Path)> = mounts.iter().map(|(class, mount)| (*class, &*mount.0)).collect();
    systems.extend(gluster.map(|gluster| (GLUSTER, gluster.path())));

    let runner = Runner { seconds: options.seconds, postgres: options.postgres.as_deref(), scratch: directory };
    for (system, path) in &systems {
        runner.prepare(path).await.with_context(|| format!("preparing {system}"))?;
    }

    let mut rows = Vec::new();
    for workload in Workload::ALL.into_iter().filter(|workload| runner.supports(*workload)) {
        let mut row = Row { workload: workload.name(), rounds: BTreeMap::new() };

        for _ in 0..options.rounds {
            for (system, path) in &systems {
                let result = runner.run(workload, path).await.with_context(|| format!("{system}: {}", row.workload))?;
                row.rounds.entry(*system).or_default().push(result);
            }
            systems.rotate_left(1);
        }
        rows.push(row);
    }

    Ok(rows)
}

async fn time_attachment(claims: &Claims, gib: u16, rounds: u8) -> anyhow::Result<f64> {
    let names = ["attached".to_owned()];
    let [name] = &names;
    claims.create(name, CLASS, &format!("{gib}Gi")).await?;

    // The first pod also waits for the copies and for mkfs.
    claims.start_pod(name, &names).await?;

    let mut seconds = Vec::new();
    for _ in 0..rounds {
        claims.detach(name).await?;

        let start = Instant::now();
        claims.start_pod(name, &names).await?;
        seconds.push(start.elapsed().as_secs_f64());
    }

    claims.delete_all().await?;
    Ok(median(seconds))
}

/// A mount point, which is unmounted on drop.
struct Mount(PathBuf);

impl Mount {
    fn bind(source: &Path, target: PathBuf) -> anyhow::Result<Self> {
        std::fs::create_dir(&target)?;
        output(Command::new("mount").arg("--bind").arg(source).arg(&target))?;

        Ok(Self(target))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if let Err(error) = raftsman_sys::detach(&self.0) {
            eprintln!("failed to unmount {}: {error}", self.0.display());
        }
    }
}

/// The standard output of a command that succeeds.
fn output(command: &mut Command) -> anyhow::Result<String> {
    let result = command.stdin(Stdio::null()).output().with_context(|| format!("cannot run {command:?}"))?;
    let [stdout, stderr] = [&result.stdout, &result.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(result.status.success(), "{command:?} failed: {stdout}{stderr}");

    Ok(stdout.into_owned())
}

/// Repeats `check` until it succeeds. The error after a timeout is its last one.
async fn wait_until<T>(timeout: Duration, mut check: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let start = Instant::now();

    loop {
        match check().await {
            Ok(value) => return Ok(value),
            Err(error) if start.elapsed() > timeout => {
                return Err(error.context(format!("timed out after {} s", timeout.as_secs())));
            }
            // The checks take CPU time from what is measured.
            Err(_) => tokio::time::sleep(POLL_INTERVAL.max(start.elapsed() / 50)).await,
        }
    }
}

fn table(report: &VolumesReport) -> String {
    let format =
        |value: Option<f64>, decimals: usize| value.map_or("-".to_owned(), |value| format!("{value:.decimals$}"));
    let ratio = |a: Option<f64>, b: Option<f64>| format(a.zip(b).map(|(a, b)| a / b), 2);
    let systems = [CLASS, LOCAL_PATH_CLASS, GLUSTER];

    let mut rows =
        vec![["WORKLOAD", CLASS, LOCAL_PATH_CLASS, GLUSTER, "x local-path", "x GlusterFS"].map(str::to_owned)];
    for Row { workload, rounds } in &report.rows {
        let [ours, local, gluster] = systems.map(|system| rounds.get(system).cloned().map(median));
        let [a, b, c] = [ours, local, gluster].map(|value| format(value, 0));
        rows.push([(*workload).to_owned(), a, b, c, ratio(ours, local), ratio(ours, gluster)]);
    }

    let [ours, local, gluster] = systems.map(|system| report.rebuild_seconds.get(system).copied());
    let [a, b, c] = [ours, local, gluster].map(|value| format(value, 1));
    rows.push(["rebuild of a copy, s".to_owned(), a, b, c, ratio(local, ours), ratio(gluster, ours)]);

    let mut text = columns(&rows) + "\n";
    for (gib, seconds) in &report.attach_seconds {
        text.push_str(&format!("A pod with a volume of {gib} GiB starts in {seconds:.2} s.\n"));
    }
    text.extend(report.idle.iter().map(|idle| format!("{idle}\n")));

    format!("{text}Above 1, the replicated volume is faster; {}\n", report.machine)
}
