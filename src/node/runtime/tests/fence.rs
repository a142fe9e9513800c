//! Fencing tests against the real cgroup freezer. Require root.

use crate::kit::{TestHost, pod};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_runtime::LocalPods;
use raftsman_runtime::interface::{FenceStatus, FencingLease, PodSpec, Pods as _, RuntimeError};
use raftsman_sys::boottime;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

pub const LONG_TTL: Duration = Duration::from_secs(600);
const SHORT_TTL: Duration = Duration::from_secs(2);
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A file in a pod volume to which a container appends lines.
struct OutputFile(PathBuf);

impl OutputFile {
    fn count(&self) -> usize {
        std::fs::read_to_string(&self.0).unwrap_or_default().lines().count()
    }

    async fn wait_for_growth(&self) {
        let before = self.count();
        wait_until(|| self.count() > before).await;
    }
}

pub async fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = boottime();
    while !condition() {
        assert!(boottime() - start < WAIT_TIMEOUT, "timed out waiting for the condition");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub fn fenced(uid: &str) -> PodSpec {
    PodSpec { fenced: true, ..pod(uid) }
}

/// Renews the lease like an agent. The lease expires soon after this is dropped.
struct LeaseRenewer(Arc<AtomicBool>, Option<JoinHandle<()>>);

impl LeaseRenewer {
    fn start(pods: &LocalPods, epoch: u32) -> Self {
        let running = Arc::new(AtomicBool::new(true));
        let pods = pods.clone();
        let flag = running.clone();
        pods.set_lease(lease(epoch, SHORT_TTL));
        let renew = move || {
            while flag.load(Ordering::SeqCst) {
                pods.set_lease(lease(epoch, SHORT_TTL));
                std::thread::sleep(Duration::from_millis(50));
            }
        };
        Self(running, Some(std::thread::spawn(renew)))
    }
}

impl Drop for LeaseRenewer {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
        self.1.take().into_iter().for_each(|thread| thread.join().unwrap());
    }
}

pub fn lease(epoch: u32, ttl: Duration) -> FencingLease {
    FencingLease { epoch, until: boottime() + ttl }
}

/// Creates a pod whose container writes a line every 20 ms. Fails if the pod is frozen.
async fn start_writer(machine: &TestHost, pods: &LocalPods, spec: &PodSpec) -> Result<OutputFile, RuntimeError> {
    pods.create_pod(spec).await.unwrap();
    let volume = pods.pod_dir(&spec.uid).join("volumes/v");
    std::fs::create_dir_all(&volume).unwrap();

    let mut container = machine.shell("c", "while :; do echo x >> /v/lines; sleep 0.02; done");
    container.mounts = vec![raftsman_runtime::interface::Mount {
        source: raftsman_runtime::interface::MountSource::Bind(volume.clone()),
        target: PathBuf::from("/v"),
        read_only: false,
        all_read_only: false,
        propagation: Default::default(),
    }];

    pods.start_container(&spec.uid, &container).await?;
    Ok(OutputFile(volume.join("lines")))
}

pub async fn fence_status(pods: &LocalPods, uid: &str) -> FenceStatus {
    pods.pod(uid).await.unwrap().fence.unwrap()
}

pub async fn wait_until_frozen(pods: &LocalPods, uid: &str) {
    let start = boottime();
    while !fence_status(pods, uid).await.frozen {
        assert!(boottime() - start < WAIT_TIMEOUT, "pod {uid} is not frozen");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Asserts that no line is written during many write intervals.
async fn assert_not_running(lines: &OutputFile) {
    let before = lines.count();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(lines.count(), before, "the container is still running");
}

pub fn pid_of(machine: &TestHost, uid: &str, role: &str) -> Pid {
    let path = machine.config.state_dir.join("pods").join(uid).join("supervisor.json");
    let json: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    Pid::from_raw(i32::try_from(json[role]["pid"].as_i64().unwrap()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_pod_freezes_on_lease_expiry_and_thaws_when_admitted() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    let error = start_writer(&machine, &pods, &fenced("a")).await.err().unwrap();
    assert!(matches!(&error, RuntimeError::Transient(message) if message.contains("frozen")), "{error}");
    assert!(!pods.admit_pod("a", 1).await.unwrap(), "there is no lease");

    let renewer = LeaseRenewer::start(&pods, 1);
    assert!(!pods.admit_pod("a", 2).await.unwrap(), "the lease has a different epoch");
    assert!(pods.admit_pod("a", 1).await.unwrap());

    let lines = start_writer(&machine, &pods, &fenced("a")).await.unwrap();
    let unfenced = start_writer(&machine, &pods, &pod("free")).await.unwrap();
    lines.wait_for_growth().await;
    assert_eq!(fence_status(&pods, "a").await, FenceStatus { epoch: 1, ..FenceStatus::default() });

    // A guard that is killed is replaced.
    let guard = pid_of(&machine, "a", "guard");
    kill(guard, Signal::SIGKILL).unwrap();
    wait_until(|| pid_of(&machine, "a", "guard") != guard).await;

    // With timely renewals, the pod runs past the first expiry.
    let first = boottime() + SHORT_TTL * 2;
    wait_until(|| boottime() > first).await;
    lines.wait_for_growth().await;
    assert!(!fence_status(&pods, "a").await.frozen);

    drop(renewer);
    wait_until_frozen(&pods, "a").await;
    assert_not_running(&lines).await;
    unfenced.wait_for_growth().await;
    assert!(pods.pod("free").await.unwrap().fence.is_none());

    pods.set_lease(lease(1, LONG_TTL));
    assert_not_running(&lines).await;

    let exec = raftsman_runtime::interface::ExecRequest {
        container: "c".to_owned(),
        command: vec!["true".to_owned()],
        tty: false,
        outlives_agent: false,
    };
    let error = pods.exec("a", exec.clone(), crate::kit::NO_IO).await.unwrap_err();
    assert!(error.to_string().contains("frozen"), "{error}");

    let renewer = LeaseRenewer::start(&pods, 2);
    assert!(pods.admit_pod("a", 2).await.unwrap());
    lines.wait_for_growth().await;
    assert_eq!(pods.exec("a", exec, crate::kit::NO_IO).await.unwrap(), 0);
    assert_eq!(pods.pod("a").await.unwrap().containers.len(), 1, "no container was restarted");

    // Removing a frozen pod does not let it run again.
    drop(renewer);
    wait_until_frozen(&pods, "a").await;
    let file = std::fs::File::open(&lines.0).unwrap();
    let before = file.metadata().unwrap().len();
    pods.remove_pod("a").await.unwrap();
    assert_eq!(file.metadata().unwrap().len(), before, "it ran again");
    pods.remove_pod("free").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_is_enforced_when_agent_or_supervisor_is_dead_or_stopped() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let renewer = LeaseRenewer::start(&pods, 1);

    let uids = ["stopped", "guardless", "killed", "orphaned", "sigterm"];
    for uid in uids {
        pods.create_pod(&fenced(uid)).await.unwrap();
        assert!(pods.admit_pod(uid, 1).await.unwrap());
    }

    let mut lines = Vec::new();
    for uid in uids {
        lines.push(start_writer(&machine, &pods, &fenced(uid)).await.unwrap());
    }
    for lines in &lines {
        lines.wait_for_growth().await;
    }

    // The supervisor is stopped: its guard freezes the pod. The guard is stopped: the supervisor does.
    let stopped = pid_of(&machine, "stopped", "supervisor");
    kill(stopped, Signal::SIGSTOP).unwrap();
    kill(pid_of(&machine, "guardless", "guard"), Signal::SIGSTOP).unwrap();

    // The supervisor is killed and replaced: no container stops, and the new supervisor enforces the lease.
    let killed = pid_of(&machine, "killed", "supervisor");
    kill(killed, Signal::SIGKILL).unwrap();
    wait_until(|| pid_of(&machine, "killed", "supervisor") != killed).await;
    wait_until(|| machine.config.state_dir.join("pods/killed/supervisor.sock").exists()).await;
    lines[2].wait_for_growth().await;

    // Drop the agent, then kill the supervisor.
    drop(renewer);
    let expiry = pods.lease().until;
    drop(pods);
    kill(pid_of(&machine, "orphaned", "supervisor"), Signal::SIGKILL).unwrap();

    // Send SIGTERM, as every process receives during host shutdown.
    for role in ["supervisor", "guard"] {
        kill(pid_of(&machine, "sigterm", role), Signal::SIGTERM).unwrap();
    }

    wait_until(|| boottime() > expiry + Duration::from_millis(500)).await;
    for lines in &lines {
        assert_not_running(lines).await;
    }

    // A new agent starts. The pods stay frozen until it admits them.
    kill(stopped, Signal::SIGCONT).unwrap();
    let pods = machine.agent().await;
    for lines in &lines {
        assert_not_running(lines).await;
    }

    pods.set_lease(lease(2, LONG_TTL));
    for (uid, lines) in uids.iter().zip(&lines) {
        wait_until_frozen(&pods, uid).await;
        assert!(pods.admit_pod(uid, 2).await.unwrap());
        lines.wait_for_growth().await;
        assert_eq!(pods.pod(uid).await.unwrap().containers.len(), 1, "{uid} was started again");
    }

    kill(pid_of(&machine, "guardless", "guard"), Signal::SIGCONT).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_is_frozen_after_suspend_past_lease_expiry() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let renewer = LeaseRenewer::start(&pods, 1);

    pods.create_pod(&fenced("a")).await.unwrap();
    assert!(pods.admit_pod("a", 1).await.unwrap());
    let lines = start_writer(&machine, &pods, &fenced("a")).await.unwrap();
    lines.wait_for_growth().await;

    // Simulate a host suspend, which stops the container's processes too.
    let stopped = [pid_of(&machine, "a", "supervisor"), pid_of(&machine, "a", "guard")];
    let container_pid = pods.pod("a").await.unwrap().containers[0].pid.unwrap();
    for pid in stopped.iter().chain([&Pid::from_raw(container_pid)]) {
        kill(*pid, Signal::SIGSTOP).unwrap();
    }

    drop(renewer);
    let expiry = pods.lease().until;
    wait_until(|| boottime() > expiry).await;

    for pid in &stopped {
        kill(*pid, Signal::SIGCONT).unwrap();
    }
    wait_until_frozen(&pods, "a").await;
    kill(Pid::from_raw(container_pid), Signal::SIGCONT).unwrap();
    assert_not_running(&lines).await;
}
