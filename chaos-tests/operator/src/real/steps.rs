//! Executes each [`Step`] on real hosts.

use super::machines::{Machines, SETUP_TIMEOUT};
use super::observer::items;
use super::{RealHosts, files};
use crate::app::SHARED_DIR;
use crate::hosts::Step;
use crate::sequence::name;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_api::orphans::{Orphans, REPORT_ANNOTATION};
use raftsman_chaos_tests::interrupt;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
const OUT_OF_SERVICE_DURATION: Duration = Duration::from_secs(15);
const BACKUP: &str = "backup";
const FILLER: &str = "filler";

impl RealHosts {
    pub(super) fn perform(&mut self, step: Step) -> Result<()> {
        let spare = self.spare();
        let has_apps = self.has_apps();
        let machines = &mut self.machines;

        match step {
            Step::Wait(seconds) => interrupt::sleep(Duration::from_secs(seconds)),
            Step::PowerOff(host) => machines.power_off(&name(&host)),
            Step::PowerOn(host) => machines.power_on(&name(&host)),
            Step::BootWithoutDisk(host) | Step::StartProcess(host) => machines.start(&name(&host)),
            Step::MountDisk(host) => machines.mount(&name(&host)),
            Step::WipeDisk(host) => wipe(&machines.disk(&name(&host))),
            Step::ReinstallKeys(host) => files::copy(&machines.issued_keys(&name(&host)), &machines.keys(&name(&host))),
            Step::SwapDisks(first, second) => swap_disks(machines, &name(&first), &name(&second)),
            Step::Snapshot(host) => Snapshot::of(machines, &name(&host)).save(machines, &name(&host)),
            Step::RollBack(host) => Snapshot::of(machines, &name(&host)).install(machines, &name(&host)),
            Step::StartClone(host) => start_clone(machines, &name(&host), spare),
            Step::StopClone => machines.power_off(spare),
            Step::ToggleName(host) => toggle_name(machines, &name(&host)),
            Step::Cut(host) => machines.lab.host("cut", &name(&host)),
            Step::Reconnect(host) => machines.lab.host("heal", &name(&host)),
            Step::BreakStore(host) => restart_with_store(machines, &name(&host), break_store),
            Step::RepairStore(host) => restart_with_store(machines, &name(&host), repair_store),
            Step::EmptyStore(host) => files::remove(&machines.disk(&name(&host)).join("store")),
            Step::DeleteVolume(host) => {
                let tokens = volume_tokens(machines, &name(&host))?;
                tokens.iter().filter_map(|token| token.parent()).try_for_each(files::remove)
            }
            Step::EmptyVolume(host) => {
                volume_tokens(machines, &name(&host))?.iter().try_for_each(|token| files::remove_file(token))
            }
            Step::SetClock(host, seconds) => machines.set_clock(&name(&host), seconds),
            Step::AddMaster(host) => {
                machines.add_master(&name(&host))?;

                let count = machines.masters().len();
                self.wait_until_seen("all masters serve", |seen| seen.served.len() == count)
            }
            Step::RemoveMaster(host) => machines.remove_master(&name(&host)),
            Step::BackUp => {
                machines.client(&format!("backup {}", machines.work.join(BACKUP).display()))?.ok().map(drop)
            }
            Step::Restore(host) => {
                run_offline(machines, &name(&host), &format!("restore {}", machines.work.join(BACKUP).display()))
            }
            Step::Recover(host) => run_offline(machines, &name(&host), "recover --yes"),
            Step::RecreatePods if has_apps => delete_app_pods(machines),
            Step::RecreatePods => machines.retry_kubectl("delete pods --all --wait=false", "").map(drop),
            Step::DeclareOutOfService(host) => declare_out_of_service(machines, &name(&host)),
            Step::Deploy(index) => deploy(machines, &self.manifests[index]),
            Step::StopProcess(host) => machines.stop(&name(&host)),
            Step::Pause(host) => signal_agent(machines, &name(&host), Signal::SIGSTOP),
            Step::Resume(host) => signal_agent(machines, &name(&host), Signal::SIGCONT),
            Step::FillDisk(host) => fill(&machines.disk(&name(&host))),
            Step::FreeDisk(host) => files::remove_file(&machines.disk(&name(&host)).join(FILLER)),
            Step::Tear(host, paths) => {
                cached_files(&machines.disk(&name(&host)), paths)?.iter().try_for_each(|file| files::write(file, ""))
            }
            Step::Lose(host, paths) => {
                cached_files(&machines.disk(&name(&host)), paths)?.iter().try_for_each(|file| files::remove_file(file))
            }
            Step::Cordon(host) => machines.retry_kubectl(&format!("cordon {}", name(&host)), "").map(drop),
            Step::Uncordon(host) => machines.retry_kubectl(&format!("uncordon {}", name(&host)), "").map(drop),
            Step::RemoveOrphans => remove_orphans(machines),
        }
    }
}

/// Where the copy of a whole machine is kept.
struct Snapshot {
    disk: PathBuf,
    keys: PathBuf,
}

impl Snapshot {
    fn of(machines: &Machines, host: &str) -> Self {
        let path = |part: &str| machines.work.join(format!("{host}.saved-{part}"));

        Self { disk: path("disk"), keys: path("pki") }
    }

    fn save(&self, machines: &Machines, source: &str) -> Result<()> {
        files::copy(&machines.disk(source), &self.disk)?;
        files::copy_keys(&machines.keys(source), &self.keys)
    }

    fn install(&self, machines: &Machines, target: &str) -> Result<()> {
        files::copy(&self.disk, &machines.disk(target))?;
        files::copy(&self.keys, &machines.keys(target))
    }
}

fn wipe(disk: &Path) -> Result<()> {
    files::remove(disk)?;
    files::create_private_dir(disk)
}

fn swap_disks(machines: &Machines, first: &str, second: &str) -> Result<()> {
    let detached = machines.work.join("detached");

    files::rename(&machines.disk(first), &detached)?;
    files::rename(&machines.disk(second), &machines.disk(first))?;
    files::rename(&detached, &machines.disk(second))
}

/// The clone has the host's name and keys, and the spare's address and directories.
fn start_clone(machines: &mut Machines, host: &str, spare: &str) -> Result<()> {
    Snapshot::of(machines, host).install(machines, spare)?;

    let host_address = machines.cluster().address(host)?;
    let spare_address = machines.cluster().address(spare)?;

    files::write(&machines.config(spare), &files::read(&machines.config(host))?)?;
    machines.edit(spare, &format!(r"/{host}\b"), &format!("/{spare}"))?;
    machines.edit(spare, &format!(r"\b{}\b", regex::escape(&host_address)), &spare_address)?;

    machines.power_on(spare)
}

fn toggle_name(machines: &Machines, host: &str) -> Result<()> {
    let config = files::read(&machines.config(host))?;
    let current = config.lines().find_map(|line| line.strip_prefix("name: "));
    let current = current.with_context(|| format!("the configuration of {host} has no name"))?;

    let suffix = if current == host { "x" } else { "" };
    machines.edit(host, &format!("name: {host}x?$"), &format!("name: {host}{suffix}"))
}

/// Calls `change` with the host's disk while the process is down. Pods keep running.
fn restart_with_store(machines: &mut Machines, host: &str, change: fn(&Path) -> Result<()>) -> Result<()> {
    machines.try_host("kill --process", host)?;
    change(&machines.disk(host))?;
    machines.start(host)
}

/// Puts a file in the place of the store's directory.
fn break_store(disk: &Path) -> Result<()> {
    let store = disk.join("store");

    fs::create_dir_all(&store).with_context(|| format!("create {}", store.display()))?;
    files::rename(&store, &disk.join("intact"))?;
    files::write(&store, "")
}

fn repair_store(disk: &Path) -> Result<()> {
    let store = disk.join("store");

    files::remove_file(&store)?;
    files::rename(&disk.join("intact"), &store)
}

/// The only file in each of the host's local volumes.
fn volume_tokens(machines: &Machines, host: &str) -> Result<Vec<PathBuf>> {
    files::in_each_subdirectory(&machines.disk(host).join("node/local-path"), "token")
}

/// Runs a raftsman command on the disk of a host that is off.
fn run_offline(machines: &Machines, host: &str, command: &str) -> Result<()> {
    machines.mount(host)?;
    machines.lab.raftsman(&format!("{command} --config {}", machines.config(host).display()))?;
    machines.unmount(host)
}

fn delete_app_pods(machines: &Machines) -> Result<()> {
    let deleted = app_pod_uids(machines)?;
    machines.retry_kubectl("delete pods -A -l app=app --wait=false", "")?;

    machines.wait("the deleted pods are gone", SETUP_TIMEOUT, || Ok(app_pod_uids(machines)?.is_disjoint(&deleted)))
}

fn app_pod_uids(machines: &Machines) -> Result<BTreeSet<String>> {
    let uids = machines.retry_kubectl("get pods -A -l app=app -ojsonpath={.items[*].metadata.uid}", "")?;

    Ok(uids.split_whitespace().map(str::to_owned).collect())
}

fn declare_out_of_service(machines: &Machines, node: &str) -> Result<()> {
    // The node that was just powered off may have been the leader too, and an attempt that timed out may have taken effect.
    machines.retry_kubectl(&format!("taint node {node} {OUT_OF_SERVICE}=:NoExecute --overwrite"), "")?;
    interrupt::sleep(OUT_OF_SERVICE_DURATION)?;

    machines.wait("the taint is removed", SETUP_TIMEOUT, || {
        let output = machines.kubectl(&format!("taint node {node} {OUT_OF_SERVICE}-"))?;
        Ok(output.code == 0 || output.stderr.contains(&format!("taint {OUT_OF_SERVICE:?} not found")))
    })
}

fn deploy(machines: &Machines, objects: &[Value]) -> Result<()> {
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects }).to_string();
    let list = list.replace(&format!("{SHARED_DIR}/"), &format!("{}/shared/", machines.work.display()));

    machines.retry_kubectl("apply --server-side --validate=false -f-", &list).map(drop)
}

/// Unlike `Lab::signal`, this leaves the master of a host with both roles running.
fn signal_agent(machines: &Machines, host: &str, signal: Signal) -> Result<()> {
    let Some(pid) = machines.lab.pid(host) else { return Ok(()) };

    Ok(kill(Pid::from_raw(pid), signal)?)
}

fn fill(disk: &Path) -> Result<()> {
    // Any other directory is on the machine's own disk.
    ensure!(raftsman_sys::is_mount_point(disk), "{} is not a small disk", disk.display());

    let path = disk.join(FILLER);
    let context = || format!("write {}", path.display());
    let mut filler = File::options().create(true).append(true).open(&path).with_context(context)?;
    let block = vec![0; 1 << 20];

    loop {
        match filler.write_all(&block) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
            Err(error) => return Err(error).with_context(context),
        }
    }
}

/// The files at `PATH` and `PATH/*/*` in a node's cache.
fn cached_files(disk: &Path, paths: &[&str]) -> Result<Vec<PathBuf>> {
    let cache = disk.join("node/desired");
    ensure!(cache.is_dir(), "{} is not the node's cache", cache.display());

    let mut candidates = Vec::new();
    for path in paths.iter().map(|path| cache.join(path)) {
        for directory in files::entries(&path)? {
            candidates.extend(files::entries(&directory)?);
        }
        candidates.push(path);
    }

    candidates.retain(|path| path.is_file());
    Ok(candidates)
}

fn remove_orphans(machines: &Machines) -> Result<()> {
    let nodes: Value = serde_json::from_str(&machines.retry_kubectl("get nodes -ojson", "")?)?;

    for node in items(nodes)? {
        let name = node["metadata"]["name"].as_str().context("a Node has no name")?;
        let report = node["metadata"]["annotations"][REPORT_ANNOTATION].as_str().filter(|report| !report.is_empty());
        // `Orphans::parse` would accept a malformed report.
        let orphans: Orphans =
            serde_json::from_str(report.unwrap_or("{}")).with_context(|| format!("the orphans of {name}"))?;

        for pod in orphans.pods {
            // If this fails, the invariants see the pod that stays.
            machines.client(&format!("orphans remove-pod {name} {}/{}", pod.namespace, pod.name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_files_are_the_named_files_and_the_objects_below() -> Result<()> {
        let disk = tempfile::tempdir()?;
        assert!(cached_files(disk.path(), &["nodes"]).is_err());

        let cache = disk.path().join("node/desired");
        for file in ["position.json", "nodes/_/n1", "pods/default/web"] {
            let path = cache.join(file);
            fs::create_dir_all(path.parent().unwrap())?;
            fs::write(path, "{}")?;
        }

        let files = cached_files(disk.path(), &["position.json", "nodes", "namespaces"])?;
        assert_eq!(files, [cache.join("position.json"), cache.join("nodes/_/n1")]);
        Ok(())
    }
}
