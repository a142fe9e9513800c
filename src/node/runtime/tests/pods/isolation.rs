//! Container isolation tests: limits, privileges, namespaces and mounts.

use crate::kit::{TestHost, log, pod, status, wait_for_exit};
use crate::pods::common::{exec_output, exec_request, leftovers};
use raftsman_runtime::interface::{
    Limits, LogOptions, Mount, MountPropagation, MountSource, PodSize, Pods as _, Resize,
};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio_stream::StreamExt as _;

#[tokio::test(flavor = "multi_thread")]
async fn enforces_memory_and_pid_limits() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut hungry = machine.shell("hungry", &format!("exec {ALLOCATE_200_MB}"));
    hungry.limits.memory = Some(16 << 20);
    pods.start_container("a", &hungry).await.unwrap();
    let killed = wait_for_exit(&pods, "a", "hungry").await;
    assert_eq!((killed.code, killed.oom_killed), (137, true), "{killed:?}");

    // On v2 the OOM killer takes the whole container; on v1 only the offending process.
    let group_kill = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let mut parent = machine.shell("parent", &format!("{ALLOCATE_200_MB}; echo survived"));
    parent.limits.memory = Some(16 << 20);
    pods.start_container("a", &parent).await.unwrap();
    let exited = wait_for_exit(&pods, "a", "parent").await;
    assert_eq!((exited.code, exited.oom_killed), if group_kill { (137, true) } else { (0, false) }, "{exited:?}");
    assert_eq!(log(&pods, "a", "parent", LogOptions::default()).await.contains("survived"), !group_kill);

    let mut many = machine.shell("many", FORK_TEN);
    many.limits.pids = Some(4);
    pods.start_container("a", &many).await.unwrap();
    wait_for_exit(&pods, "a", "many").await;
    let text = log(&pods, "a", "many", LogOptions::default()).await;
    assert!(text.contains("fork") && !text.contains("all"), "{text}");
}

const ALLOCATE_200_MB: &str = "dd if=/dev/zero of=/dev/null bs=200M count=1";
const FORK_TEN: &str = "for i in 1 2 3 4 5 6 7 8 9; do sleep 5 & done; echo all";

/// A controller's file in the cgroup of a process, on v1 or v2.
fn cgroup_file(pid: i32, controller: &str, file: &str) -> PathBuf {
    let text = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let root = Path::new("/sys/fs/cgroup");

    let mut candidates = Vec::new();
    for line in text.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let names = fields.next().unwrap();
        let group = fields.next().unwrap().trim_start_matches('/');
        if names.split(',').any(|name| name == controller) {
            candidates.push(root.join(names).join(group).join(file));
        } else if names.is_empty() {
            candidates.push(root.join(group).join(file));
        }
    }

    candidates.retain(|path| path.exists());
    candidates.into_iter().next().unwrap_or_else(|| panic!("no {file} of {pid}: {text}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn cpu_limit_throttles() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let mut busy = machine.shell("busy", "while :; do :; done");
    busy.limits.cpu_quota = Some(10_000);
    busy.limits.cpu_period = Some(100_000);
    pods.start_container("a", &busy).await.unwrap();

    let pid = status(&pods, "a", "busy").await.pid.unwrap();
    let file = cgroup_file(pid, "cpu", "cpu.stat");
    let throttled = || {
        let text = std::fs::read_to_string(&file).unwrap();
        let count = text.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse::<u64>().ok());
        count.unwrap_or_else(|| panic!("no nr_throttled in {text}"))
    };

    let deadline = Instant::now() + Duration::from_secs(30);
    while throttled() < 3 {
        assert!(Instant::now() < deadline, "a busy loop was throttled {} times", throttled());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    pods.stop_container("a", "busy", Duration::ZERO).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn enforces_pod_pid_limit() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let mut bounded = pod("a");
    // The limit is shared by all containers of the pod.
    bounded.pids = Some(8);
    pods.create_pod(&bounded).await.unwrap();

    let first = machine.shell("first", "for i in 1 2 3 4; do sleep 1000 & done; echo up; sleep 1000");
    pods.start_container("a", &first).await.unwrap();
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut stream = pods.logs("a", "first", follow).await.unwrap();
    assert_eq!(stream.next().await.unwrap().unwrap(), "up\n");

    let pid = status(&pods, "a", "first").await.pid.unwrap();
    let group = cgroup_file(pid, "pids", "pids.max");
    let pod_limit = group.parent().and_then(Path::parent).unwrap().join("pids.max");
    assert_eq!(std::fs::read_to_string(pod_limit).unwrap().trim(), "8");

    pods.start_container("a", &machine.shell("second", FORK_TEN)).await.unwrap();
    wait_for_exit(&pods, "a", "second").await;
    let text = log(&pods, "a", "second", LogOptions::default()).await;
    assert!(text.contains("fork") && !text.contains("all"), "{text}");

    // The same script succeeds in a pod without a limit.
    pods.create_pod(&pod("b")).await.unwrap();
    pods.start_container("b", &machine.shell("second", FORK_TEN)).await.unwrap();
    wait_for_exit(&pods, "b", "second").await;
    assert_eq!(log(&pods, "b", "second", LogOptions::default()).await, "all\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_and_execs_may_use_transparent_huge_pages() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.start_container("a", &machine.shell("web", "sleep 100")).await.unwrap();
    let status = "grep -h THP_enabled /proc/1/status /proc/self/status";
    let (_, text) = exec_output(&pods, "a", exec_request("web", status, false)).await;
    let is_supported = std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists();
    assert_eq!(text, format!("THP_enabled:\t{}\n", u8::from(is_supported)).repeat(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn users_privileges_and_read_only() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let mut spec = machine.shell(
        "web",
        "id -u; id -g; id -G; echo $HOME; echo hi > /dev/stdout; grep -E 'CapEff|CapBnd|NoNewPrivs|Seccomp:' /proc/self/status; \
         touch /x; touch /tmp/x; stat -c %a:%u:%g /work; sleep 100",
    );
    spec.security.run_as_user = Some(101);
    spec.security.supplemental_groups = vec![2000];
    spec.security.drop_capabilities = vec!["ALL".to_owned()];
    spec.security.add_capabilities = vec!["NET_BIND_SERVICE".to_owned()];
    spec.security.no_new_privileges = true;
    spec.security.read_only_root = false;
    spec.working_dir = Some("/work".to_owned());
    pods.start_container("a", &spec).await.unwrap();

    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut stream = pods.logs("a", "web", follow).await.unwrap();
    let mut text = String::new();
    // stdout and stderr are separate pipes, so their order is not preserved.
    while !text.contains("755") || !text.contains("/x: ") {
        text.push_str(std::str::from_utf8(&stream.next().await.unwrap().unwrap()).unwrap());
    }

    for expected in [
        "101\n102\n",
        "2000",
        "/home/web\n",
        "hi\n",
        "755:0:0\n",
        "CapEff:\t0000000000000000",
        "CapBnd:\t0000000000000400",
        "NoNewPrivs:\t1",
        "Seccomp:\t2",
        "/x: Permission denied",
    ] {
        assert!(text.contains(expected), "{expected} is not in\n{text}");
    }
    assert!(!text.contains("/tmp/x: "));

    let status = "grep -E 'CapBnd|Seccomp:|NoNewPrivs' /proc/self/status; id -u; stat -c %n .; echo $FROM_IMAGE";
    let (code, text) = exec_output(&pods, "a", exec_request("web", status, false)).await;
    assert_eq!(code, 0);
    for expected in ["Seccomp:\t2", "CapBnd:\t0000000000000400", "NoNewPrivs:\t1", "101\n", "yes\n"] {
        assert!(text.contains(expected), "exec: {expected} is not in\n{text}");
    }

    let mut read_only =
        machine.shell("sealed", "touch /x; unshare_is=$(ip link add d0 type dummy 2>&1); echo $unshare_is");
    read_only.security.read_only_root = true;
    pods.start_container("a", &read_only).await.unwrap();
    wait_for_exit(&pods, "a", "sealed").await;
    let text = log(&pods, "a", "sealed", LogOptions::default()).await;
    assert!(text.contains("Read-only file system"), "{text}");

    let mut root = machine.shell("root", "true");
    root.security.run_as_non_root = true;
    let error = pods.start_container("a", &root).await.unwrap_err();
    assert!(error.to_string().contains("runAsNonRoot"), "{error}");
    assert!(matches!(error, raftsman_runtime::interface::RuntimeError::RunsAsRoot(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn cgroups_are_read_only() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    pods.start_container("a", &machine.shell("main", "grep ' cgroup2\\? ' /proc/mounts")).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;

    let mounts = log(&pods, "a", "main", LogOptions::default()).await;
    assert!(!mounts.is_empty() && mounts.lines().all(|mount| mount.contains(" ro,")), "{mounts}");
}

#[tokio::test(flavor = "multi_thread")]
async fn host_console_cannot_be_opened() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let script = "mknod /dev/host-console c 5 1 && echo created && true </dev/host-console";
    pods.start_container("a", &machine.shell("main", script)).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;

    let text = log(&pods, "a", "main", LogOptions::default()).await;
    assert!(text.contains("created") && text.contains("Operation not permitted"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_signal_is_ignored() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    // A shell would ignore SIGQUIT.
    let mut spec = machine.shell("main", "");
    spec.command = ["busybox", "grep", "SigIgn", "/proc/self/status"].map(str::to_owned).into();
    pods.start_container("a", &spec).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;

    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "SigIgn:\t0000000000000000\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn host_namespaces_and_privileges() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let mut spec = pod("a");
    spec.host_network = true;
    spec.host_pid = true;
    spec.host_ipc = true;
    let created = pods.create_pod(&spec).await.unwrap();
    assert_eq!(created.netns, None);

    let mut main = machine.shell(
        "main",
        "sleep 1000 & grep -E 'CapEff|Seccomp:' /proc/self/status; ls /dev/loop-control /dev/kmsg; sleep 1000",
    );
    main.security.privileged = true;
    pods.start_container("a", &main).await.unwrap();

    let pid = status(&pods, "a", "main").await.pid.unwrap();
    for kind in ["net", "pid", "ipc"] {
        let namespace_of = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/{kind}")).unwrap();
        assert_eq!(namespace_of(&pid.to_string()), namespace_of("self"), "{kind}");
    }

    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut stream = pods.logs("a", "main", follow).await.unwrap();
    let mut text = String::new();
    while !text.contains("/dev/kmsg") {
        text.push_str(std::str::from_utf8(&stream.next().await.unwrap().unwrap()).unwrap());
    }
    assert!(text.contains("Seccomp:\t0"), "{text}");

    // Its background processes in the host PID namespace are killed with it.
    pods.stop_container("a", "main", Duration::ZERO).await.unwrap();
    pods.remove_container("a", "main", 0).await.unwrap();
    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_mounted_after_sandbox_creation_are_visible() {
    use nix::mount::{MsFlags, mount};
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let volume = pods.pod_dir("a").join("volumes/cache");
    std::fs::create_dir_all(&volume).unwrap();
    mount(Some("tmpfs"), &volume, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    std::fs::write(volume.join("hello"), "from the agent\n").unwrap();

    let mut spec =
        machine.shell("main", "cat /cache/hello; echo back > /cache/answer; echo x > /fixed/y; echo shm > /dev/shm/s");
    for (target, read_only) in [("/cache", false), ("/fixed", true)] {
        spec.mounts.push(Mount {
            source: MountSource::Bind(volume.clone()),
            target: target.into(),
            read_only,
            all_read_only: false,
            propagation: Default::default(),
        });
    }

    pods.start_container("a", &spec).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    let text = log(&pods, "a", "main", LogOptions::default()).await;
    assert!(text.contains("from the agent\n") && text.contains("Read-only"), "{text}");
    assert_eq!(std::fs::read_to_string(volume.join("answer")).unwrap(), "back\n");

    pods.start_container("a", &machine.shell("other", "cat /dev/shm/s")).await.unwrap();
    wait_for_exit(&pods, "a", "other").await;
    assert_eq!(log(&pods, "a", "other", LogOptions::default()).await, "shm\n", "containers share /dev/shm");

    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn honours_mount_propagation_modes() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let dir = machine.directory.join("shared");
    for name in ["container", "host"] {
        std::fs::create_dir_all(dir.join(name)).unwrap();
    }
    raftsman_runtime::share_mounts(&dir).unwrap();

    let script = "/bin/busybox mount -t tmpfs none /both/container && echo made > /both/container/file && \
                  until test -e /both/host/file; do sleep 0.1; done; ls /both/host /follows/host /apart/host";
    let mut spec = machine.shell("main", script);
    spec.security.privileged = true;
    for (target, propagation) in [
        ("/both", MountPropagation::Bidirectional),
        ("/follows", MountPropagation::HostToContainer),
        ("/apart", MountPropagation::None),
    ] {
        let source = MountSource::Bind(dir.clone());
        spec.mounts.push(Mount { source, target: target.into(), read_only: false, all_read_only: false, propagation });
    }

    pods.start_container("a", &spec).await.unwrap();
    while !dir.join("container/file").exists() {
        assert!(status(&pods, "a", "main").await.pid.is_some(), "the container exited early");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let elsewhere = machine.directory.join("elsewhere");
    std::fs::create_dir_all(&elsewhere).unwrap();
    std::fs::write(elsewhere.join("file"), "").unwrap();
    nix::mount::mount(Some(&elsewhere), &dir.join("host"), None::<&str>, nix::mount::MsFlags::MS_BIND, None::<&str>)
        .unwrap();
    wait_for_exit(&pods, "a", "main").await;
    let text = log(&pods, "a", "main", LogOptions::default()).await;

    for name in ["container", "host", ""] {
        raftsman_sys::detach(&dir.join(name)).unwrap();
    }

    assert_eq!(text, "/apart/host:\n\n/both/host:\nfile\n\n/follows/host:\nfile\n");
    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn host_dev_mount_is_not_modified() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    // A private stand-in for /dev.
    let dev = machine.directory.join("dev");
    std::fs::create_dir_all(&dev).unwrap();
    std::fs::write(dev.join("ptmx"), "the host's").unwrap();

    let mut spec = machine.shell("main", "cat /dev/ptmx; ls -a /dev");
    spec.mounts = vec![Mount {
        source: MountSource::Bind(dev.clone()),
        target: "/dev/".into(),
        read_only: false,
        all_read_only: false,
        propagation: MountPropagation::None,
    }];

    pods.start_container("a", &spec).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "the host's.\n..\nptmx\n");
    assert_eq!(std::fs::read_dir(&dev).unwrap().count(), 1);
    pods.remove_pod("a").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bidirectional_dev_keeps_its_submounts_on_the_host() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let dev = machine.directory.join("dev");
    let pts = machine.directory.join("dev/pts");
    std::fs::create_dir_all(&pts).unwrap();
    raftsman_runtime::share_mounts(&dev).unwrap();
    nix::mount::mount(Some("tmpfs"), &pts, Some("tmpfs"), nix::mount::MsFlags::empty(), None::<&str>).unwrap();
    std::fs::write(pts.join("file"), "").unwrap();

    let mut spec = machine.shell("main", "ls /dev/pts");
    spec.security.privileged = true;
    spec.mounts = vec![Mount {
        source: MountSource::Bind(dev.clone()),
        target: "/dev".into(),
        read_only: false,
        all_read_only: false,
        propagation: MountPropagation::Bidirectional,
    }];

    pods.start_container("a", &spec).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    let text = log(&pods, "a", "main", LogOptions::default()).await;
    pods.remove_pod("a").await.unwrap();

    let submount_survived = pts.join("file").exists();
    for dir in [&pts, &dev] {
        raftsman_sys::detach(dir).unwrap();
    }
    assert_eq!((text.as_str(), submount_survived), ("file\n", true));
}

#[tokio::test(flavor = "multi_thread")]
async fn working_dir_is_created_in_read_only_root() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let mut spec = machine.shell("main", "exec sleep 1000");
    spec.security.read_only_root = true;
    spec.working_dir = Some("/srv/missing".to_owned());
    pods.start_container("a", &spec).await.unwrap();

    let script = "test $(pwd) = /srv/missing && ! touch file";
    assert_eq!(exec_output(&pods, "a", exec_request("main", script, false)).await.0, 0);

    pods.remove_pod("a").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn working_dir_cannot_escape_container() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let mut spec = pod("a");
    // With hostPID, the other container's root is visible in /proc.
    spec.host_pid = true;
    pods.create_pod(&spec).await.unwrap();

    pods.start_container("a", &machine.shell("other", "mkdir /other; exec sleep 1000")).await.unwrap();
    let other = PathBuf::from(format!("/proc/{}/root", status(&pods, "a", "other").await.pid.unwrap()));
    let deadline = Instant::now() + Duration::from_secs(30);
    while !other.join("other").exists() {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    let outside = other.join("other").display().to_string();
    let new = other.join("new").display().to_string();
    for (attempt, dir) in [outside.as_str(), &new, "/proc/self/fd/3"].into_iter().enumerate() {
        let mut spec = machine.shell("main", "pwd; ls");
        spec.attempt = u32::try_from(attempt).unwrap();
        spec.working_dir = Some(dir.to_owned());
        let error = pods.start_container("a", &spec).await.unwrap_err().to_string();
        assert!(error.contains(dir) && error.contains("lead out of the container"), "{error}");
    }
    assert!(!other.join("new").exists(), "no directory is created outside the container");

    // Exec and probes check the working directory too, after it has been replaced and after a supervisor restart.
    let mut spec = machine.shell("late", "exec sleep 1000");
    spec.working_dir = Some("/srv/deep".to_owned());
    pods.start_container("a", &spec).await.unwrap();
    let change = format!("cd /; busybox rmdir /srv/deep; busybox ln -s {outside} /srv/deep");
    assert_eq!(exec_output(&pods, "a", exec_request("late", &change, false)).await.0, 0);

    for restart_supervisor in [false, true] {
        if restart_supervisor {
            let old = crate::pods::common::supervisor_pid(&machine, "a");
            let mut events = pods.events();
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(old), nix::sys::signal::Signal::SIGKILL).unwrap();
            while crate::pods::common::supervisor_pid(&machine, "a") == old || !pods.pod("a").await.unwrap().ready {
                tokio::time::timeout(Duration::from_secs(10), events.recv()).await.unwrap().unwrap();
            }
        }

        let error =
            pods.exec("a", exec_request("late", "pwd", false), crate::kit::NO_IO).await.unwrap_err().to_string();
        assert!(error.contains("/srv/deep") && error.contains("lead out of the container"), "{error}");
    }

    pods.remove_pod("a").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn state_dirs_become_root_only_without_breaking_containers() {
    use std::os::unix::fs::PermissionsExt;
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let volume = pods.pod_dir("a").join("volumes/v");
    std::fs::create_dir_all(&volume).unwrap();
    std::fs::set_permissions(&volume, PermissionsExt::from_mode(0o777)).unwrap();

    let mut spec = machine.shell("web", "exec sleep 1000");
    spec.security.run_as_user = Some(101);
    spec.mounts = vec![Mount {
        source: MountSource::Bind(volume),
        target: "/v".into(),
        read_only: false,
        all_read_only: false,
        propagation: Default::default(),
    }];
    pods.start_container("a", &spec).await.unwrap();

    // The mode that earlier versions used.
    let state_dirs = [machine.config.state_dir.clone(), machine.directory.join("images")];
    for path in &state_dirs {
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
    }

    drop(pods);
    raftsman_runtime::ImageStore::open(raftsman_runtime::ImageStoreConfig::at(&state_dirs[1])).unwrap();
    let pods = machine.agent().await;
    for path in &state_dirs {
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o700, "{}", path.display());
    }

    let script = "id -u; cat /etc/passwd > /v/copy && cat /etc/hosts /v/copy | grep -c root";
    assert_eq!(exec_output(&pods, "a", exec_request("web", script, false)).await, (0, "101\n1\n".to_owned()));

    spec.name = "next".to_owned();
    spec.command[2] = "id -u; cat /v/copy > /v/again; ls /v".to_owned();
    pods.start_container("a", &spec).await.unwrap();
    wait_for_exit(&pods, "a", "next").await;
    assert_eq!(log(&pods, "a", "next", LogOptions::default()).await, "101\nagain\ncopy\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn masks_sensitive_host_paths() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let script = "for f in interrupts timer_list keys kcore; do head -c 1 /proc/$f; done; ls /sys/devices/virtual/powercap; \
                  echo x > /proc/sys/kernel/hostname; echo end";
    pods.start_container("a", &machine.shell("main", script)).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    let text = log(&pods, "a", "main", LogOptions::default()).await;
    let mut lines: Vec<&str> = text.lines().filter(|line| !line.contains("No such file")).collect();
    lines.sort_unstable();
    assert_eq!(lines, ["/bin/sh: can't create /proc/sys/kernel/hostname: Read-only file system", "end"], "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn resizes_running_container() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let size =
        |quota: i64, memory: i64| PodSize { cpu_shares: Some(512), cpu_quota: Some(quota), memory: Some(memory) };

    let mut spec = pod("a");
    spec.cpu_shares = Some(512);
    spec.cpu_quota = Some(20_000);
    spec.memory = Some(64 << 20);
    pods.create_pod(&spec).await.unwrap();

    // Its cgroup outlives it, with more CPU than the pod will have.
    let mut init = machine.shell("init", "true");
    init.limits.cpu_quota = Some(20_000);
    init.limits.cpu_period = Some(100_000);
    pods.start_container("a", &init).await.unwrap();
    wait_for_exit(&pods, "a", "init").await;

    // Holds ten megabytes.
    let mut main = machine.shell("main", "x=$(yes | head -c 10000000); echo held; exec sleep 1000");
    main.limits.cpu_quota = Some(20_000);
    main.limits.cpu_period = Some(100_000);
    main.limits.memory = Some(64 << 20);
    pods.start_container("a", &main).await.unwrap();

    let before = status(&pods, "a", "main").await;
    let limit = |file: &str, controller: &str| {
        let path = cgroup_file(before.pid.unwrap(), controller, file);
        std::fs::read_to_string(path).unwrap().trim().to_owned()
    };
    let memory = || match Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        true => limit("memory.max", "memory"),
        false => limit("memory.limit_in_bytes", "memory"),
    };

    for (quota, bytes) in [(50_000, 128_i64 << 20), (10_000, 48 << 20)] {
        let limits = Limits { cpu_quota: Some(quota), memory: Some(bytes), ..main.limits.clone() };
        let containers = [("main".to_owned(), limits.clone())].into();
        pods.resize_pod("a", &Resize { pod: size(quota, bytes), containers }).await.unwrap();
        assert_eq!(memory(), bytes.to_string());
        let now = status(&pods, "a", "main").await;
        assert_eq!((now.limits, now.pid), (limits, before.pid), "the container is not restarted");
        assert_eq!(pods.pod("a").await.unwrap().spec.size(), size(quota, bytes));
    }

    let tiny = Limits { memory: Some(4096), ..main.limits.clone() };
    let resize = Resize { pod: size(10_000, 48 << 20), containers: [("main".to_owned(), tiny)].into() };
    let error = pods.resize_pod("a", &resize).await.unwrap_err().to_string();
    assert!(error.starts_with("cannot decrease memory limits: attempting to set container \"main\""), "{error}");
    assert_eq!(memory(), (48 << 20).to_string());

    pods.remove_pod("a").await.unwrap();
}
