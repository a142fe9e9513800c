//! Host shutdown: init sends SIGTERM to all processes and waits for them.

use crate::kit::{TestHost, log, pod, status};
use crate::pods::common::supervisor_pid;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use raftsman_runtime::interface::{ContainerPhase, LogOptions, Pods as _};
use std::time::Duration;
use tokio_stream::StreamExt as _;

/// Waits for a child process. Fails if it has already been reaped.
async fn wait_pid(pid: i32) -> nix::Result<WaitStatus> {
    let result = tokio::task::spawn_blocking(move || waitpid(Pid::from_raw(pid), None));
    tokio::time::timeout(Duration::from_secs(120), result).await.unwrap().unwrap()
}

/// Not a test: run as PID 1 of a new namespace by [`supervisors_exit_with_their_pods_on_host_shutdown`].
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by another test"]
async fn first_process() {
    assert_eq!(std::process::id(), 1, "must run as PID 1");
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    let scripts = [
        ("polite", "trap 'sleep 0.5; echo bye; exit 0' TERM; echo up; while :; do sleep 0.05; done"),
        // As PID 1 of its namespace, the shell ignores signals for which it has no handler.
        ("deaf", "echo up; while :; do sleep 0.05; done"),
    ];

    let mut pids = Vec::new();
    for (uid, script) in scripts {
        let mut spec = pod(uid);
        spec.share_pid = uid == "polite";
        pods.create_pod(&spec).await.unwrap();
        pods.start_container(uid, &machine.shell("main", script)).await.unwrap();

        let follow = LogOptions { follow: true, ..LogOptions::default() };
        assert_eq!(pods.logs(uid, "main", follow).await.unwrap().next().await.unwrap().unwrap(), "up\n");
        pids.push((supervisor_pid(&machine, uid), status(&pods, uid, "main").await.pid.unwrap()));
    }

    let pause = std::fs::read(machine.config.state_dir.join("pods/polite/supervisor.json")).unwrap();
    let pause = serde_json::from_slice::<serde_json::Value>(&pause).unwrap()["pause"]["pid"].as_i64().unwrap();

    drop(pods);
    for pid in pids.iter().flat_map(|(supervisor, container)| [*supervisor, *container]) {
        kill(Pid::from_raw(pid), Signal::SIGTERM).unwrap();
    }

    for (supervisor, _) in pids {
        assert_eq!(wait_pid(supervisor).await, Ok(WaitStatus::Exited(Pid::from_raw(supervisor), 0)));
    }

    // Reaped by its supervisor, or left to this process.
    let result = wait_pid(pause as i32).await;
    assert!(matches!(result, Err(Errno::ECHILD) | Ok(WaitStatus::Signaled(_, Signal::SIGKILL, _))), "{result:?}");

    // A container stopped by host shutdown counts as failed, whatever its own exit code.
    let pods = machine.agent().await;
    for (uid, expected) in [("polite", "up\nbye\n"), ("deaf", "up\n")] {
        let phase = status(&pods, uid, "main").await.phase;
        assert!(matches!(&phase, ContainerPhase::Exited { exit, .. } if exit.code == 137), "{uid}: {phase:?}");
        assert_eq!(log(&pods, uid, "main", LogOptions::default()).await, expected);
    }
}

#[test]
fn supervisors_exit_with_their_pods_on_host_shutdown() {
    let output = std::process::Command::new("unshare")
        .args(["--pid", "--fork", "--mount-proc", "--kill-child"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "pods::shutdown::first_process", "--ignored"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
}
