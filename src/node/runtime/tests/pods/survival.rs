//! Containers survive the death of agents and supervisors.

use crate::kit::{TestHost, log, pod, status, wait_for_exit};
use crate::pods::common::{exec_output, exec_request, supervisor_pid};
use raftsman_runtime::interface::{ContainerPhase, LogOptions, Pods as _};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio_stream::StreamExt as _;

#[tokio::test(flavor = "multi_thread")]
async fn new_agent_finds_running_pods() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.start_container("a", &machine.shell("main", "echo first; sleep 1000")).await.unwrap();
    pods.set_addresses("a", &["10.1.1.1".parse().unwrap(), "fd00::7".parse().unwrap()]).await.unwrap();
    let before = status(&pods, "a", "main").await;
    drop(pods);

    let pods = machine.agent().await;
    let listed = pods.pods().await.unwrap();
    assert_eq!(listed.len(), 1);
    assert!(listed[0].ready);
    assert_eq!(listed[0].addresses, ["10.1.1.1".parse::<std::net::IpAddr>().unwrap(), "fd00::7".parse().unwrap()]);
    assert_eq!(listed[0].containers, [before]);

    assert_eq!(exec_output(&pods, "a", exec_request("main", "echo hi", false)).await, (0, "hi\n".to_owned()));

    let mut events = pods.events();
    pods.stop_container("a", "main", Duration::ZERO).await.unwrap();
    assert!(events.recv().await.is_ok());
    assert_eq!(wait_for_exit(&pods, "a", "main").await.code, 137);
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_outlive_their_supervisor() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let script = "i=0; while [ ! -e /tmp/stop ]; do echo tick $i; i=$((i+1)); sleep 0.05; done; exit 9";
    pods.start_container("a", &machine.shell("main", script)).await.unwrap();

    let before = status(&pods, "a", "main").await;
    let netns = |pid: i32| std::fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
    let old = supervisor_pid(&machine, "a");
    let network = netns(old);

    // Simulate a power cut, which loses unsynced file content.
    std::fs::write(machine.config.state_dir.join("pods/a/resolv.conf"), "").unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(old), nix::sys::signal::Signal::SIGKILL).unwrap();

    let mut events = pods.events();
    while supervisor_pid(&machine, "a") == old || !pods.pod("a").await.unwrap().ready {
        tokio::time::timeout(Duration::from_secs(10), events.recv()).await.unwrap().unwrap();
    }

    assert_eq!(status(&pods, "a", "main").await, before);
    assert_eq!(netns(supervisor_pid(&machine, "a")), network);
    assert_eq!(
        exec_output(&pods, "a", exec_request("main", "cat /etc/resolv.conf", false)).await.1,
        "nameserver 10.96.0.10\n"
    );

    // Everything still works: exec, a new container in the same network, and the exit code.
    pods.start_container("a", &machine.shell("second", "exit 2")).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "second").await.code, 2);

    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut stream = pods.logs("a", "main", follow).await.unwrap();
    let mut output = String::new();
    while !output.contains("tick 9\n") {
        output.push_str(std::str::from_utf8(&stream.next().await.unwrap().unwrap()).unwrap());
    }

    // The exec may be killed along with the container that it stops.
    exec_output(&pods, "a", exec_request("main", "touch /tmp/stop", false)).await;
    assert_eq!(wait_for_exit(&pods, "a", "main").await.code, 9);

    let text = log(&pods, "a", "main", LogOptions::default()).await;
    for (expected, line) in text.lines().enumerate() {
        assert_eq!(line, format!("tick {expected}"), "no line is lost");
    }
    assert!(text.lines().count() > 9);
}

/// Not a test: the agent process of [`killing_agent_stops_no_container`].
#[tokio::test]
#[ignore = "run by another test"]
async fn agent_process() {
    let Ok(directory) = std::env::var("RAFTSMAN_TEST_MACHINE") else {
        return;
    };
    let machine = std::mem::ManuallyDrop::new(TestHost::at(Path::new(&directory)).await);
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let script = "i=0; while :; do echo tick $i; i=$((i+1)); sleep 0.05; done";
    pods.start_container("a", &machine.shell("main", script)).await.unwrap();
    std::fs::write(machine.directory.join("ready"), "").unwrap();
    std::future::pending::<()>().await;
}

/// Set `RAFTSMAN_TEST_AGENT` to this test binary from an earlier commit to test an upgrade.
#[tokio::test(flavor = "multi_thread")]
async fn killing_agent_stops_no_container() {
    let machine = TestHost::new().await;

    let binary = std::env::var_os("RAFTSMAN_TEST_AGENT").map(std::path::PathBuf::from);
    let mut agent = std::process::Command::new(binary.unwrap_or_else(|| std::env::current_exe().unwrap()))
        .args(["--exact", "pods::survival::agent_process", "--ignored"])
        .env("RAFTSMAN_TEST_MACHINE", &machine.directory)
        .spawn()
        .unwrap();

    let deadline = Instant::now() + Duration::from_secs(30);
    while !machine.directory.join("ready").exists() {
        assert!(Instant::now() < deadline && agent.try_wait().unwrap().is_none());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    agent.kill().unwrap();
    agent.wait().unwrap();

    let pods = machine.agent().await;
    let listed = pods.pods().await.unwrap();
    assert!(listed[0].ready);
    assert!(matches!(listed[0].containers[0].phase, ContainerPhase::Running { .. }));
    assert_eq!(listed[0].containers[0].attempt, 0);

    let tail = LogOptions { follow: true, tail_lines: Some(0), ..LogOptions::default() };
    let mut stream = pods.logs("a", "main", tail).await.unwrap();
    assert!(stream.next().await.unwrap().unwrap().starts_with(b"tick "), "the container is still writing");

    assert_eq!(exec_output(&pods, "a", exec_request("main", "echo hi", false)).await.1, "hi\n");
    let full_log = log(&pods, "a", "main", LogOptions::default()).await;
    assert!(full_log.starts_with("tick 0\ntick 1\n"), "{full_log}");

    // The existing supervisor starts the next container.
    pods.start_container("a", &machine.shell("second", "echo second")).await.unwrap();
    wait_for_exit(&pods, "a", "second").await;
    assert_eq!(log(&pods, "a", "second", LogOptions::default()).await, "second\n");
    pods.remove_pod("a").await.unwrap();
}

/// Finds a process whose command line contains both strings.
fn find_process(needles: [&str; 2]) -> Option<i32> {
    let cmdline = |pid: i32| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    let mut pids = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(|pid| needles.iter().all(|needle| cmdline(*pid).contains(needle)))
}

#[tokio::test(flavor = "multi_thread")]
async fn supervisors_are_forked_by_nursery_which_is_replaced_if_killed() {
    let mut machine = TestHost::new().await;
    let binary = machine.directory.join("nurse");
    std::fs::copy(&machine.config.supervisor_exe, &binary).unwrap();
    machine.config.supervisor_exe.clone_from(&binary);

    let pods = machine.agent().await;
    let binary = binary.to_str().unwrap().to_owned();

    pods.create_pod(&pod("a")).await.unwrap();
    let nursery = find_process([&binary, "nursery"]).unwrap();
    let pod_dir = machine.config.state_dir.join("pods/a");
    assert_eq!(
        find_process(["pod-supervisor", pod_dir.to_str().unwrap()]),
        Some(supervisor_pid(&machine, "a")),
        "the supervisor's command line names its pod"
    );

    nix::sys::signal::kill(nix::unistd::Pid::from_raw(nursery), nix::sys::signal::Signal::SIGKILL).unwrap();
    while std::fs::read_to_string(format!("/proc/{nursery}/stat")).is_ok_and(|stat| !stat.contains(") Z")) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    pods.create_pod(&pod("b")).await.unwrap();
    let other = find_process([&binary, "nursery"]).unwrap();
    assert_ne!(other, nursery);
    pods.create_pod(&pod("c")).await.unwrap();
    assert_eq!(find_process([&binary, "nursery"]), Some(other));

    pods.start_container("a", &machine.shell("main", "exit 3")).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "main").await.code, 3);

    drop(pods);
    let deadline = Instant::now() + Duration::from_secs(10);
    while find_process([&binary, "nursery"]).is_some() {
        assert!(Instant::now() < deadline, "the nursery outlives its agent");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn supervisors_hold_a_socket_between_agents_until_one_brings_none() {
    use std::io::{Read as _, Write as _};
    use std::os::unix::net::UnixStream;

    let machine = TestHost::new().await;
    let (held, mut peer) = UnixStream::pair().unwrap();
    let config =
        raftsman_runtime::PodsConfig { held_socket: Some(std::sync::Arc::new(held.into())), ..machine.config.clone() };
    let pods = raftsman_runtime::LocalPods::new(config, machine.images.clone()).await.unwrap();
    pods.create_pod(&pod("a")).await.unwrap();
    while raftsman_runtime::held_socket(&machine.config).await.is_none() {
        tokio::task::yield_now().await;
    }
    drop(pods);

    let inherited = raftsman_runtime::held_socket(&machine.config).await.unwrap();
    UnixStream::from(inherited).write_all(b"x").unwrap();

    // As after a rollback. The read ends when the last descriptor is closed.
    let _pods = machine.agent().await;
    let read = move || {
        let mut text = String::new();
        peer.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        peer.read_to_string(&mut text).map(|_| text)
    };
    assert_eq!(tokio::task::spawn_blocking(read).await.unwrap().unwrap(), "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn running_pod_with_a_damaged_record_is_named_and_can_be_removed() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    for uid in ["damaged", "intact"] {
        pods.create_pod(&pod(uid)).await.unwrap();
        pods.start_container(uid, &machine.shell("main", "sleep 1000")).await.unwrap();
    }

    std::fs::write(pods.pod_dir("damaged").join("pod.json"), "{").unwrap();
    assert_eq!(pods.damaged_pods().await.unwrap(), ["damaged"]);

    for uid in ["damaged", "intact"] {
        pods.remove_pod(uid).await.unwrap();
    }
    assert_eq!(crate::pods::common::leftovers(&machine), [""; 0]);
}
