//! Containers end, and pods are released and removed, on a disk without free blocks or inodes.

use crate::fence::{LONG_TTL, fenced, lease, wait_until};
use crate::kit::{TestHost, pod, wait_for_exit};
use crate::pods::common::{exec_output, exec_request, leftovers, supervisor_pid};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_runtime::LocalPods;
use raftsman_runtime::interface::{ContainerPhase, Pods as _};
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

const EXIT_3_ON_SIGTERM: &str = "trap 'exit 3' TERM; touch /tmp/ready; while :; do sleep 1000 & wait; done";

/// A small file system, unmounted on drop.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn new() -> Self {
        let directory = tempfile::Builder::new().prefix("raftsman-runtime-").tempdir().unwrap();
        let options = Some("size=32m,nr_inodes=2000");
        mount(Some("tmpfs"), directory.path(), Some("tmpfs"), MsFlags::empty(), options).unwrap();

        Self(directory)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn fill_blocks(&self) {
        let mut ballast = File::options().create(true).append(true).open(self.path().join("ballast")).unwrap();
        while ballast.write_all(&[1; 4096]).is_ok() {}
    }

    fn fill_inodes(&self) {
        while tempfile::NamedTempFile::new_in(self.path()).is_ok_and(|file| file.keep().is_ok()) {}
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = umount2(self.path(), MntFlags::MNT_DETACH);
    }
}

/// Starts the pod `a`, and waits until its container handles SIGTERM.
async fn start_pod(machine: &TestHost) -> LocalPods {
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.start_container("a", &machine.shell("main", EXIT_3_ON_SIGTERM)).await.unwrap();

    let wait = exec_request("main", "until [ -e /tmp/ready ]; do sleep 0.01; done", false);
    assert_eq!(exec_output(&pods, "a", wait).await.0, 0);

    pods
}

async fn check_pod_ends(fill: fn(&SmallDisk)) {
    let disk = SmallDisk::new();
    let machine = TestHost::at(disk.path()).await;
    let pods = start_pod(&machine).await;

    fill(&disk);
    pods.stop_container("a", "main", Duration::from_secs(100)).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "main").await.code, 3);

    fill(&disk);
    pods.release_pod("a").await.unwrap();
    drop(pods);

    fill(&disk);
    assert_eq!(raftsman_runtime::preflight(&machine.config.state_dir), [""; 0]);
    let pods = machine.agent().await;
    let released = pods.pod("a").await.unwrap();
    assert!(released.released);
    assert!(matches!(&released.containers[0].phase, ContainerPhase::Exited { exit, .. } if exit.code == 3));

    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_ends_without_free_blocks() {
    check_pod_ends(SmallDisk::fill_blocks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_ends_without_free_inodes() {
    check_pod_ends(SmallDisk::fill_inodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_pod_does_not_inherit_spilled_records() {
    let disk = SmallDisk::new();
    let machine = TestHost::at(disk.path()).await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.release_pod("a").await.unwrap();

    // A second release frees nothing, so its marker stays spilled.
    disk.fill_blocks();
    pods.release_pod("a").await.unwrap();
    fs::remove_file(disk.path().join("ballast")).unwrap();
    fs::remove_dir_all(machine.config.state_dir.join("pods/a")).unwrap();

    assert!(!pods.create_pod(&pod("a")).await.unwrap().released);
}

#[tokio::test(flavor = "multi_thread")]
async fn hooks_and_probes_run_without_free_blocks() {
    let disk = SmallDisk::new();
    let machine = TestHost::at(disk.path()).await;
    let pods = start_pod(&machine).await;

    disk.fill_blocks();

    assert_eq!(exec_output(&pods, "a", exec_request("main", "echo ran", false)).await, (0, "ran\n".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_ends_when_its_supervisor_cannot_be_restarted() {
    let disk = SmallDisk::new();
    let machine = TestHost::at(disk.path()).await;
    let pods = start_pod(&machine).await;

    disk.fill_blocks();
    kill(Pid::from_raw(supervisor_pid(&machine, "a")), Signal::SIGKILL).unwrap();

    pods.stop_container("a", "main", Duration::from_secs(100)).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "main").await.code, 3);
    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_is_noticed_when_the_supervisor_does_not_spill_it() {
    let disk = SmallDisk::new();
    let machine = TestHost::at(disk.path()).await;
    let init = start_pod(&machine).await.pod("a").await.unwrap().containers[0].pid.unwrap();

    // A stopped supervisor that records no revision stands in for one of 0.2.0.
    let record = machine.config.state_dir.join("pods/a/supervisor.json");
    let mut processes: serde_json::Value = serde_json::from_slice(&fs::read(&record).unwrap()).unwrap();
    processes["revision"] = 0.into();
    fs::write(&record, processes.to_string()).unwrap();
    kill(Pid::from_raw(supervisor_pid(&machine, "a")), Signal::SIGSTOP).unwrap();

    let pods = machine.agent().await;
    disk.fill_blocks();
    kill(Pid::from_raw(init), Signal::SIGTERM).unwrap();

    let exit = wait_for_exit(&pods, "a", "main").await;
    assert!(exit.code == 137 && exit.message.contains("disk was full"), "{exit:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn spilled_fence_record_returns_to_the_disk_when_there_is_room() {
    let disk = SmallDisk::new();
    let machine = TestHost::at(disk.path()).await;
    let pods = machine.agent().await;
    pods.create_pod(&fenced("a")).await.unwrap();
    pods.set_lease(lease(1, LONG_TTL));

    let record = pods.pod_dir("a").join("fence.json");
    let is_on_disk = || fs::read_to_string(&record).is_ok_and(|json| json.contains(r#""epoch":1"#));

    disk.fill_blocks();
    assert!(pods.admit_pod("a", 1).await.unwrap());
    assert!(!is_on_disk());

    fs::remove_file(disk.path().join("ballast")).unwrap();
    wait_until(is_on_disk).await;
}
