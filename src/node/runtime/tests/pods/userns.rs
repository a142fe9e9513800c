//! Tests of pods with user namespaces (`hostUsers: false`).

use crate::kit::{TestHost, log, pod, status, wait_for_exit};
use crate::pods::common::{exec_output, exec_request, leftovers, supervisor_pid};
use raftsman_runtime::LocalPods;
use raftsman_runtime::interface::{ContainerSpec, LogOptions, Mount, MountSource, PodSpec, Pods as _, RuntimeError};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::time::Duration;

fn userns_pod(uid: &str) -> PodSpec {
    PodSpec { own_users: true, ..pod(uid) }
}

fn mount(source: &Path, target: &str, read_only: bool) -> Mount {
    let source = MountSource::Bind(source.to_owned());
    Mount { source, target: target.into(), read_only, all_read_only: false, propagation: Default::default() }
}

async fn run(pods: &LocalPods, uid: &str, container: &str, script: &str) -> String {
    let (code, text) = exec_output(pods, uid, exec_request(container, &format!("({script}) 2>&1"), false)).await;
    assert_eq!(code, 0, "{script}: {text}");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Runs a container to completion and returns its log.
async fn run_to_completion(pods: &LocalPods, spec: &ContainerSpec) -> String {
    pods.start_container("a", spec).await.unwrap();
    let code = wait_for_exit(pods, "a", &spec.name).await.code;
    let text = log(pods, "a", &spec.name, LogOptions::default()).await;
    assert_eq!(code, 0, "{text}");
    text
}

/// The host uid of the container's init process.
async fn host_uid(pods: &LocalPods, uid: &str, container: &str) -> u32 {
    let pid = status(pods, uid, container).await.pid.unwrap();
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    text.lines().find_map(|line| line.strip_prefix("Uid:")?.split_whitespace().next()?.parse().ok()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn root_is_unprivileged_on_host_and_files_keep_owners() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    let volume = machine.directory.join("volume");
    fs::create_dir(&volume).unwrap();
    fs::write(volume.join("secret"), "kept").unwrap();
    chown(volume.join("secret"), Some(0), Some(2000)).unwrap();
    fs::set_permissions(volume.join("secret"), fs::Permissions::from_mode(0o640)).unwrap();

    let mut main = machine.shell("main", "exec sleep 1000");
    main.mounts = vec![mount(&volume, "/data", false), mount(&volume, "/read", true)];
    main.limits.oom_score_adj = Some(777);
    main.security.add_capabilities = vec!["SYS_ADMIN".to_owned(), "NET_ADMIN".to_owned()];

    for uid in ["a", "b"] {
        let sysctls = vec![("kernel.shm_rmid_forced".to_owned(), "1".to_owned())];
        pods.create_pod(&PodSpec { sysctls, ..userns_pod(uid) }).await.unwrap();
        pods.start_container(uid, &main).await.unwrap();
    }

    let first = host_uid(&pods, "a", "main").await;
    let other = host_uid(&pods, "b", "main").await;
    assert!(first.min(other) >= 65_536 && first.abs_diff(other) >= 65_536, "{first} {other}");

    let run_inside = async |script: &str| run(&pods, "a", "main", script).await;
    assert_eq!(
        run_inside("id -u; cat /proc/self/uid_map").await,
        format!("0 0 {first} 65536"),
        "exec runs in the user namespace too"
    );
    assert_eq!(run_inside("cat /proc/1/oom_score_adj /proc/self/oom_score_adj").await, "777 777");
    assert_eq!(
        run_inside("stat -c %u:%g / /bin/busybox /etc/hosts /dev/shm /data/secret").await,
        "0:0 0:0 0:0 0:0 0:2000"
    );

    run_inside("touch /new /etc/passwd /dev/shm/x /data/made && busybox chown 7:8 /data/made").await;
    let created = fs::metadata(volume.join("made")).unwrap();
    assert_eq!((created.uid(), created.gid()), (7, 8));

    // The pod's root user owns the pod's namespaces but cannot remount read-only volumes.
    let script = "ip link set lo mtu 1400 && hostname other && hostname && cat /proc/sys/kernel/shm_rmid_forced";
    assert_eq!(run_inside(script).await, "other 1");
    assert!(run_inside("busybox mount -o remount,bind,rw /read; ! touch /read/x").await.contains("Read-only"));

    let (code, text) = exec_output(&pods, "a", exec_request("main", "tty > /dev/stdout", true)).await;
    assert!(code == 0 && text.contains("/dev/pts/"), "{text}");

    let mut user = machine.shell("user", "(id -u; cat /data/secret) > /dev/stdout; echo bye > /dev/termination-log");
    user.mounts = main.mounts.clone();
    user.security.run_as_user = Some(101);
    user.security.supplemental_groups = vec![2000];
    user.security.read_only_root = true;
    user.security.no_new_privileges = true;

    assert_eq!(run_to_completion(&pods, &user).await.trim_end(), "101\nkept");
    assert_eq!(wait_for_exit(&pods, "a", "user").await.message, "bye\n");

    let mut privileged = ContainerSpec { tty: true, ..machine.shell("wide", "tty; cat /proc/self/uid_map") };
    privileged.security.privileged = true;
    let text = run_to_completion(&pods, &privileged).await;
    assert!(text.contains("/dev/pts/") && text.contains(&first.to_string()), "{text}");

    for uid in ["a", "b"] {
        pods.remove_pod(uid).await.unwrap();
    }
    assert_eq!(leftovers(&machine), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn container_joins_pid_namespace_of_target() {
    for pod in [pod("a"), userns_pod("a")] {
        let machine = TestHost::new().await;
        let pods = machine.agent().await;
        pods.create_pod(&pod).await.unwrap();
        let targeting = |name, script| ContainerSpec { target: Some("main".to_owned()), ..machine.shell(name, script) };
        let error = pods.start_container("a", &targeting("first", "true")).await.unwrap_err().to_string();
        assert!(error.contains("target container \"main\" is not running"), "{error}");

        pods.start_container("a", &machine.shell("main", "sleep 1001; :")).await.unwrap();
        let cmdline = run_to_completion(&pods, &targeting("first", "cat /proc/1/cmdline")).await;
        assert!(cmdline.contains("sleep 1001"), "{cmdline}");

        pods.start_container("a", &targeting("second", "sleep 1002 & sleep 1003")).await.unwrap();
        let namespace = "busybox readlink /proc/self/ns/pid";
        assert_eq!(run(&pods, "a", "second", namespace).await, run(&pods, "a", "main", namespace).await);
        pods.stop_container("a", "main", Duration::ZERO).await.unwrap();
        assert_eq!(wait_for_exit(&pods, "a", "second").await.code, 137, "killed when its target exits");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn user_namespace_survives_agent_and_supervisor_restart() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&PodSpec { share_pid: true, ..userns_pod("a") }).await.unwrap();
    pods.start_container("a", &machine.shell("one", "exec sleep 1001")).await.unwrap();

    let namespaces = "for kind in user pid net; do busybox readlink /proc/self/ns/$kind; done; cat /proc/1/comm";
    let before = run(&pods, "a", "one", namespaces).await;
    assert!(before.ends_with(" pause"), "{before}");

    drop(pods);
    let pods = machine.agent().await;
    let old = supervisor_pid(&machine, "a");
    let mut events = pods.events();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(old), nix::sys::signal::Signal::SIGKILL).unwrap();
    while supervisor_pid(&machine, "a") == old || !pods.pod("a").await.unwrap().ready {
        tokio::time::timeout(Duration::from_secs(30), events.recv()).await.unwrap().unwrap();
    }

    pods.start_container("a", &machine.shell("two", "exec sleep 1002")).await.unwrap();
    for container in ["one", "two"] {
        assert_eq!(run(&pods, "a", container, namespaces).await, before, "{container}");
    }
    assert_eq!(host_uid(&pods, "a", "one").await, host_uid(&pods, "a", "two").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn unmasks_proc_on_request_and_retries_unmappable_volume() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&userns_pod("a")).await.unwrap();

    for (name, unmasked) in [("masked", false), ("open", true)] {
        let mut spec = machine.shell(name, "grep -c ' /proc/' /proc/self/mountinfo || true");
        spec.security.unmasked_proc = unmasked;
        assert_eq!(run_to_completion(&pods, &spec).await == "0\n", unmasked, "{name}");
    }

    let mut spec = machine.shell("waits", "true");
    spec.mounts = vec![mount(Path::new("/proc"), "/host", true)];
    let error = pods.start_container("a", &spec).await.unwrap_err();
    let is_expected = |message: &str| message.contains("the volume at /host (/proc) cannot be mounted with mapped ids");
    assert!(matches!(&error, RuntimeError::Transient(message) if is_expected(message)), "{error}");
    assert!(
        pods.pod("a").await.unwrap().containers.iter().all(|run| run.name != "waits"),
        "no container attempt is recorded"
    );

    let mounts = vec![mount(Path::new("/dev/zero"), "/dev/given", false)];
    assert_eq!(
        run_to_completion(&pods, &ContainerSpec { mounts, ..machine.shell("waits", "head -c 3 /dev/given | wc -c") })
            .await,
        "3\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_mounts_below_missing_working_dir_in_read_only_root() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&userns_pod("a")).await.unwrap();

    let volume = machine.directory.join("volume");
    fs::create_dir(&volume).unwrap();

    let mut spec = machine.shell("main", "test -d data && stat -c %u:%g .");
    spec.security.read_only_root = true;
    spec.working_dir = Some("/missing".to_owned());
    spec.mounts = vec![mount(&volume, "/missing/data", false)];
    assert_eq!(run_to_completion(&pods, &spec).await.trim_end(), "0:0");

    pods.remove_pod("a").await.unwrap();
}
