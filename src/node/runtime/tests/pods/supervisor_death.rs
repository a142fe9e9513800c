//! A supervisor dies while it starts a process, or is asked for while it is being replaced.

use crate::kit::{NO_IO, TestHost, pod, status, wait_for_exit};
use crate::pods::common::{exec_request, leftovers, supervisor_pid};
use nix::sys::signal::{Signal, kill};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, mkfifo};
use raftsman_runtime::interface::{PodSpec, Pods as _};
use raftsman_sys as sys;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A pod's freezer cgroup. A forked process joins it before it enters the container, so freezing it pauses a start.
struct PodCgroup {
    path: PathBuf,
    /// Its processes when it was opened.
    existing: Vec<i32>,
}

impl PodCgroup {
    fn open(host: &TestHost, uid: &str) -> Self {
        let v1 = Path::new("/sys/fs/cgroup/freezer");
        let mount = if v1.exists() { v1 } else { Path::new("/sys/fs/cgroup") };
        let path = mount.join(host.config.cgroup_parent.trim_start_matches('/')).join(format!("pod{uid}"));
        let cgroup = Self { path, existing: Vec::new() };
        Self { existing: cgroup.new_processes(), ..cgroup }
    }

    fn set_frozen(&self, frozen: bool) {
        let v1 = self.path.join("freezer.state");
        match v1.exists() {
            true => fs::write(v1, if frozen { "FROZEN" } else { "THAWED" }).unwrap(),
            false => fs::write(self.path.join("cgroup.freeze"), if frozen { "1" } else { "0" }).unwrap(),
        }
    }

    fn new_processes(&self) -> Vec<i32> {
        let containers = fs::read_dir(&self.path).unwrap().flatten();
        let pids: String = containers.flat_map(|entry| fs::read_to_string(entry.path().join("cgroup.procs"))).collect();
        pids.lines().map(|pid| pid.parse().unwrap()).filter(|pid| !self.existing.contains(pid)).collect()
    }
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Whether this is libcontainer's init process, asleep until it is started.
fn awaits_start(pid: i32) -> bool {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    name.contains("INIT") && sys::state_of(pid) == Some('S')
}

/// Kills the supervisor of pod `a` while the next process that it forks is frozen in its setup, or else while that
/// process waits for its start.
async fn interrupt_start(host: &TestHost, while_frozen: bool) {
    let cgroup = PodCgroup::open(host, "a");
    let old = supervisor_pid(host, "a");

    cgroup.set_frozen(true);
    wait_until("a process is forked", || !cgroup.new_processes().is_empty()).await;
    if !while_frozen {
        kill(Pid::from_raw(old), Signal::SIGSTOP).unwrap();
        cgroup.set_frozen(false);
        wait_until("the process waits for its start", || cgroup.new_processes().into_iter().any(awaits_start)).await;
    }

    kill(Pid::from_raw(old), Signal::SIGKILL).unwrap();
    wait_until("the supervisor is replaced", || supervisor_pid(host, "a") != old).await;
    cgroup.set_frozen(false);
    wait_until("the forked process has exited", || cgroup.new_processes().is_empty()).await;
}

async fn kill_supervisor_during_exec(while_frozen: bool) {
    let host = TestHost::new().await;
    let pods = host.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.start_container("a", &host.shell("main", "exec sleep 1000")).await.unwrap();
    let before = status(&pods, "a", "main").await;

    let exec = pods.exec("a", exec_request("main", "true", false), NO_IO);
    let ((), result) = tokio::join!(biased; interrupt_start(&host, while_frozen), exec);
    assert!(result.is_err(), "{result:?}");
    assert_eq!(status(&pods, "a", "main").await, before, "the container keeps running");

    pods.stop_container("a", "main", Duration::ZERO).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "main").await.code, 137);
    pods.remove_pod("a").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn supervisor_is_replaced_although_a_frozen_child_holds_its_sockets() {
    kill_supervisor_during_exec(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_that_waits_for_its_start_dies_with_its_supervisor() {
    kill_supervisor_during_exec(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_with_a_shared_pid_namespace_is_removed_after_an_interrupted_start() {
    let host = TestHost::new().await;
    let pods = host.agent().await;
    pods.create_pod(&PodSpec { share_pid: true, ..pod("a") }).await.unwrap();
    let container = host.shell("main", "exec sleep 1000");
    let ((), result) = tokio::join!(biased; interrupt_start(&host, false), pods.start_container("a", &container));
    assert!(result.is_err(), "{result:?}");
    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&host), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn creating_a_pod_during_a_restart_starts_no_second_supervisor() {
    let host = TestHost::new().await;
    let pods = host.agent().await;
    let spec = pod("a");
    pods.create_pod(&spec).await.unwrap();

    // A restart writes the boot file, and then blocks on the log until the FIFO has a reader.
    let directory = host.config.state_dir.join("pods/a");
    let boot = directory.join("boot.json");
    let log = directory.join("supervisor.log");
    fs::remove_file(&boot).unwrap();
    fs::remove_file(&log).unwrap();
    mkfifo(&log, Mode::S_IRWXU).unwrap();

    kill(Pid::from_raw(supervisor_pid(&host, "a")), Signal::SIGKILL).unwrap();
    wait_until("the restart has begun", || boot.exists()).await;

    let unblock = async {
        // Time for a second restart to begin, which must not happen and so cannot be awaited.
        tokio::time::sleep(Duration::from_millis(300)).await;
        fs::File::options().read(true).write(true).open(&log).unwrap()
    };
    let (created, _reader) = tokio::join!(pods.create_pod(&spec), unblock);
    assert!(created.unwrap().ready);

    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&host), Vec::<String>::new());
}
