//! Rolling upgrade: one command upgrades all masters while clients read and write through the virtual IP. Then a node
//! is upgraded while its pod keeps running.

use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::catch_up;
use crate::steps::counter_pod::CounterPod;
use crate::steps::local::binary_path;
use crate::steps::machine::init_pid;
use crate::steps::service_manager::Service;
use crate::steps::vip::{LoadClient, NAMESPACE, ensure_none_lost};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const NODE: &str = "n1";

/// The feature level that the binary under test supports.
const FEATURE_LEVEL: u64 = 5;

/// Upgrades from a binary with an older version and feature level to the one under test.
pub fn all_hosts(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let short: String = c.name.chars().take(7).collect();
    let cluster = Cluster { name: format!("{short}-up"), ..c.clone() };
    let dir = tempfile::tempdir().context("a directory for the binaries")?;

    let result = (|| {
        let binaries = Binaries::new(&cluster, dir.path())?;
        std::fs::create_dir_all(cluster.dir())?;
        // Hosts on one machine can share their images.
        std::os::unix::fs::symlink(c.dir().join("images"), cluster.dir().join("images"))?;

        let mut services = start_old_cluster(&cluster, &binaries)?;
        let pod = start_pod_on_old_node(&cluster, &binaries)?;
        upgrade(&cluster, measurements, &binaries)?;
        upgrade_node(&cluster, &binaries, &pod)?;
        check_downgrade_rejected(&cluster, &mut services[1])
    })();

    // On failure the cluster is kept for its logs.
    result.with_context(|| format!("`raftsman down --name {}` removes what is left", cluster.name))?;
    cluster.raftsman(&format!("down --name {}", cluster.name)).and_then(CommandOutput::ok).map(drop)
}

/// The installed binary and the one that replaces it.
struct Binaries {
    /// The symlink that the services execute.
    installed: PathBuf,
    /// Versions before and after.
    old_version: String,
    new_version: String,
    new: PathBuf,
}

impl Binaries {
    /// Creates the "old" binary: a copy with a different version string of the same length, whose feature level is
    /// capped through its environment.
    fn new(c: &Cluster, dir: &Path) -> Result<Self> {
        let version = |binary: &Path| -> Result<String> {
            let output = Command::new(binary).arg("--version").output().context("version")?;
            let output = String::from_utf8_lossy(&output.stdout).into_owned();
            Ok(output.trim().rsplit_once(' ').context("no version")?.1.to_owned())
        };

        let new = binary_path(c)?;
        let current = version(&new)?;
        let (release, metadata) = current.split_at(current.find('+').unwrap_or(current.len()));
        let last = release.chars().last().and_then(|last| last.to_digit(10)).context("a release ends in a digit")?;
        let other = format!("{}{}{metadata}", &release[..release.len() - 1], (last + 9) % 10);

        let old = dir.join("old");
        let script = format!("s/{}/{other}/g", current.replace('.', "\\."));
        {
            // The file cannot be executed while it is open for writing.
            let mut sed = Command::new("sed");
            sed.env("LC_ALL", "C").arg(script).arg(&new).stdout(std::fs::File::create(&old)?);
            ensure!(sed.status()?.success(), "failed to create the old binary");
        }
        std::fs::set_permissions(&old, std::fs::metadata(&new)?.permissions())?;
        ensure!(version(&old)? == other, "the old binary reports {}, not {other}", version(&old)?);

        let installed = dir.join("raftsman");
        std::os::unix::fs::symlink(&old, &installed)?;
        std::fs::write(dir.join("raftsman.env"), "RAFTSMAN_LEVEL_AT_MOST=0\n")?;

        Ok(Self { installed, old_version: other, new_version: current, new })
    }

    /// Replaces the installed binary atomically, as install.sh does.
    fn install(&self) -> Result<()> {
        let staged = self.installed.with_extension("new");
        std::os::unix::fs::symlink(&self.new, &staged)?;
        std::fs::remove_file(self.installed.with_extension("env"))?;
        Ok(std::fs::rename(staged, &self.installed)?)
    }
}

/// Starts three masters as services running the old binary, and one node.
fn start_old_cluster(c: &Cluster, binaries: &Binaries) -> Result<Vec<Service>> {
    for master in c.masters() {
        std::fs::write(c.dir().join(format!("{master}.env")), "RAFTSMAN_LEVEL_AT_MOST=0\n")?;
    }

    // The required images are already present.
    let empty_images = binaries.installed.with_file_name("images");
    std::fs::create_dir(&empty_images)?;
    let up = format!("up --name {} --masters 3 --nodes 1 --no-sample --image-dir {}", c.name, empty_images.display());
    c.raftsman(&up)?.ok()?;

    c.masters().iter().try_for_each(|master| c.kill_process(master))?;
    let services = c.masters().map(|master| Service::start(c, master, &binaries.installed)).into();
    c.wait_for_masters(&c.masters())?;

    let output = wait_for_version(c, &binaries.old_version)?;
    ensure!(output.contains("cluster level 0"), "the old binary's feature level is too high: {output}");

    c.wait("the virtual IP responds", TIMEOUT, || c.field("namespace default", ".metadata.uid").map(|_| true))?;
    c.k(&format!("create namespace {NAMESPACE}"))?;
    Ok(services)
}

/// The output of `status` as for a remote cluster, whose processes are not visible.
fn status(c: &Cluster) -> Result<String> {
    let file = c.dir().join("admin.kubeconfig");
    Ok(c.raftsman(&format!("status --kubeconfig {}", file.display()))?.stdout)
}

/// Waits until `status` reports `version` for all three masters, and returns its output.
fn wait_for_version(c: &Cluster, version: &str) -> Result<String> {
    let mut output = String::new();
    c.wait(&format!("all masters report v{version}"), TIMEOUT, || {
        output = status(c)?;
        ensure!(output.matches(&format!("v{version}")).count() == 3, "{output}");
        Ok(true)
    })?;
    Ok(output)
}

/// The cluster's feature level and the set of member versions.
fn level_and_versions(c: &Cluster) -> Result<(u64, BTreeSet<String>)> {
    let status: Value = serde_json::from_str(&c.k("get --raw /raftsman/v1/status")?)?;
    let members: Value = serde_json::from_str(&c.raftsman("members list -o json")?.ok()?)?;
    let rows = members["members"].as_array().into_iter().flatten();
    let versions = rows.filter_map(|row| row["version"].as_str()).map(str::to_owned).collect();
    Ok((status["clusterLevel"].as_u64().context("no level")?, versions))
}

fn upgrade(c: &Cluster, measurements: &mut Measurements, binaries: &Binaries) -> Result<()> {
    let old = &binaries.old_version;
    let new = &binaries.new_version;
    let reader = c.clone();
    let read =
        move |_: &str| reader.kubectl(&["-n", NAMESPACE, "get", "configmaps", "-oname", "--request-timeout=20s"]);
    let clients = [
        LoadClient::kubectl(c, "kubectl", "20s"),
        LoadClient::raftsman(c, "raftsman"),
        LoadClient::start(read, "read"),
    ];
    let before = Instant::now();
    c.wait("the first requests", TIMEOUT, || {
        Ok(clients.iter().all(|client| client.first_success_after(before).is_some()))
    })?;

    let leader = c.leader()?;
    binaries.install()?;
    let stop = AtomicBool::new(false);
    let start = Instant::now();
    let (output, seen) = std::thread::scope(|scope| {
        let observer = scope.spawn(|| {
            let mut seen = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                seen.extend(
                    level_and_versions(c).map(|(level, versions)| (level, versions, status(c).unwrap_or_default())),
                );
            }
            seen
        });
        let output = c.raftsman("upgrade");
        stop.store(true, Ordering::Relaxed);
        (output, observer.join())
    });
    measurements.add("all masters upgraded, one after the other", start.elapsed());

    let after = Instant::now();
    let succeeded = c.wait("requests afterwards", TIMEOUT, || {
        Ok(clients.iter().all(|client| client.first_success_after(after).is_some()))
    });
    let mut attempts = Vec::new();
    for client in clients {
        attempts.push(client.finish()?);
    }

    let output = output?.ok()?;
    succeeded?;
    let order: Vec<&str> = output.lines().filter(|line| line.contains(" restarted (")).collect();
    ensure!(order.len() == 3, "not every master was restarted exactly once: {output}");
    ensure!(order[2].contains(&leader), "the leader {leader} was not upgraded last: {output}");

    let log = std::fs::read_to_string(c.dir().join(&leader).join("log"))?;
    ensure!(log.contains("handing over the leadership"), "{leader} did not transfer leadership before restarting");

    let failed = attempts.iter().flatten().find_map(|attempt| attempt.outcome.as_ref().err());
    ensure!(failed.is_none(), "a request failed during the upgrade: {failed:?}");
    attempts[..2].iter().try_for_each(|attempts| ensure_none_lost(c, attempts))?;

    // The feature level rises only after the last old master is upgraded.
    c.wait("the cluster's level rises", TIMEOUT, || Ok(level_and_versions(c)?.0 == FEATURE_LEVEL))?;
    let seen = seen.map_err(|_| anyhow::anyhow!("the version observer panicked"))?;
    let mixed = seen.iter().filter(|(_, versions, _)| versions.contains(old) && versions.contains(new));
    ensure!(mixed.clone().count() > 0, "the versions never were mixed: {seen:?}");
    ensure!(
        mixed.clone().any(|(_, _, status)| status.contains("the cluster stays at level 0")),
        "status does not report what holds the feature level back"
    );
    let early = seen.iter().find(|(level, versions, _)| *level > 0 && versions.contains(old));
    ensure!(early.is_none(), "the level rose while an old binary was running: {early:?}");

    c.masters().into_iter().try_for_each(|master| catch_up(c, master))?;
    let output = wait_for_version(c, new)?;
    ensure!(output.contains(&format!("cluster level {FEATURE_LEVEL}")), "afterwards: {output}");
    Ok(())
}

/// The version that the node reports in its status.
fn node_version(c: &Cluster) -> Result<String> {
    let version = c.field(&format!("node {NODE}"), ".status.nodeInfo.containerRuntimeVersion")?;
    Ok(version.trim_start_matches("raftsman://").to_owned())
}

/// Restarts the node with the old binary and starts a pod on it.
fn start_pod_on_old_node(c: &Cluster, binaries: &Binaries) -> Result<CounterPod> {
    c.kill_process(NODE)?;
    Cluster { raftsman: binaries.installed.clone(), ..c.clone() }.host("start", NODE)?;
    c.wait("the node runs the old binary", TIMEOUT, || Ok(node_version(c)? == binaries.old_version))?;
    CounterPod::start(c, "counts", NODE)
}

/// Restarts the node with the new binary. The pod created by the old one keeps running, supports exec, and is fully
/// cleaned up on deletion.
fn upgrade_node(c: &Cluster, binaries: &Binaries, pod: &CounterPod) -> Result<()> {
    c.host("restart", NODE)?;
    c.wait("the node runs the new binary", TIMEOUT, || Ok(node_version(c)? == binaries.new_version))?;
    pod.ensure_uninterrupted(c)?;
    ensure!(c.k("exec counts -- echo reached")?.trim() == "reached", "exec in a pod created by the old binary");

    let uid = c.field("pod counts", ".metadata.uid")?;
    init_pid(&uid).context("before it is deleted")?;
    c.k("delete pod counts --timeout=30s")?;
    c.wait("nothing is left of the pod", TIMEOUT, || {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
        let kept = c.dir().join(NODE).join("node/pods").join(&uid).exists();
        ensure!(!kept && !mounts.contains(&uid) && init_pid(&uid).is_err(), "files: {kept}");
        Ok(true)
    })
    .map(drop)
}

/// A master below the cluster's feature level refuses to start, and says why.
fn check_downgrade_rejected(c: &Cluster, service: &mut Service) -> Result<()> {
    service.stop()?;
    let output = service.run_once(&[("RAFTSMAN_LEVEL_AT_MOST", "0")])?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(
        !output.status.success() && stderr.contains(&format!("below the cluster's level, {FEATURE_LEVEL}")),
        "unexpected output: {stderr}"
    );
    c.k("get namespace default").map(drop)
}
