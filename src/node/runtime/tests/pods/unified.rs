//! Tests on pure cgroup v2. A hybrid host runs them in a mount namespace that has only its v2 hierarchy.

use crate::kit::{TestHost, log, pod, status, wait_for_exit};
use crate::pods::common::{exec_output, exec_request, leftovers};
use raftsman_runtime::LocalPods;
use raftsman_runtime::interface::{LogOptions, Pods as _};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Replaces the cgroup mounts with a single v2 mount.
const MOUNT_V2_ONLY: &str = r#"umount -R /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && exec "$0" "$@""#;

/// The tests to run on v2: those that use pod cgroups but need no controller, since controllers may be bound to v1.
const TESTS: [&str; 8] = [
    "pods::unified::on_v2",
    "pods::isolation::host_console_cannot_be_opened",
    "pods::isolation::host_namespaces_and_privileges",
    "pods::isolation::users_privileges_and_read_only",
    "pods::lifecycle::removed_pods_leave_nothing",
    "pods::lifecycle::stops_by_signal_then_by_force",
    "pods::streams::exec_streams_and_terminals",
    "pods::survival::containers_outlive_their_supervisor",
];

fn is_pure_v2() -> bool {
    Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

#[test]
fn containers_run_on_v2_alone() {
    let tests = std::env::current_exe().unwrap();
    let mut command = if is_pure_v2() {
        Command::new(tests)
    } else {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-c", MOUNT_V2_ONLY]).arg(tests);
        command
    };
    let output = command.args(["--exact", "--include-ignored"]).args(TESTS).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains(&format!(" {} passed", TESTS.len())), "{text}");
}

/// Not a test: run on pure v2 by [`containers_run_on_v2_alone`].
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by another test"]
async fn on_v2() {
    assert!(is_pure_v2(), "requires pure cgroup v2");
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    assert_own_cgroup_and_device_rules(&machine, &pods).await;
    assert_privileged_sees_host_cgroups(&machine, &pods).await;
    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}

async fn assert_own_cgroup_and_device_rules(machine: &TestHost, pods: &LocalPods) {
    let script = "grep ^0: /proc/self/cgroup; ls /sys/fs/cgroup | grep -c cgroup.procs; mkdir /sys/fs/cgroup/x; \
                  mknod /tmp/loop b 7 0 && head -c 1 /tmp/loop; echo x > /dev/null && echo null; sleep 1000 & exec sleep 1000";
    pods.start_container("a", &machine.shell("main", script)).await.unwrap();

    let (code, text) = exec_output(pods, "a", exec_request("main", "grep ^0: /proc/self/cgroup", false)).await;
    assert_eq!((code, text.as_str()), (0, "0::/\n"));

    let pid = status(pods, "a", "main").await.pid.unwrap();
    let group = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    assert!(group.lines().any(|line| line.starts_with("0::/") && line.contains("poda/")), "{group}");

    let done = async { while !log(pods, "a", "main", LogOptions::default()).await.contains("null\n") {} };
    tokio::time::timeout(Duration::from_secs(60), done).await.expect("timed out waiting for the script");
    pods.stop_container("a", "main", Duration::ZERO).await.unwrap();
    assert_eq!(wait_for_exit(pods, "a", "main").await.code, 137);

    let text = log(pods, "a", "main", LogOptions::default()).await;
    assert!(text.contains("0::/\n1\n") && text.contains("null\n"), "{text}");
    assert!(text.contains("x': Read-only file system"), "the cgroup mount must be read-only: {text}");
    assert!(text.contains("Operation not permitted"), "the device must be denied: {text}");
}

async fn assert_privileged_sees_host_cgroups(machine: &TestHost, pods: &LocalPods) {
    // The source and superblock options of the v2 mount. A fresh mount would have another source and would change the
    // options.
    let mounted = |text: &str| text.lines().find_map(|line| Some(line.split_once(" - cgroup2 ")?.1.to_owned()));
    let host_mount = || mounted(&std::fs::read_to_string("/proc/self/mountinfo").unwrap());
    let before = host_mount();

    let script = "grep ^0: /proc/self/cgroup; grep ' /sys/fs/cgroup ' /proc/self/mountinfo; \
                  mkdir /sys/fs/cgroup/$GROUP/own && busybox rmdir /sys/fs/cgroup/$GROUP/own && echo may";
    let mut privileged = machine.shell("free", script);
    privileged.security.privileged = true;
    privileged.env = vec![("GROUP".to_owned(), machine.config.cgroup_parent.trim_start_matches('/').to_owned())];
    pods.start_container("a", &privileged).await.unwrap();
    wait_for_exit(pods, "a", "free").await;

    let text = log(pods, "a", "free", LogOptions::default()).await;
    assert!(text.contains("/poda/") && text.ends_with("may\n"), "{text}");
    assert_eq!((mounted(&text), host_mount()), (before.clone(), before));
}
