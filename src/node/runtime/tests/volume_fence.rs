//! Volume fencing tests on real ext4 file systems, observed through their loop devices. Require root.

use crate::fence::{LONG_TTL, fence_status, fenced, lease, pid_of, wait_until, wait_until_frozen};
use crate::kit::{TestHost, wait_for_exit};
use nix::sys::signal::{Signal, kill};
use raftsman_runtime::LocalPods;
use raftsman_runtime::interface::{FencedVolume, Pods as _};
use raftsman_sys::{self as sys, boottime};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// An ext4 file system in a pod's directory. Its loop device disappears with the last user.
struct Disk {
    volume: FencedVolume,
    _device: File,
}

impl Disk {
    fn mount(machine: &TestHost, pods: &LocalPods, uid: &str) -> Self {
        let mount_point = pods.pod_dir(uid).join("volumes/disk");
        let script = r#"truncate -s 32M "$0" && mkfs.ext4 -q "$0" && mkdir -p "$1" && mount -o loop "$0" "$1" &&
            findmnt -no SOURCE "$1""#;
        let image = machine.directory.join(format!("{uid}.img"));
        let output = Command::new("sh").args(["-c", script]).arg(image).arg(&mount_point).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let device = PathBuf::from(String::from_utf8(output.stdout).unwrap().lines().next().unwrap());
        let device_number = fs::metadata(&device).unwrap().rdev();
        Self { _device: File::open(&device).unwrap(), volume: FencedVolume { mount_point, device, device_number } }
    }

    /// Leaves both committed metadata and unsynced data in the page cache.
    fn make_dirty(&self) {
        let mut synced = File::create(self.volume.mount_point.join("synced")).unwrap();
        synced.write_all(b"synced").and_then(|()| synced.sync_all()).unwrap();
        fs::write(self.volume.mount_point.join("unsynced"), "unsynced").unwrap();
    }

    fn sectors_written(&self) -> u64 {
        let stat = Path::new("/sys/block").join(self.volume.device.file_name().unwrap()).join("stat");
        fs::read_to_string(stat).unwrap().split_whitespace().nth(6).unwrap().parse().unwrap()
    }

    /// Unmounts the file system, and returns how many sectors that wrote.
    fn unmount(&self) -> u64 {
        let before = self.sectors_written();
        sys::detach(&self.volume.mount_point).unwrap();
        File::open(&self.volume.device).unwrap().sync_all().unwrap();
        self.sectors_written() - before
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = sys::detach(&self.volume.mount_point);
    }
}

/// Starts a pod that is admitted in epoch 1, with a fenced volume.
async fn start_pod(machine: &TestHost, pods: &LocalPods, uid: &str) -> Disk {
    pods.create_pod(&fenced(uid)).await.unwrap();
    let disk = Disk::mount(machine, pods, uid);
    assert!(!pods.fence_volume(uid, 1, &disk.volume).await.unwrap(), "the pod is not admitted");
    assert!(pods.admit_pod(uid, 1).await.unwrap());
    assert!(pods.fence_volume(uid, 1, &disk.volume).await.unwrap());
    pods.start_container(uid, &machine.shell("c", "sleep 1000")).await.unwrap();
    disk
}

/// Whether the unsynced data of pod `a` has reached its disk.
fn has_unsynced_data(machine: &TestHost) -> bool {
    fs::read(machine.directory.join("a.img")).unwrap().chunks(1024).any(|block| block.starts_with(b"unsynced\0"))
}

/// Waits until the pod's log shows that a shutdown has finished.
async fn wait_for_shutdown(machine: &TestHost, uid: &str) {
    let log = machine.config.state_dir.join("pods").join(uid).join("supervisor.log");
    wait_until(|| fs::read_to_string(&log).unwrap().lines().any(|line| line.starts_with("shut down"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_after_the_lease_expires_without_the_agent() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.set_lease(lease(1, LONG_TTL));

    let mut disks = Vec::new();
    for uid in ["guardless", "orphaned", "unfenced"] {
        disks.push(start_pod(&machine, &pods, uid).await);
    }

    // Supervisors and guards sleep until the expiry that they read last, so restart the guards and wake the supervisors.
    let expiring = lease(1, Duration::from_secs(5));
    pods.set_lease(expiring);
    for (uid, disk) in ["guardless", "orphaned"].into_iter().zip(&disks) {
        assert!(pods.fence_volume(uid, 1, &disk.volume).await.unwrap());
    }
    assert!(pods.unfence_volume("unfenced", &disks[2].volume.mount_point).await.unwrap());

    disks.iter().for_each(Disk::make_dirty);
    drop(pods);
    kill(pid_of(&machine, "guardless", "guard"), Signal::SIGSTOP).unwrap();
    kill(pid_of(&machine, "orphaned", "supervisor"), Signal::SIGKILL).unwrap();
    wait_until(|| boottime() > expiring.until).await;

    for (uid, disk) in ["guardless", "orphaned"].into_iter().zip(&disks) {
        wait_for_shutdown(&machine, uid).await;
        assert!(sys::is_shut_down(&disk.volume.mount_point));
        assert_eq!(disk.unmount(), 0, "{uid}");
    }

    assert!(!sys::is_shut_down(&disks[2].volume.mount_point));
    assert!(disks[2].unmount() > 0);

    // A grant or a thaw kills the containers instead of resuming them.
    let pods = machine.agent().await;
    pods.set_lease(lease(2, LONG_TTL));
    for uid in ["guardless", "orphaned"] {
        wait_until_frozen(&pods, uid).await;
        assert!(pods.admit_pod(uid, 2).await.unwrap());
        assert!(fence_status(&pods, uid).await.volumes_shut_down);
        assert_ne!(wait_for_exit(&pods, uid, "c").await.code, 0);
        assert!(pods.start_container(uid, &machine.shell("d", "true")).await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_is_shut_down_without_a_flush_when_a_new_epoch_begins_early() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.set_lease(lease(1, LONG_TTL));
    let disk = start_pod(&machine, &pods, "a").await;

    let other = FencedVolume { mount_point: machine.directory.clone(), ..disk.volume.clone() };
    let error = pods.fence_volume("a", 1, &other).await.unwrap_err();
    assert!(error.to_string().contains("is not mounted at"), "{error}");

    disk.make_dirty();
    pods.set_lease(lease(2, LONG_TTL));
    assert!(pods.admit_pod("a", 2).await.unwrap());
    wait_for_shutdown(&machine, "a").await;
    assert!(!pods.unfence_volume("a", &disk.volume.mount_point).await.unwrap());
    assert_eq!(disk.unmount(), 0);
    assert!(!has_unsynced_data(&machine));
}

#[tokio::test(flavor = "multi_thread")]
async fn unsynced_data_is_flushed_before_the_supervisor_stops() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.set_lease(lease(1, LONG_TTL));
    let disk = start_pod(&machine, &pods, "a").await;
    disk.make_dirty();
    pods.stop_container("a", "c", Duration::ZERO).await.unwrap();
    pods.stop_supervisor("a").await.unwrap();
    wait_for_shutdown(&machine, "a").await;
    assert_eq!(disk.unmount(), 0);
    assert!(has_unsynced_data(&machine));
}
