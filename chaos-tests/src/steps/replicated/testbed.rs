//! A cluster with one replicated volume, and what the steps observe of it.

use super::workload::NAME;
use crate::cluster::Cluster;
use crate::environment::image_archive;
use crate::faults::{Fault as _, PowerCut};
use crate::lab::{Lab, run};
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_api::replicated::{
    COPIES_DIR, Demand, HealthState, MOUNTS_DIR, NodeStorage, PROCESS_DIR, RECORD_ANNOTATION, Record,
    STORAGE_ANNOTATION,
};
use serde::de::DeserializeOwned;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(120);
/// For the kernel to release what dead processes held.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// The name that `host add --node` chooses.
pub const FOURTH_NODE: &str = "n4";

pub struct Testbed {
    pub lab: Lab,
}

/// Runs `step` on a new cluster with this image, and checks that `down` leaves nothing of it.
pub fn with_cluster(c: &Cluster, image: &str, step: impl FnOnce(&Testbed) -> Result<()>) -> Result<()> {
    let cluster = Cluster { name: format!("{}-vol", c.name), ..c.clone() };
    let testbed = Testbed { lab: Lab::new(cluster, false, std::env::temp_dir())? };

    let result = testbed.up(image).and_then(|()| step(&testbed)).map_err(|error| testbed.with_diagnostics(&error));
    let down = testbed.down();
    let cleanup = testbed.lab.down();

    result.and(down).and(cleanup)
}

impl Testbed {
    pub fn cluster(&self) -> &Cluster {
        &self.lab.cluster
    }

    fn up(&self, image: &str) -> Result<()> {
        let archive = image_archive(image)?;
        let no_images = tempfile::tempdir()?;
        self.lab.up(no_images.path(), true)?;

        self.lab.raftsman(&format!("up --name {} --no-sample --image {}", self.cluster().name, archive.display()))?;
        self.lab.hosts().try_for_each(|host| self.lab.disks.sync(host))
    }

    /// Adds [`FOURTH_NODE`] on a disk like the others', and waits until it could take a copy of the volume.
    pub fn add_node(&self) -> Result<()> {
        let c = self.cluster();
        let size = self.record()?.group.context("the volume has no group")?.size;

        self.lab.disks.create(FOURTH_NODE, &c.dir().join(FOURTH_NODE))?;
        self.lab.raftsman(&format!("host add --node --name {}", c.name))?;

        c.wait("the new node has room for a copy", TIMEOUT, || {
            self.ensure_ready(FOURTH_NODE)?;

            let storage: NodeStorage = self.annotation(&format!("node {FOURTH_NODE}"), STORAGE_ANNOTATION)?;
            ensure!(storage.has_room(Demand::copy(size)), "{storage:?}");
            Ok(true)
        })
        .map(drop)
    }

    /// Includes [`FOURTH_NODE`] once it has been added.
    pub fn nodes(&self) -> impl Iterator<Item = &'static str> {
        self.cluster().nodes().into_iter().chain(self.lab.disks.exists(FOURTH_NODE).then_some(FOURTH_NODE))
    }

    fn down(&self) -> Result<()> {
        let resources: Vec<_> = self.nodes().map(|node| self.resources(node)).collect::<Result<_>>()?;
        self.lab.raftsman(&format!("down --name {}", self.cluster().name))?;

        resources.iter().try_for_each(|resources| self.wait_until_released(resources)).context("after `down`")
    }

    /// The cluster is gone when the error is printed, so its state goes into the error, and its logs into a directory.
    fn with_diagnostics(&self, error: &anyhow::Error) -> anyhow::Error {
        let c = self.cluster();
        let mut text = c.diagnostics();
        for line in ["volume list -A".to_owned(), format!("volume describe {NAME}")] {
            text.extend(c.raftsman(&line).map(|output| output.stdout + &output.stderr));
        }
        for line in ["get pv -oyaml".to_owned(), format!("logs -l app={NAME} --tail=20 --request-timeout=5s")] {
            text.extend(c.k(&line));
        }

        match self.save_logs() {
            Ok(directory) => text.push_str(&format!("the hosts' logs are in {}", directory.display())),
            Err(error) => text.push_str(&format!("failed to save the logs: {error:#}")),
        }

        let text: String = text.lines().map(|line| format!("\n        | {line}")).collect();
        anyhow::anyhow!("{error:#}{text}")
    }

    fn save_logs(&self) -> Result<PathBuf> {
        let directory = tempfile::Builder::new().prefix("raftsman-volumes-").tempdir()?.keep();

        for host in self.cluster().masters().into_iter().chain(self.nodes()) {
            // A master has no volume process, and the disk of a host without power is unreadable.
            let _ = fs::copy(self.cluster().dir().join(host).join("log"), directory.join(format!("{host}.log")));
            let volume_log = self.node_dir(host).join(PROCESS_DIR).join("log");
            let _ = fs::copy(volume_log, directory.join(format!("{host}-volumes.log")));
        }

        Ok(directory)
    }

    fn node_dir(&self, node: &str) -> PathBuf {
        self.cluster().dir().join(node).join("node")
    }

    pub fn volume(&self) -> Result<String> {
        self.volume_of(NAME)
    }

    fn volume_of(&self, claim: &str) -> Result<String> {
        let name = self.cluster().field(&format!("pvc {claim}"), ".spec.volumeName")?;
        ensure!(!name.is_empty(), "the claim is not bound");

        Ok(name)
    }

    pub fn record(&self) -> Result<Record> {
        self.record_of(NAME)
    }

    pub fn record_of(&self, claim: &str) -> Result<Record> {
        self.annotation(&format!("pv {}", self.volume_of(claim)?), RECORD_ANNOTATION)
    }

    fn annotation<T: DeserializeOwned>(&self, object: &str, name: &str) -> Result<T> {
        let path = format!(".metadata.annotations.{}", name.replace('.', r"\."));

        serde_json::from_str(&self.cluster().field(object, &path)?).with_context(|| format!("{name} of {object}"))
    }

    pub fn copy_dir(&self, node: &str, volume: &str) -> PathBuf {
        self.node_dir(node).join(COPIES_DIR).join(volume)
    }

    /// Waits until all hosts are ready, the volume has three healthy copies, and one pod runs on it. Returns the nodes,
    /// that of the pod first.
    pub fn wait_until_steady(&self) -> Result<[&'static str; 3]> {
        let c = self.cluster();
        let mut nodes = c.nodes();
        c.wait_for_masters(&c.masters())?;

        c.wait("the volume is healthy and in use", TIMEOUT, || {
            c.nodes().into_iter().try_for_each(|node| self.ensure_ready(node))?;

            let holder = self.holder(&self.record()?)?;
            nodes.sort_by_key(|node| (*node != holder, *node));
            Ok(true)
        })?;

        Ok(nodes)
    }

    /// The node of the pod. Fails unless the volume is healthy, and attached for the only ready pod.
    pub fn holder(&self, record: &Record) -> Result<String> {
        let c = self.cluster();
        ensure!(record.health.state == HealthState::Healthy, "{:?}", record.health);

        let attachment = record.attachment.as_ref().context("the volume is not attached")?;
        let pods = c.ready_pods(&format!("app={NAME}"))?;
        let [pod] = pods.as_slice() else { bail!("the ready pods are {pods:?}") };
        ensure!(attachment.pods.contains(&c.field(pod, ".metadata.uid")?), "{attachment:?} is not for {pod}");

        Ok(attachment.node.clone())
    }

    fn ensure_ready(&self, node: &str) -> Result<()> {
        let ready =
            self.cluster().field(&format!("node {node}"), r#".status.conditions[?(@.type=="Ready")].status"#)?;
        ensure!(ready == "True", "{node} is not ready");

        Ok(())
    }

    /// Cuts the power of these hosts, and checks that `host kill` leaves nothing of them. Healing the result starts them.
    pub fn cut_power(&self, hosts: &[&str]) -> Result<PowerCut> {
        let resources: Vec<_> = hosts.iter().map(|host| self.resources(host)).collect::<Result<_>>()?;

        let mut cut = PowerCut::new(hosts.iter().map(|host| (*host).to_owned()).collect());
        cut.inject(&self.lab)?;

        resources.iter().try_for_each(|resources| self.wait_until_released(resources)).context("after `host kill`")?;
        Ok(cut)
    }

    /// Signals each of [`Lab::processes`].
    pub fn signal(&self, node: &str, subcommand: &str, signal: Signal) -> Result<()> {
        let pids = self.lab.processes(node, subcommand);
        ensure!(!pids.is_empty(), "{node} runs no {subcommand}");

        pids.into_iter().try_for_each(|pid| Ok(kill(Pid::from_raw(pid), signal)?))
    }

    /// Runs `e2fsck` on what the node's copy serves, past every cache of the kernel.
    pub fn check_file_system(&self, node: &str) -> Result<()> {
        let mounts = mounts_below(&[self.node_dir(node).join(MOUNTS_DIR).canonicalize()?])?;
        let directory =
            mounts.iter().find_map(|mount| mount.point.strip_suffix("/mount")).context("nothing is mounted")?;
        let [mount, device] = ["mount", "device"].map(|name| format!("{directory}/{name}"));

        run("fsfreeze", &["--freeze", &mount])?;
        let checked = std::process::Command::new("e2fsck").args(["-f", "-n", &device]).output();
        run("fsfreeze", &["--unfreeze", &mount])?;

        crate::cluster::CommandOutput::from_output(checked?).ok().map(drop).context("e2fsck")
    }

    fn resources(&self, host: &str) -> Result<Resources> {
        let directories = [self.cluster().dir().join(host), self.lab.disks.mount_point(host)];
        let devices = mounts_below(&directories)?.into_iter().filter(|mount| mount.point.contains(MOUNTS_DIR));
        let loop_devices = devices.filter_map(|mount| LoopDevice::attached(mount.source.strip_prefix("/dev/")?));

        Ok(Resources { loop_devices: loop_devices.collect(), pids: self.lab.pids(host), directories })
    }

    fn wait_until_released(&self, resources: &Resources) -> Result<()> {
        let check = || {
            let pids: Vec<&i32> = resources.pids.iter().filter(|pid| is_running(**pid)).collect();
            ensure!(pids.is_empty(), "the processes {pids:?} are left");

            let mounts = mounts_below(&resources.directories)?;
            ensure!(mounts.is_empty(), "mounts are left: {mounts:?}");

            let is_left = |device: &&LoopDevice| LoopDevice::attached(&device.name).as_ref() == Some(*device);
            let device = resources.loop_devices.iter().find(is_left);
            ensure!(device.is_none(), "{device:?} is still attached");
            Ok(true)
        };

        self.cluster().wait("nothing of the host is left", RELEASE_TIMEOUT, check).map(drop)
    }
}

/// What a host holds on this machine.
struct Resources {
    directories: [PathBuf; 2],
    pids: Vec<i32>,
    loop_devices: Vec<LoopDevice>,
}

#[derive(Debug, PartialEq, Eq)]
struct LoopDevice {
    name: String,
    /// Tells this use of the device from a later one, since Linux 5.15.
    sequence: Option<String>,
}

impl LoopDevice {
    fn attached(name: &str) -> Option<Self> {
        let directory = Path::new("/sys/block").join(name);
        let sequence = fs::read_to_string(directory.join("diskseq")).ok();

        directory.join("loop").exists().then(|| Self { name: name.to_owned(), sequence })
    }
}

#[derive(Debug)]
struct Mount {
    source: String,
    point: String,
}

/// Without a mount on one of the directories itself, which is the host's disk.
fn mounts_below(directories: &[PathBuf]) -> Result<Vec<Mount>> {
    let table = fs::read_to_string("/proc/self/mounts")?;
    let mounts = table.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some(Mount { source: fields.next()?.to_owned(), point: fields.next()?.to_owned() })
    });

    let is_below =
        |point: &Path| directories.iter().any(|directory| point.starts_with(directory) && point != directory);
    Ok(mounts.filter(|mount| is_below(Path::new(&mount.point))).collect())
}

/// A zombie holds nothing once its other threads have ended.
fn is_running(pid: i32) -> bool {
    let Ok(status) = fs::read_to_string(format!("/proc/{pid}/status")) else { return false };

    !(status.contains("State:\tZ") && status.contains("Threads:\t1\n"))
}
