//! Tests of `shareProcessNamespace`.

use crate::kit::{TestHost, log, pod, status, wait_for_exit};
use crate::pods::common::{exec_output, exec_request, supervisor_pid};
use raftsman_runtime::LocalPods;
use raftsman_runtime::interface::{LogOptions, Pods as _};
use std::path::Path;
use std::time::{Duration, Instant};

async fn run(pods: &LocalPods, container: &str, script: &str) -> String {
    let (code, text) = exec_output(pods, "a", exec_request(container, script, false)).await;
    assert_eq!(code, 0, "{script}: {text}");
    text
}

/// Asserts that the pause process is PID 1 in every container and that containers see each other.
async fn assert_shared_namespace(pods: &LocalPods) {
    let namespaces = [run(pods, "one", PRINT_PID_NAMESPACE).await, run(pods, "two", PRINT_PID_NAMESPACE).await];
    assert_eq!(namespaces[0], namespaces[1]);
    let host = std::fs::read_link("/proc/self/ns/pid").unwrap();
    assert_ne!(namespaces[0].trim(), host.to_str().unwrap(), "must differ from the host's namespace");

    for container in ["one", "two"] {
        assert_eq!(run(pods, container, "cat /proc/1/comm").await, "pause\n", "{container}");
    }

    let processes = run(pods, "two", "ps").await;
    assert!(processes.contains("sleep 1001") && processes.contains("sleep 1002"), "{processes}");

    // The pause process exposes none of the host's file system.
    let (code, text) = exec_output(pods, "a", exec_request("one", "ls /proc/1/root/", false)).await;
    assert!(code != 0 || text.is_empty(), "{text}");
}

const PRINT_PID_NAMESPACE: &str = "busybox readlink /proc/self/ns/pid";

/// Asserts that an orphan is reparented to the pause process and leaves no zombie.
async fn assert_orphans_are_reaped(pods: &LocalPods) {
    let orphan = run(pods, "one", "(sleep 0.2 > /dev/null 2>&1 & echo $!)").await.trim().to_owned();

    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let text = run(pods, "two", &format!("cat /proc/{orphan}/stat 2>/dev/null || echo gone")).await;
        if text == "gone\n" {
            return;
        }

        // The fourth field is the parent's pid; the second, a name, has no blanks here.
        let parent = text.split(' ').nth(3).unwrap_or_default();
        assert_eq!(parent, "1", "{text}");
        assert!(Instant::now() < deadline, "the orphan was not reaped: {text}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_pid_namespace_survives_supervisor_restart() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let mut spec = pod("a");
    spec.share_pid = true;
    pods.create_pod(&spec).await.unwrap();

    pods.start_container("a", &machine.shell("one", "sleep 1001 & exec sleep 1000")).await.unwrap();
    pods.start_container("a", &machine.shell("two", "sleep 1002 & exec sleep 1000")).await.unwrap();

    assert_shared_namespace(&pods).await;
    assert_orphans_are_reaped(&pods).await;
    let namespace = run(&pods, "one", PRINT_PID_NAMESPACE).await;
    let before = status(&pods, "a", "one").await;

    let old = supervisor_pid(&machine, "a");
    let mut events = pods.events();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(old), nix::sys::signal::Signal::SIGKILL).unwrap();
    while supervisor_pid(&machine, "a") == old || !pods.pod("a").await.unwrap().ready {
        tokio::time::timeout(Duration::from_secs(10), events.recv()).await.unwrap().unwrap();
    }

    assert_eq!(status(&pods, "a", "one").await, before);
    assert_eq!(run(&pods, "one", PRINT_PID_NAMESPACE).await, namespace);
    assert_shared_namespace(&pods).await;
    assert_orphans_are_reaped(&pods).await;

    // Make the namespace allocate PIDs that do not exist on the host, so that confusing the two fails.
    let pid_max = std::fs::read_to_string("/proc/sys/kernel/pid_max").unwrap().trim().parse::<u32>().unwrap();
    let free = (200..pid_max).find(|pid| !(0..64).any(|next| Path::new(&format!("/proc/{}", pid + next)).exists()));
    let write = format!("echo {} > /proc/sys/kernel/ns_last_pid", free.unwrap());
    let container_pid = before.pid.unwrap().to_string();
    let written =
        std::process::Command::new("nsenter").args(["--target", &container_pid, "--pid", "sh", "-c", &write]).status();
    assert!(written.unwrap().success());

    // A container started now joins the namespace.
    let script = format!(
        "{PRINT_PID_NAMESPACE}; cat /proc/1/comm; ps; cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max"
    );
    let mut three = machine.shell("three", &script);
    three.limits.memory = Some(48 << 20);
    pods.start_container("a", &three).await.unwrap();
    wait_for_exit(&pods, "a", "three").await;

    let text = log(&pods, "a", "three", LogOptions::default()).await;
    assert!(text.starts_with(&format!("{namespace}pause\n")) && text.contains("sleep 1001"), "{text}");
    assert!(text.lines().any(|line| line == (48 << 20).to_string()), "it sees its own limit: {text}");

    // Stopping a container kills its own processes and no others.
    pods.stop_container("a", "one", Duration::ZERO).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let processes = run(&pods, "two", "ps").await;
        assert!(processes.contains("sleep 1002"), "{processes}");
        if !processes.contains("sleep 1001") {
            return;
        }

        assert!(Instant::now() < deadline, "{processes}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
