//! A network disk for the test CSI driver: an image file with ext4, attached through a separate loop device for each
//! node, so that nodes share no page cache. A detach revokes nothing, so every late write of a node is counted.

use crate::api_read;
use crate::cluster::Cluster;
use crate::csi_driver::{CsiDriver, DEVICE_KEY, DRIVER_NAME};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde_json::json;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

/// The name of the volume and of its claim. Pods that use it must have it as their `app` label.
pub const DISK: &str = "network-disk";

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// One attachment. The kernel removes the loop device once it is unmounted and this is dropped.
struct LoopDevice {
    node: String,
    path: PathBuf,
    file: File,
    /// The sectors that had been written when the disk was attached elsewhere.
    written_at_handover: Option<u64>,
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl LoopDevice {
    fn attach(image: &Path, node: &str) -> Result<Self> {
        let path = PathBuf::from(run(Command::new("losetup").args(["--find", "--show"]).arg(image))?);
        let file = File::open(&path)?;
        // The device is open, so this only marks it for removal.
        run(Command::new("losetup").arg("--detach").arg(&path))?;
        Ok(Self { node: node.to_owned(), path, file, written_at_handover: None })
    }

    fn sectors_written(&self) -> Result<u64> {
        let stat = Path::new("/sys/block").join(self.path.strip_prefix("/dev")?).join("stat");
        Ok(fs::read_to_string(stat)?.split_whitespace().nth(6).context("short stat file")?.parse()?)
    }

    fn mount_points(&self) -> Result<Vec<PathBuf>> {
        let source = format!(" {} ", self.path.display());
        let table = fs::read_to_string("/proc/self/mountinfo")?;
        let mounts = table.lines().filter(|line| line.contains(&source));
        Ok(mounts.filter_map(|line| line.split(' ').nth(4).map(PathBuf::from)).collect())
    }
}

/// Acts as external-attacher until it is dropped.
struct Attacher {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Attacher {
    fn start(c: Cluster, image: PathBuf, devices: Arc<Mutex<Vec<LoopDevice>>>) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = attach_pending(&c, &image, &devices) {
                    eprintln!("attacher: {error:#}");
                }
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Attacher {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn attach_pending(c: &Cluster, image: &Path, devices: &Mutex<Vec<LoopDevice>>) -> Result<()> {
    let list = api_read::read(c, None, "/apis/storage.k8s.io/v1/volumeattachments", Duration::from_secs(3));
    // A step may stop all masters.
    let Ok(list) = list else { return Ok(()) };

    for attachment in list["items"].as_array().into_iter().flatten() {
        if attachment["spec"]["source"]["persistentVolumeName"] != DISK || attachment["status"]["attached"] == true {
            continue;
        }

        let device = LoopDevice::attach(image, attachment["spec"]["nodeName"].as_str().context("no node")?)?;
        let patch = json!({"status": {"attached": true, "attachmentMetadata": {DEVICE_KEY: device.path}}});
        {
            let mut devices = devices.lock();
            if let Some(previous) = devices.last_mut() {
                previous.written_at_handover = Some(previous.sectors_written()?);
            }
            devices.push(device);
        }

        let name = attachment["metadata"]["name"].as_str().context("no name")?;
        c.k(&format!("patch volumeattachment {name} --subresource=status --type=merge -p {patch}"))?;
    }

    Ok(())
}

/// The disk with its claim and its driver, which has volume fencing. Dropping it removes them and their pods.
pub struct NetworkDisk {
    cluster: Cluster,
    image: PathBuf,
    devices: Arc<Mutex<Vec<LoopDevice>>>,
    _attacher: Attacher,
    _driver: CsiDriver,
}

impl NetworkDisk {
    pub fn create(c: &Cluster, mebibytes: u64) -> Result<Self> {
        let kubelets = c.nodes().map(|node| (node, c.dir().join(node).join("kubelet")));
        let data = c.dir().join("e2e-volumes");
        let driver = CsiDriver::start(&kubelets, data.clone())?;

        let image = data.join(DISK);
        File::create(&image)?.set_len(mebibytes << 20)?;
        run(Command::new("mkfs.ext4").arg("-q").arg(&image))?;

        let devices = Arc::default();
        let attacher = Attacher::start(c.clone(), image.clone(), Arc::clone(&devices));
        let disk = Self { cluster: c.clone(), image, devices, _attacher: attacher, _driver: driver };

        c.apply(&format!(
            r#"
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {{name: {DRIVER_NAME}, annotations: {{raftsman.io/volume-fencing: "true"}}}}
spec: {{attachRequired: true, fsGroupPolicy: File}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {{name: {DISK}}}
spec:
  storageClassName: ""
  accessModes: [ReadWriteOnce]
  capacity: {{storage: {mebibytes}Mi}}
  csi: {{driver: {DRIVER_NAME}, volumeHandle: {DISK}, fsType: ext4}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {DISK}}}
spec:
  storageClassName: ""
  volumeName: {DISK}
  accessModes: [ReadWriteOnce]
  resources: {{requests: {{storage: {mebibytes}Mi}}}}
"#
        ))?;

        Ok(disk)
    }

    /// Waits until a node reports the volume as fenced.
    pub fn wait_until_fenced(&self, node: &str) -> Result<()> {
        let path = r".metadata.annotations.raftsman\.io/fenced-volumes";
        let is_fenced = || -> Result<bool> {
            let report: serde_json::Value = serde_json::from_str(&self.cluster.field(&format!("node {node}"), path)?)?;
            ensure!(report["fenced"] == json!([format!("kubernetes.io/csi/{DRIVER_NAME}^{DISK}")]), "{report}");
            Ok(true)
        };
        self.cluster.wait("the node reports the volume as fenced", TIMEOUT, is_fenced).map(drop)
    }

    /// Discards the data that the current node has not synced, as a power loss does. Killing its processes would not.
    pub fn lose_power(&self) -> Result<()> {
        let devices = self.devices.lock();
        let device = devices.last().context("the disk is not attached")?;
        let root = File::open(device.mount_points()?.first().context("the disk is not mounted")?)?;
        ensure!(root.metadata()?.dev() == device.file.metadata()?.rdev(), "another file system is mounted there");
        raftsman_sys::shut_down_file_system(&root)?;
        Ok(device.file.sync_all()?)
    }

    /// Waits until the current node has shut down the file system, and checks that it writes nothing during `work`.
    pub fn ensure_stays_shut_down(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let devices = self.devices.lock();
        let device = devices.last().context("the disk is not attached")?;
        let root = device.mount_points()?.pop().context("the disk is not mounted")?;
        self.cluster.wait("the file system is shut down", TIMEOUT, || Ok(raftsman_sys::is_shut_down(&root)))?;
        device.file.sync_all()?;
        let before = device.sectors_written()?;
        work()?;
        device.file.sync_all()?;
        ensure!(device.sectors_written()? == before, "{} wrote to the disk after the shutdown", device.node);
        ensure!(raftsman_sys::is_shut_down(&root), "{} mounted the disk again", device.node);
        Ok(())
    }

    /// Waits until all former nodes have unmounted the disk, and checks that they wrote nothing after they lost it.
    pub fn ensure_no_late_writes(&self) -> Result<()> {
        let devices = self.devices.lock();
        ensure!(devices.len() > 1, "the disk has not moved");
        for device in devices.iter().filter(|device| device.written_at_handover.is_some()) {
            self.cluster
                .wait("the former node unmounts the disk", TIMEOUT, || Ok(device.mount_points()?.is_empty()))?;
            device.file.sync_all()?;
            let late = device.sectors_written()? - device.written_at_handover.unwrap_or_default();
            ensure!(late == 0, "{} wrote {late} sectors after the disk had moved", device.node);
        }
        Ok(())
    }

    /// Deletes the pods, and checks that the last node unmounted an intact file system cleanly.
    pub fn finish(self) -> Result<()> {
        self.delete_pods()?;
        let superblock = run(Command::new("dumpe2fs").arg("-h").arg(&self.image))?;
        ensure!(!superblock.contains("needs_recovery"), "the file system was not unmounted cleanly");
        run(Command::new("e2fsck").arg("-fn").arg(&self.image)).map(drop)
    }

    fn delete_pods(&self) -> Result<()> {
        let c = &self.cluster;
        c.k(&format!("delete statefulset,service,pod -l app={DISK} --cascade=foreground --timeout=60s"))?;
        c.nodes().into_iter().try_for_each(|node| self.wait_until_torn_down(node))
    }

    /// Waits until a node no longer reports the volume as in use.
    pub fn wait_until_torn_down(&self, node: &str) -> Result<()> {
        let is_unused =
            || -> Result<bool> { Ok(!self.cluster.field(&format!("node {node}"), ".status")?.contains(DISK)) };
        self.cluster.wait("the node has torn down the volume", TIMEOUT, is_unused).map(drop)
    }
}

impl Drop for NetworkDisk {
    fn drop(&mut self) {
        // After a failure, a node may be unable to remove its pods.
        if self.delete_pods().is_err() {
            let _ = self.cluster.k(&format!("delete pod -l app={DISK} --force --timeout=20s"));
        }
        let _ = self.cluster.k(&format!("delete pvc/{DISK} pv/{DISK} csidriver/{DRIVER_NAME} --timeout=20s"));
        for device in self.devices.lock().iter() {
            for mount_point in device.mount_points().unwrap_or_default() {
                let _ = raftsman_sys::detach(&mount_point);
            }
        }
    }
}
