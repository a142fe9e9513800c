//! Tests of releasing terminated pods, cleaning up mounts, and recovering after a reboot.

use crate::kit::{TestHost, log, pod, wait_for_exit};
use crate::pods::common::{leftovers, supervisor_pid};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_runtime::interface::{LogOptions, Pods as _, RuntimeError};
use std::path::{Path, PathBuf};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn released_pod_keeps_only_records_and_logs() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.set_addresses("a", &["10.1.1.1".parse().unwrap()]).await.unwrap();

    pods.start_container("a", &machine.shell("main", "echo done")).await.unwrap();
    pods.start_container("a", &machine.shell("other", "sleep 1000")).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    assert!(matches!(pods.release_pod("a").await, Err(RuntimeError::Invalid(_))), "a container is still running");

    let layer = pods.writable_paths("a").await.unwrap()["other"][0].clone();
    pods.stop_container("a", "other", Duration::ZERO).await.unwrap();
    let volume = machine.config.state_dir.join("pods/a/volumes/v");
    std::fs::create_dir_all(&volume).unwrap();

    pods.release_pod("a").await.unwrap();
    pods.release_pod("a").await.unwrap();
    let directory = machine.config.state_dir.join("pods/a").display().to_string();
    assert_eq!(leftovers(&machine), [directory], "no process, mount, namespace or cgroup is left");
    assert!(!volume.exists() && !layer.exists());
    drop(pods);

    let pods = machine.agent().await;
    let released = pods.pod("a").await.unwrap();
    assert!(released.released && !released.ready && !released.netns.unwrap().exists());
    assert_eq!((released.addresses, released.containers.len()), (vec!["10.1.1.1".parse().unwrap()], 2));
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "done\n");
    assert!(
        matches!(pods.create_pod(&pod("a")).await, Err(RuntimeError::Invalid(_))),
        "a released pod cannot be recreated"
    );

    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}

fn cgroup_files(machine: &TestHost, name: &str) -> Vec<PathBuf> {
    let group = machine.config.cgroup_parent.trim_start_matches('/').to_owned() + "/poda";
    let roots = std::fs::read_dir("/sys/fs/cgroup").unwrap().flatten().map(|entry| entry.path());
    let all = roots.chain([PathBuf::from("/sys/fs/cgroup")]).map(|root| root.join(&group).join(name));
    all.filter(|path| path.exists()).collect()
}

/// Removes the mounts and cgroups that a reboot would remove. The agent must not be running.
fn simulate_reboot(machine: &TestHost) {
    for name in ["net", "ipc", "uts"] {
        umount2(&machine.config.state_dir.join("namespaces/a").join(name), MntFlags::MNT_DETACH).unwrap();
    }
    umount2(&machine.config.state_dir.join("pods/a/shm"), MntFlags::MNT_DETACH).unwrap();
    for file in cgroup_files(machine, "cgroup.procs") {
        let _ = std::fs::remove_dir(file.parent().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sandbox_is_recreated_after_reboot() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let mut spec = pod("a");
    spec.pids = Some(77);
    let first = pods.create_pod(&spec).await.unwrap().sandbox_created_at.unwrap();

    pods.start_container("a", &machine.shell("main", "exit 0")).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    drop(pods);

    let supervisor = Pid::from_raw(supervisor_pid(&machine, "a"));
    kill(supervisor, Signal::SIGKILL).unwrap();
    let _ = nix::sys::wait::waitpid(supervisor, None);

    // Only the supervisor died, so the namespaces are unchanged.
    let pods = machine.agent().await;
    assert_eq!(pods.pod("a").await.unwrap().sandbox_created_at, Some(first));
    drop(pods);

    let supervisor = Pid::from_raw(supervisor_pid(&machine, "a"));
    kill(supervisor, Signal::SIGKILL).unwrap();
    let _ = nix::sys::wait::waitpid(supervisor, None);
    simulate_reboot(&machine);

    let pods = machine.agent().await;
    let recreated = pods.pod("a").await.unwrap();
    assert!(recreated.ready && recreated.sandbox_created_at.unwrap() > first, "the namespaces are new ones");

    let limits: Vec<String> =
        cgroup_files(&machine, "pids.max").iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
    assert!(limits.contains(&"77\n".to_owned()), "{limits:?}");

    let script = "grep ' /dev/shm ' /proc/mounts; stat -c %a /dev/shm";
    pods.start_container("a", &machine.shell("second", script)).await.unwrap();
    wait_for_exit(&pods, "a", "second").await;
    let output = log(&pods, "a", "second", LogOptions::default()).await;
    assert!(output.contains("tmpfs") && output.ends_with("1777\n"), "{output}");
}

fn mounted_below(path: &Path) -> Vec<String> {
    let path = path.display().to_string();
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    mounts.lines().filter(|line| line.contains(&path)).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn state_dir_may_be_behind_symlink() {
    let mut machine = TestHost::new().await;
    let real = machine.directory.join("elsewhere");
    std::fs::create_dir(&real).unwrap();
    std::os::unix::fs::symlink("elsewhere", machine.directory.join("link")).unwrap();
    machine.config.state_dir = machine.directory.join("link/state");
    machine.config.lease_page = machine.config.state_dir.join("promise");

    let pods = machine.agent().await;
    let mut spec = pod("a");
    spec.share_pid = true;
    pods.create_pod(&spec).await.unwrap();
    pods.start_container("a", &machine.shell("main", "sleep 1000")).await.unwrap();

    let before = mounted_below(&real);
    assert!(!before.is_empty());

    drop(pods);
    let old = supervisor_pid(&machine, "a");
    kill(Pid::from_raw(old), Signal::SIGKILL).unwrap();

    let pods = machine.agent().await;
    let mut events = pods.events();
    while supervisor_pid(&machine, "a") == old || !pods.pod("a").await.unwrap().ready {
        tokio::time::timeout(Duration::from_secs(10), events.recv()).await.unwrap().unwrap();
    }
    assert_eq!(mounted_below(&real).len(), before.len(), "mounts must not stack");

    pods.start_container("a", &machine.shell("second", "exit 4")).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "second").await.code, 4);

    pods.remove_pod("a").await.unwrap();
    assert!(!machine.config.state_dir.join("pods/a").exists());

    drop(pods);
    assert_eq!(raftsman_runtime::purge(&machine.config), Vec::<String>::new());
    assert_eq!(mounted_below(&real), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn subpath_mounted_after_sandbox_creation_reaches_container() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let volume = machine.directory.join("volume");
    std::fs::create_dir_all(volume.join("sub")).unwrap();
    std::fs::write(volume.join("sub/file"), "inside\n").unwrap();
    let target = pods.pod_dir("a").join("subpaths/main/0");
    raftsman_runtime::mount_subpath(&volume, Path::new("sub"), &target).unwrap();

    // Replacing the path after mounting has no effect.
    std::fs::rename(volume.join("sub"), volume.join("old")).unwrap();
    std::os::unix::fs::symlink("/etc", volume.join("sub")).unwrap();

    let mut spec = machine.shell("main", "cat /m/file; echo more > /m/more");
    spec.mounts = vec![raftsman_runtime::interface::Mount {
        source: raftsman_runtime::interface::MountSource::Bind(target),
        target: "/m".into(),
        read_only: false,
        all_read_only: false,
        propagation: Default::default(),
    }];

    pods.start_container("a", &spec).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "inside\n");
    assert_eq!(std::fs::read_to_string(volume.join("old/more")).unwrap(), "more\n");

    raftsman_runtime::mount_subpath(&volume, Path::new("old/file"), &pods.pod_dir("a").join("subpaths/main/1"))
        .unwrap();
    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), Vec::<String>::new());
    assert!(volume.join("old/file").exists(), "removing the pod must not delete the mount source");

    // Simulate an agent killed while removing a pod that still had a subpath mount.
    drop(pods);
    let late = machine.config.state_dir.join("pods/.trash/a-1/subpaths/main/0");
    raftsman_runtime::mount_subpath(&volume, Path::new("old"), &late).unwrap();
    let _pods = machine.agent().await;
    assert_eq!(leftovers(&machine), Vec::<String>::new());
    assert!(volume.join("old/file").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_volume_is_unmounted_not_deleted() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    let server = machine.directory.join("server");
    std::fs::create_dir(&server).unwrap();
    std::fs::write(server.join("file"), "theirs\n").unwrap();
    let mount_server = |target: &Path| {
        std::fs::create_dir_all(target).unwrap();
        mount(Some(&server), target, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
    };

    for name in ["released", "removed"] {
        pods.create_pod(&pod(name)).await.unwrap();
        let target = pods.pod_dir(name).join("remote/data");
        // Stack two mounts.
        mount_server(&target);
        mount_server(&target);

        if name == "released" {
            pods.release_pod(name).await.unwrap();
            assert!(!target.exists());
        }

        pods.remove_pod(name).await.unwrap();
        assert!(server.join("file").exists(), "{name}");
    }

    assert_eq!(leftovers(&machine), Vec::<String>::new());
    drop(pods);

    // Simulate an agent killed while removing a pod.
    mount_server(&machine.config.state_dir.join("pods/.trash/a-1/remote/data"));
    let _pods = machine.agent().await;
    assert!(server.join("file").exists());
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn propagated_mount_is_unmounted_not_deleted() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let volume = pods.pod_dir("a").join("volumes/v");
    let disk = machine.directory.join("disk");
    std::fs::create_dir_all(volume.join("deep/er")).unwrap();
    std::fs::create_dir(&disk).unwrap();
    std::fs::write(disk.join("file"), "").unwrap();

    let mut spec = machine.shell("main", "exit 0");
    spec.mounts = vec![raftsman_runtime::interface::Mount {
        source: raftsman_runtime::interface::MountSource::Bind(volume.clone()),
        target: "/m".into(),
        read_only: false,
        all_read_only: false,
        propagation: raftsman_runtime::interface::MountPropagation::Bidirectional,
    }];

    pods.start_container("a", &spec).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;

    // A mount left behind by a killed container.
    mount(Some(&disk), &volume.join("deep/er"), None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
    pods.remove_pod("a").await.unwrap();
    assert!(disk.join("file").exists());
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}
